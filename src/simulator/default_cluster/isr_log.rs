//! What the operator reads about a follower that its leader expels.

use ringlog_io::sim::PortFault;

use super::rig::{PRODUCE_VERSION, Rig, SECOND, production};
use super::warnings::warnings_during;

#[test]
fn a_follower_that_is_expelled_from_many_isrs_is_named_in_a_few_lines() {
    let warnings = warnings_during(|| {
        let rig = Rig::start(0, 3, &["shards=1", "replica.lag.time.max.ms=2000"]);
        rig.configure("min.insync.replicas", "1");
        rig.create("t", 20, &[1, 3]);
        rig.sim.run_for(SECOND);
        for index in 0..20 {
            assert!(rig.produce(1, "t", index).is_some());
        }
        // It keeps its session, but records no longer reach it.
        let (leader, follower) = (rig.node(1).machine, rig.node(3).machine);
        for (from, to) in [(leader, 3), (follower, 1)] {
            rig.sim
                .set_port_fault(from, rig.address(to), Some(PortFault::Blocked));
        }
        for index in 0..20 {
            rig.send(1, PRODUCE_VERSION, production("t", index, 100));
        }
        rig.sim.run_for(10 * SECOND);
    });
    let lines = warnings.iter().filter(|it| it.contains("left the ISR"));
    let counts = Vec::from_iter(lines.map(|line| {
        assert!(line.starts_with("broker 3 left the ISR of t-"), "{line}");
        let more = line.split_once(" and ").and_then(|it| it.1.split_once(' '));
        line.matches("t-").count() + more.map_or(0, |it| it.0.parse().unwrap())
    }));
    assert!(counts.len() <= 3, "{warnings:?}");
    assert_eq!(counts.iter().sum::<usize>(), 20, "{warnings:?}");
}
