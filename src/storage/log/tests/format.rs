//! Raising a directory's format version.

use ringlog_log_state::{MetaProperties, format_version};
use ringlog_protocol::types::DirectoryId;

use super::*;

const META_PROPERTIES: &str = "/data/meta.properties";

fn properties() -> MetaProperties {
    MetaProperties {
        cluster_id: "NINHg2nRXM4-WY3WgAnarA".to_owned(),
        node_id: 1,
        directory_id: DirectoryId([9; 16]),
    }
}

/// Creates a simulation whose log directory has format version 1.
pub(super) fn formatted(seed: u64) -> Simulation {
    let sim = simulation(seed);
    let text = properties().encode();
    let put = sim.put_file(
        MachineId::FIRST,
        Path::new(META_PROPERTIES),
        text.as_bytes(),
    );
    put.unwrap();
    sim
}

/// Returns the directory's format version, after checking its IDs.
pub(super) fn version(sim: &Simulation) -> u32 {
    let bytes = sim.file_contents(MachineId::FIRST, Path::new(META_PROPERTIES));
    let text = String::from_utf8(bytes.unwrap()).unwrap();
    assert_eq!(MetaProperties::decode(&text), Ok(properties()));
    format_version(&text).unwrap().unwrap()
}

#[test]
fn the_version_is_durable_when_any_shard_returns() {
    for seed in 0..50 {
        let sim = formatted(seed);
        assert_eq!(version(&sim), 1);
        let raised_count = Rc::new(std::cell::Cell::new(0));
        let counter = Rc::clone(&raised_count);
        sim.start(MachineId::FIRST, 3, move |reactor| {
            let counter = Rc::clone(&counter);
            async move {
                let directory = open_directory(&reactor).await;
                directory.format().raise().await.unwrap();
                counter.update(|count| count + 1);
                directory.format().raise().await.unwrap();
            }
        });
        sim.run_until(|_| raised_count.get() > seed % 3);
        sim.power_cut(MachineId::FIRST);
        assert_eq!(version(&sim), 2, "seed {seed}");
    }
}

#[test]
fn a_directory_without_its_properties_is_not_raised() {
    run(&simulation(1), |reactor| async move {
        let directory = open_directory(&reactor).await;
        let error = directory.format().raise().await.unwrap_err();
        assert!(error.is_not_found(), "{error}");
    });
}
