//! Corrupt copies of a replica.

use super::*;

#[test]
fn a_corrupt_log_is_kept_in_quarantine_until_it_is_released() {
    let sim = simulation(1);
    let (name, topic_id) = (|| TopicPartition::new("t", 0), TopicId([7; 16]));
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, small_segments()).await;
        append(&reactor, &log, 5).await;
        directory.stop().await.unwrap();
    });
    let segment = segment_path(&Path::new(DIRECTORY).join("t-0"), 0, extension::LOG);
    assert!(sim.corrupt(MachineId::FIRST, &segment, 100));
    let first = sim.run(MachineId::FIRST, move |reactor| async move {
        let (directory, mut log) = open(&reactor, small_segments()).await;
        assert!(!log.has_corruption());
        read(&log, 0).await.unwrap_err();
        assert!(log.has_corruption());
        let mut paths = Vec::new();
        for _ in 0..6 {
            log.stop().await.unwrap();
            paths.push(
                directory
                    .quarantines()
                    .add(&name(), topic_id)
                    .await
                    .unwrap(),
            );
            log = try_open(&directory, small_segments()).await.unwrap();
            assert_eq!(log.state().log_end_offset, 0);
        }
        paths.swap_remove(0)
    });
    sim.power_cut(MachineId::FIRST);
    assert!(
        sim.files(MachineId::FIRST, &first)
            .contains(&format!("{:020}.log", 3))
    );
    run(&sim, move |reactor| async move {
        let directory = open_directory(&reactor).await;
        let count = async || {
            let entries = reactor.disk().list_dir(Path::new(DIRECTORY)).await.unwrap();
            entries
                .iter()
                .filter(|it| it.name.ends_with("-corrupt"))
                .count()
        };
        assert_eq!(count().await, 4);
        assert!(directory.quarantines().contains(&name(), topic_id));
        assert!(!directory.quarantines().contains(&name(), TopicId([8; 16])));
        assert!(
            directory
                .quarantines()
                .release(&name(), topic_id)
                .await
                .unwrap()
        );
        assert!(
            !directory
                .quarantines()
                .release(&name(), topic_id)
                .await
                .unwrap()
        );
        assert_eq!(count().await, 0);
    });
}
