use std::path::Path;

use ringlog_storage::log::BrokenJournal;

use super::*;

/// The last brokers of a seed may not fail, whatever the disk did before.
#[test]
fn a_broker_that_cannot_start_any_more_is_noticed_behind_a_stuck_disk() {
    let mut driver = Driver::new(&SeedOptions::new(0));
    driver.sim.set_faults(FaultPlan {
        stuck_disk: 1.0,
        ..FaultPlan::none()
    });
    driver.sim.run(BROKER, |reactor| async move {
        let made = reactor.disk().create_dir_all(Path::new("/data")).await;
        made.expect("it takes long and succeeds");
    });
    let properties = Path::new("/data/ringlog/meta.properties");
    let put = driver.sim.put_file(BROKER, properties, b"no properties");
    put.expect("there is room");
    driver.run(0);
    let violation = driver.outcome().violation.expect("nothing can be read");
    assert_eq!(violation.invariant, Invariant::Process);
}

/// Attempts while no broker serves would otherwise make up most of a seed's steps.
#[test]
fn operations_count_only_while_a_broker_serves() {
    let mut driver = Driver::new(&SeedOptions::new(0));
    let incarnation = driver.start();
    let is_busy = |_: &Incarnation| driver.ledger.steps() > 20;
    driver.go_on(&incarnation, STEP_COUNT_MAX, WAIT_MAX, is_busy);
    let hang = Duration::from_secs(10);
    driver.sim.hang_disk(BROKER, Path::new("/data"), hang);
    let steps = driver.ledger.steps();
    assert!(steps > 20);
    driver.end(&incarnation, Ending::Stop);
    assert!(
        driver.sim.now().0 > hang.as_nanos() as u64,
        "the stop has waited for the disk"
    );
    assert_eq!(driver.ledger.steps(), steps);
}

#[test]
#[ignore = "searches seeds"]
fn search_finds_a_journal_that_loses_acknowledged_records() {
    for broken in [BrokenJournal::SkipsFlush, BrokenJournal::ReplaysNothing] {
        let is_caught = |seed| {
            let mut driver = super::Driver::new(&crate::SeedOptions::new(seed));
            driver.broken.journal = Some(broken);
            driver.run(300);
            driver.outcome().violation.is_some()
        };
        assert!((0..100).any(is_caught), "{broken:?} was not noticed");
    }
}
