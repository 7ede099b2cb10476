//! The copy of a log in another log directory.

use super::fixture::*;
use super::replicas::{placed, replicate, small};

async fn open_target(reactor: &Reactor) -> LogDirectory {
    let (disk, path) = (reactor.disk(), PathBuf::from("/target"));
    disk.create_dir_all(&path).await.unwrap();
    let properties = disk
        .read_file(Path::new("/data/meta.properties"), 4096)
        .await;
    let written = disk.write_file(&path.join("meta.properties"), properties.unwrap());
    written.await.unwrap();
    let options = DirectoryOptions::new(path, TailBudget::new(0));
    LogDirectory::open(reactor, options).await.unwrap()
}

/// Completes the move, and checks that the target has the same records and state.
async fn finish(future: &FutureLog, target: &LogDirectory) {
    let source = future.source();
    future.complete().await.unwrap();
    let (bytes, state) = (read_all(source).await.unwrap(), source.state().clone());
    source.set_high_watermark(state.log_end_offset);
    source.stop().await.unwrap();
    future.retire_source().await.unwrap();
    future.promote().await.unwrap();
    let moved = try_open(target, small()).await.unwrap();
    assert_eq!(read_all(&moved).await.unwrap(), bytes);
    assert_eq!(*moved.state(), state);
    assert_eq!(moved.checkpointed_high_watermark(), state.log_end_offset);
}

#[test]
fn a_copy_follows_appends_truncations_restarts_and_the_log_start_offset() {
    for seed in 0..60 {
        run(&formatted(seed), |reactor| async move {
            let (_directory, log) = open(&reactor, small()).await;
            let target = open_target(&reactor).await;
            let future = FutureLog::create(&log, &target).await.unwrap();
            let below = |bound: Offset| (reactor.random() % bound as u64) as Offset;
            for epoch in 0..40 {
                let chunk = future.read(1500).await.unwrap();
                let start = log.state().log_start_offset;
                let end = log.state().log_end_offset;
                let inside = start + below(end - start + 1);
                match below(10) {
                    0 | 1 => log.truncate_to(inside).await.map(drop).unwrap(),
                    2 => log.raise_log_start(inside).await.map(drop).unwrap(),
                    3 if epoch % 2 == 0 => log.restart_at(below(end + 5)).await.unwrap(),
                    _ => {
                        let batch = placed(end + below(3), epoch, 1 + below(3) as u32);
                        replicate(&log, &batch).await;
                        log.flush_all().await.unwrap();
                    }
                }
                future.append(chunk.records).await.unwrap();
            }
            finish(&future, &target).await;
        });
    }
}

#[test]
fn a_source_is_not_compacted_while_it_is_copied() {
    run(&formatted(1), |reactor| async move {
        let (_directory, log) = open(&reactor, small()).await;
        let target = open_target(&reactor).await;
        put_segments(&log, 3).await;
        let abandoned = FutureLog::create(&log, &target).await.unwrap();
        assert_eq!(clean(&log).await, None);
        abandoned.abandon().await;
        clean(&log).await.unwrap();
        finish(&FutureLog::create(&log, &target).await.unwrap(), &target).await;
        let entries = reactor.disk().list_dir(target.path()).await.unwrap();
        assert!(entries.iter().all(|it| !is_future_name(&it.name)));
    });
}
