//! Damage to the small files beside the segments: no record is lost to it without a word.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ringlog_io::StopSignal;
use ringlog_io::sim::{MachineId, SimOptions, Simulation};
use ringlog_protocol::types::ErrorCode;

use crate::frames::{start_broker, try_start_broker};
use crate::stages::Client;

/// The partition whose files are damaged.
const CORRUPT: i32 = 3;

/// Bits of a letter of base64: one of them flipped is mostly another letter.
const BITS: [u8; 3] = [1, 2, 4];

const TOPIC_ID: &str = "stages-3/partition.metadata";

fn path(file: &str) -> PathBuf {
    Path::new("/data").join(file)
}

fn contents(sim: &Simulation, file: &str) -> Option<Vec<u8>> {
    sim.file_contents(MachineId::FIRST, &path(file))
}

fn put(sim: &Simulation, file: &str, contents: &[u8]) {
    let put = sim.put_file(MachineId::FIRST, &path(file), contents);
    put.unwrap();
}

fn stop(sim: &Simulation, broker: &StopSignal) {
    broker.set();
    sim.run_for(Duration::from_secs(30));
}

/// A stopped broker's disk with a record in each partition of a topic.
fn written() -> Simulation {
    let sim = Simulation::new(SimOptions::with_seed(1));
    let broker = start_broker(&sim, 1, &[]);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        for partition in 0..8 {
            client.produce(partition, 100).await;
        }
    });
    stop(&sim, &broker);
    sim
}

/// What comes of a start: what a reader of the damaged partition gets, or why there is none.
fn try_read(sim: &Simulation) -> Result<(ErrorCode, bool), String> {
    let started = try_start_broker(sim, 1);
    if let Some(rejection) = started.rejection {
        sim.run_until(|sim| !sim.is_running(started.process));
        return Err(rejection);
    }
    let read = sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect_again(&reactor, 1).await;
        for partition in (0..8).filter(|&partition| partition != CORRUPT) {
            let read = client.try_fetch(partition).await;
            assert_eq!(read, (ErrorCode::None, true), "{partition}");
        }
        client.try_fetch(CORRUPT).await
    });
    stop(sim, &started.stop);
    Ok(read)
}

/// What a reader of the damaged partition gets after a start, and whether it is records.
fn read_after_start(sim: &Simulation) -> (ErrorCode, bool) {
    let broker = start_broker(sim, 1, &[]);
    let read = sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect_again(&reactor, 1).await;
        assert_eq!(client.try_fetch(0).await, (ErrorCode::None, true));
        client.try_fetch(CORRUPT).await
    });
    stop(sim, &broker);
    read
}

#[test]
fn a_flipped_bit_in_the_topic_id_costs_no_record() {
    let sim = written();
    let sound = contents(&sim, TOPIC_ID).unwrap();
    for (position, bit) in (0..sound.len()).zip(BITS.iter().cycle()) {
        let mut corrupted = sound.clone();
        corrupted[position] ^= bit;
        put(&sim, TOPIC_ID, &corrupted);
        let read = read_after_start(&sim);
        assert_eq!(read, (ErrorCode::None, true), "byte {position}");
        assert_eq!(contents(&sim, TOPIC_ID).as_ref(), Some(&sound));
    }
}

/// The id of a topic that never was: whose the records are only the operator can say.
#[test]
fn a_partition_with_an_unknown_topic_id_is_offline_and_stays_where_it_is() {
    const FOREIGN: &[u8] = b"version: 0\ntopic_id: VIkcWjH_TJ2tpHVO8qK7iA";
    let sim = written();
    let sound = contents(&sim, TOPIC_ID).unwrap();
    for unknown in [FOREIGN, &[0; 44][..]] {
        put(&sim, TOPIC_ID, unknown);
        for _ in 0..2 {
            assert_eq!(
                read_after_start(&sim),
                (ErrorCode::KafkaStorageError, false)
            );
        }
    }
    put(&sim, TOPIC_ID, &sound);
    assert_eq!(read_after_start(&sim), (ErrorCode::None, true));
}

/// It says which topics there are: without it every partition would be a stray.
#[test]
fn without_the_metadata_log_nothing_starts_and_nothing_is_put_aside() {
    let sim = written();
    let rename = |from: &'static str, to: &'static str| {
        sim.run(MachineId::FIRST, move |reactor| async move {
            let renamed = reactor.disk().rename(&path(from), &path(to)).await;
            renamed.unwrap();
        });
    };
    rename("__cluster_metadata-0", "kept");
    for _ in 0..2 {
        let rejection = try_read(&sim).expect_err("it does not know its topics");
        for told in ["/data", "__cluster_metadata-0", "restore"] {
            assert!(rejection.contains(told), "{rejection}");
        }
    }
    rename("__cluster_metadata-0", "empty");
    rename("kept", "__cluster_metadata-0");
    assert_eq!(try_read(&sim), Ok((ErrorCode::None, true)));
}

/// Each file of a cleanly stopped broker that a start reads, or might, one flipped bit at a time:
/// all records are there, or somebody is told which file it is.
#[test]
fn no_flipped_bit_takes_a_record_without_a_word() {
    const METADATA_LOG: &str = "__cluster_metadata-0/00000000000000000000.log";
    let sound = written();
    let cases = [
        ("meta.properties", 1, "meta.properties"),
        (METADATA_LOG, 13, METADATA_LOG),
        (
            "__cluster_metadata-0/ringlog-checkpoint",
            7,
            "ringlog-checkpoint",
        ),
        ("recovery-point-offset-checkpoint", 5, "it is not read"),
        ("stages-3/ringlog-checkpoint", 2, "the other slot counts"),
        ("stages-3/leader-epoch-checkpoint", 1, "it is not read"),
        (
            "stages-3/00000000000000000001.snapshot",
            5,
            "it is not read",
        ),
        ("stages-3/00000000000000000000.timeindex", 1, "it is mended"),
    ];
    for (file, step, named) in cases {
        let sound = contents(&sound, file).unwrap_or_else(|| panic!("{file} is there"));
        let used = (0..sound.len()).filter(|&position| sound[position] != 0);
        for (position, bit) in used.step_by(step).zip(BITS.iter().cycle()) {
            let sim = written();
            let mut corrupted = sound.clone();
            corrupted[position] ^= bit;
            put(&sim, file, &corrupted);
            let what = format!("byte {position} of {file}");
            match try_read(&sim) {
                Ok((ErrorCode::None, has_records)) => assert!(has_records, "{what}"),
                Ok(read) => panic!("{what}: {read:?}"),
                Err(rejection) => assert!(rejection.contains(named), "{what}: {rejection}"),
            }
        }
    }
}
