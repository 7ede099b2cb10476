//! The budget for zeros ahead of the appenders.

use super::*;

/// That of two logs.
const ZERO_AHEAD_BYTES_MAX: u64 = 512 << 10;

#[test]
fn deleted_logs_give_back_what_they_had_of_the_budget() {
    let sim = simulation(1);
    run(&sim, |reactor| async move {
        open_directory(&reactor).await;
        let options = DirectoryOptions {
            zero_ahead_bytes_max: ZERO_AHEAD_BYTES_MAX,
            ..DirectoryOptions::new(PathBuf::from(DIRECTORY), TailBudget::new(0))
        };
        let directory = LogDirectory::open(&reactor, options).await.unwrap();
        for _ in 0..4 {
            let log = try_open(&directory, LogConfig::default()).await.unwrap();
            append(&reactor, &log, 1).await;
            log.delete().await.unwrap();
        }
        let log = try_open(&directory, LogConfig::default()).await.unwrap();
        append(&reactor, &log, 1).await;
        reactor.sleep(Duration::from_secs(1)).await;
    });
    let path = Path::new(DIRECTORY).join("t-0/00000000000000000000.log");
    let size = sim.file_contents(MachineId::FIRST, &path).unwrap().len();
    assert!(size >= 128 << 10, "{size} bytes with what is zeroed ahead");
}
