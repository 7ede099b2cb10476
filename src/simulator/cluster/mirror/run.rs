//! The phases of a seed, and the faults and changes that must not stop a partition.

use std::rc::Rc;
use std::time::Duration;

use ringlog_io::sim::{SimOptions, Simulation};
use ringlog_protocol::mirror::MirrorSpec;
use ringlog_protocol::types::Offset;

use super::event::Event;
use super::pair::{
    ADDED, COMPACTED, EXPIRING, MIRROR, PLAIN, Pair, Partition, Side, TRANSACTIONAL, VICTIM,
    Verdict, id_of, servers_of,
};
use super::surprises::SURPRISES;
use crate::cluster::clients::Link;
use crate::cluster::{ClusterOptions, ClusterOutcome};

pub(super) const COMPACTION: [(&str, &str); 2] = [
    ("cleanup.policy", "compact"),
    ("min.cleanable.dirty.ratio", "0"),
];

/// Runs one seed until it ends or violates an invariant. A step is a fault or a change.
pub fn run_mirror_seed(options: &ClusterOptions) -> ClusterOutcome {
    let sim = Rc::new(
        Simulation::new(SimOptions {
            keep_trace: options.keep_trace,
            ..SimOptions::with_seed(options.seed)
        })
        .with_torn_units(),
    );
    let mut pair = Pair::new(&sim, options.broken);
    let verdict = pair.run(options);
    pair.destination.shard_moves.add_to(&mut pair.tally);
    ClusterOutcome {
        violation: pair.violation().or(verdict.err()),
        tally: pair.tally,
        trace_hash: sim.trace_hash(),
        trace: sim.trace_text(),
        simulator_steps: sim.step_count(),
        simulated_nanos: sim.now().0,
    }
}

impl Pair {
    fn run(&mut self, options: &ClusterOptions) -> Verdict {
        let (event, stop) = SURPRISES[(options.seed % SURPRISES.len() as u64) as usize];
        self.start_source()?;
        self.create_victim(stop)?;
        self.start_mirror()?;
        self.run_steps(options.steps / 2)?;
        self.settle()?;
        self.eventually("copy the offsets", Pair::compare_offsets)?;
        if self.source.nodes.len() == 1 && self.below(3) == 0 {
            self.deny_access()?;
        }
        if options.seed % 3 == 1 {
            self.purge_past_copy()?;
        }
        if options.seed % 3 == 2 {
            self.expire_past_copy(options.steps / 4)?;
        }
        // A copy of a tiered node is a matter for the operator simulation.
        let is_local = self.destination.shared.store.is_none();
        if is_local && self.below(3) == 0 {
            self.move_node()?;
        }
        self.count(event);
        self.surprise(stop)?;
        self.run_steps(options.steps / 4)?;
        self.settle()?;
        // Otherwise a forced promotion keeps the stopped copy.
        if self.below(4) > 0 {
            self.apply_remedy(stop)?;
        }
        let backup = self.destination.back_up();
        self.run_steps(options.steps / 4)?;
        let recent = self.promote()?;
        if self.below(2) == 0 {
            self.restore_node(backup)?;
        } else if is_local && recent.len() == 1 {
            self.restore_metadata(recent)?;
        }
        self.eventually("match the replicas", Pair::compare_replicas)
    }

    fn start_nodes(&mut self, side: Side) {
        let cluster = self.cluster(side);
        for id in cluster.shared.plan.ids() {
            cluster
                .sim
                .set_disk_serial_number(cluster.machine(id), &format!("disk-{id}"));
            cluster.format(id);
            cluster.start(id);
        }
    }

    pub(super) fn start_source(&mut self) -> Verdict {
        self.start_nodes(Side::Source);
        self.create_topic(PLAIN, 1, &[])?;
        self.create_topic(TRANSACTIONAL, 1, &[])?;
        self.create_topic(COMPACTED, 1, &COMPACTION)?;
        self.source
            .sim
            .start(self.source.client_machine, 1, |reactor| {
                Rc::clone(&self.writers).run(Link::new(&reactor, &self.source.shared))
            });
        self.writers.is_enabled.set(true);
        self.run_for(Duration::from_millis(self.below(4_000)));
        for partition in [(PLAIN, 0), (TRANSACTIONAL, 0)] {
            let contents = self.eventually("read", |it| it.observe(Side::Source, partition))?;
            let end = self.permit_deletion(partition, contents.stable_end);
            self.eventually("delete records", |it| it.delete_records(partition, end))?;
        }
        Ok(())
    }

