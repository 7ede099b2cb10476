//! Files that sockets send from. The simulated disk panics if a lent range changes.

use super::*;

/// Reads the batch at `offset` through the page cache; retries after a simulated eviction.
async fn lend(log: &Log, offset: Offset) -> FileRecords {
    let request = ReadRequest {
        offset,
        size_max: 1,
        end_bound: log.state().log_end_offset,
    };
    for _ in 0..10 {
        if let Some(records) = log.read_through_cache(&request).await {
            return records;
        }
    }
    panic!("offset {offset} cannot be read through the page cache");
}

fn large_segments() -> LogConfig {
    LogConfig {
        segment_size_max: 64 << 10,
        ..small_segments()
    }
}

#[test]
fn page_of_the_next_write_is_not_lent() {
    run(&simulation(1), |reactor| async move {
        let (_directory, log) = open(&reactor, large_segments()).await;
        append(&reactor, &log, 4).await;
        let records = lend(&log, 3).await;
        let whole = read(&log, 3).await.unwrap().chunks.concat();
        assert_eq!((records.size(), records.next_offset), (whole.len(), 4));
        assert_eq!(records.tail.len(), 4 * whole.len() - 4096);
        assert!(whole.ends_with(&records.tail));
        append(&reactor, &log, 4).await;
    });
}

#[test]
fn truncation_replaces_a_file_whose_end_is_being_sent() {
    let sim = simulation(2);
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, large_segments()).await;
        append(&reactor, &log, 20).await;
        let generation = log.generation();
        let _sending = lend(&log, 7).await;
        assert_eq!(log.truncate_to(5).await.unwrap(), 5);
        assert_ne!(log.generation(), generation);
        assert_eq!(files(&reactor, ".deleted").await, [""; 0]);
        append(&reactor, &log, 10).await;
        assert_eq!(lend(&log, 7).await.next_offset, 8);
    });
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, large_segments()).await;
        assert_eq!(log.state().log_end_offset, 15);
        for offset in 0..15 {
            assert_eq!(read(&log, offset).await.unwrap().next_offset, offset + 1);
        }
    });
}

#[test]
fn deleted_file_is_not_shrunk_while_a_socket_holds_its_pages() {
    run(&simulation(3), move |reactor| async move {
        let config = LogConfig {
            file_delete_delay: Duration::ZERO,
            segment_size_max: 4 << 20,
            ..large_segments()
        };
        let (_directory, log) = open(&reactor, config).await;
        for _ in 0..42 {
            append_sized(&reactor, &log, 100_000);
        }
        reactor.sleep(Duration::from_secs(20)).await;
        let _sending = lend(&log, 39).await;
        log.raise_log_start(41).await.unwrap();
        assert_eq!(log.drop_old_segments(41).await.unwrap(), 1);
        reactor.sleep(Duration::from_secs(20)).await;
        assert_eq!(files(&reactor, ".deleted").await, [""; 0]);
    });
}

/// The disk loses a block whose pages were verified and then evicted. A read of another offset
/// loads those pages again.
#[test]
fn reloaded_pages_do_not_count_as_verified() {
    for seed in 0..20 {
        run(&simulation(seed), |reactor| async move {
            let (_directory, log) = open(&reactor, large_segments()).await;
            append(&reactor, &log, 20).await;
            let from = |offset| ReadRequest {
                offset,
                size_max: 1 << 20,
                end_bound: 20,
            };
            drop(log.read_through_cache(&from(0)).await);
            let file = log.inner.core.borrow().active().open_file().unwrap();
            let class = ringlog_io::IoClass::Background;
            file.write_zeros(8192, 12288, class).await.unwrap();
            for _ in 0..3 {
                drop(log.read_through_cache(&from(2)).await);
            }
            // Batch 6 is the first with bytes in the lost block.
            let verified = ReadRequest {
                end_bound: 19,
                ..from(0)
            };
            let served = log.read_resident(&verified);
            assert!(served.is_none_or(|records| records.next_offset <= 6));
        });
    }
}

#[test]
#[should_panic(expected = "is being sent")]
fn simulated_disk_rejects_shrinking_a_lent_range() {
    run(&simulation(4), |reactor| async move {
        let (_directory, log) = open(&reactor, large_segments()).await;
        append(&reactor, &log, 20).await;
        let _sending = lend(&log, 7).await;
        let file = log.inner.core.borrow().active().open_file().unwrap();
        file.set_size(0).await.unwrap();
    });
}
