//! Another program fills the disks of most voters, and takes whatever they free.

use std::path::Path;

use ringlog_protocol::messages::DeleteTopicsRequest;
use ringlog_protocol::types::NodeId;

use super::rig::{Rig, SECOND};
use crate::wire::topic_name;

const DATA: &str = "/data";
const FULL: [NodeId; 2] = [1, 2];

fn fill(rig: &Rig, used_size: Option<u64>) {
    for id in FULL {
        rig.sim
            .fill_disk(rig.node(id).machine, Path::new(DATA), used_size);
    }
}

fn has_old_topic(rig: &Rig, id: NodeId) -> bool {
    let names = rig.sim.directories(rig.node(id).machine, Path::new(DATA));
    names.iter().any(|it| it.starts_with("old-"))
}

#[test]
fn full_voters_delete_a_topic_and_resume_writes_when_there_is_space() {
    let rig = Rig::start(1, 3, &[]);
    for name in ["kept", "old"] {
        rig.create(name, 1, &[1, 2, 3]);
        rig.within(30 * SECOND, || rig.produce(1, name, 0).is_some());
    }
    for _ in 0..8 {
        fill(&rig, Some(u64::MAX));
        rig.sim.run_for(SECOND);
    }
    let request = DeleteTopicsRequest::default()
        .with_topic_names(vec![topic_name("old")])
        .with_timeout_ms(10_000);
    assert_eq!(rig.call(3, 5, request).responses[0].error_code, 0);
    rig.within(90 * SECOND, || {
        !FULL.iter().any(|&id| has_old_topic(&rig, id))
    });

    fill(&rig, None);
    rig.within(60 * SECOND, || {
        let leader = rig.leader("kept").filter(|id| *id > 0);
        leader.is_some_and(|id| rig.produce(id, "kept", 0).is_some())
    });
    assert!(rig.nodes.iter().all(|it| rig.sim.is_running(it.process)));
}