    pub(super) fn start_mirror(&mut self) -> Verdict {
        self.start_nodes(Side::Destination);
        let shared = Rc::clone(&self.destination.shared);
        self.count(if shared.is_clustered.get() {
            Event::ThreeNodes
        } else {
            Event::SingleNode
        });
        let mut spec = MirrorSpec::new(servers_of(&self.source.shared), ".*");
        spec.sync_interval_ms = Some(shared.pick(&[300, 1_000, 2_000]));
        spec.skippable_topics = self.allows_skips().then(|| TRANSACTIONAL.to_owned());
        spec.rate_limit = shared.one_in(4).then(|| 30_000 + shared.below(100_000));
        if let (Some(store), Some(retention)) =
            (&shared.store, shared.plan.topics()[0].local_retention)
        {
            let cluster = &self.destination;
            store.start_outages(&cluster.sim, cluster.client_machine, &shared.plan.ids());
            spec.configs
                .extend(retention.topic_configs().map(|it| (it.0.to_owned(), it.1)));
            self.count(Event::Tiered);
        }
        self.define_mirror(&spec)
    }

    pub(super) fn define_mirror(&mut self, spec: &MirrorSpec) -> Verdict {
        self.eventually("create the mirror", |pair| {
            let spec = spec.clone();
            pair.admin(Side::Destination, move |it| async move {
                it.create_mirror(MIRROR, &spec).await
            })
        })
    }

    pub(super) fn run_steps(&mut self, count: u64) -> Verdict {
        self.suspend_shard_moves(false);
        self.writers.is_enabled.set(true);
        self.source
            .sim
            .set_faults(self.destination.shared.plan.background_faults.clone());
        for _ in 0..count {
            self.run_for(self.source.up_to(&[20, 400, 1_200]));
            let partition = self.source.shared.pick(&self.partitions());
            if let Err(text) = self.spot_check(partition) {
                self.source
                    .log(format_args!("no check of {partition:?}: {text}"));
            }
            match self.below(12) {
                0..=2 => self.inject(Side::Destination),
                3 | 4 => self.inject(Side::Source),
                5 => self.disconnect(),
                6 => self.grow()?,
                _ => {
                    let outcome = self.try_change(partition);
                    self.source
                        .log(format_args!("result of the change: {outcome:?}"));
                }
            }
        }
        Ok(())
    }

    pub(super) fn inject(&mut self, side: Side) {
        self.count(match side {
            Side::Source => Event::SourceFault,
            Side::Destination => Event::DestinationFault,
        });
        let cluster = self.cluster(side);
        cluster.inject(cluster.shared.pick(&cluster.shared.plan.faults));
    }

    /// Blocks most directions between the nodes of the two clusters for a while.
    pub(super) fn disconnect(&mut self) {
        self.count(Event::Disconnected);
        let duration = self.source.up_to(&[1_000, 4_000]);
        for theirs in self.source.shared.plan.ids() {
            for ours in self.destination.shared.plan.ids() {
                let (a, b) = (self.source.machine(theirs), self.destination.machine(ours));
                for (from, to) in [(a, b), (b, a)] {
                    if self.below(3) > 0 {
                        self.destination.block(from, to, duration);
                    }
                }
            }
        }
    }

    /// Adds a topic or a partition to the source.
    pub(super) fn grow(&mut self) -> Verdict {
        if !self.histories.contains_key(&(ADDED, 0)) && self.below(2) == 0 {
            self.count(Event::TopicAdded);
            return self.create_topic(ADDED, 1, &[]);
        }
        let topic = self.source.shared.pick(&[PLAIN, TRANSACTIONAL, COMPACTED]);
        let index = self.histories.keys().filter(|it| it.0 == topic).count() as i32;
        self.eventually("add a partition", |pair| {
            pair.admin(Side::Source, move |it| async move {
                it.create_partitions(&[(topic, index + 1)], false).await
            })?;
            id_of(&pair.source.shared, (topic, index))
        })?;
        self.track((topic, index), topic == COMPACTED);
        self.count(Event::PartitionAdded);
        Ok(())
    }

    /// Makes a change that a fault may prevent or interrupt.
    fn try_change(&mut self, partition: Partition) -> Verdict {
        match self.below(5) {
            0 => {
                self.count(Event::Paused);
                self.pause()?;
                self.run_for(self.source.up_to(&[20, 2_000]));
                self.resume(false)
            }
            1..=3 if ![COMPACTED, EXPIRING, VICTIM].contains(&partition.0) => {
                self.count(Event::Trimmed);
                let end =
                    self.permit_deletion(partition, self.histories[&partition].copy.stable_end);
                self.delete_records(partition, end)
            }
            _ => self.commit_offsets(self.source.shared.pick(&[0, 0, 50])),
        }
    }

    /// Picks a new log start offset, which is often `end_max`.
    fn permit_deletion(&mut self, partition: Partition, end_max: Offset) -> Offset {
        let end = end_max.min(self.below(1 + end_max as u64 * 3 / 2) as Offset);
        let history = self.history(partition);
        history.deletable_end = history.deletable_end.max(end);
        history.deletable_end
    }
}
