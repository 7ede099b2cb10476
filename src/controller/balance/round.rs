//! One round of planning: reads an image and the reports into the planner, and runs it.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_config::{BalanceMode, BalanceSettings};
use ringlog_protocol::types::{
    DirectoryId, Monotonic, MoveReason, NodeId, PartitionIndex, TopicIdPartition, Withdrawal,
};
use ringlog_state::metadata::{MetadataImage, PartitionImage, TopicImage};

use super::conditions::{BrokerCondition, Member, disturbance, outage};
use super::history::{History, Rates};
use super::losses::FailedDirectory;
use super::planner::{Broker, Disk, Mobility, Partition, Planner, Replica, Standing};
use super::progress::Sizes;
use super::racks::Racks;
use super::report::ReplicaLoad;
use super::running::Running;
use super::schedule::Schedule;
use crate::cluster::without;

/// The partitions that one step reads or schedules.
const STEP_PARTITIONS_MAX: usize = 128;

#[derive(Clone, Copy, Debug)]
enum Phase {
    Read { topic: usize, partition: usize },
    Review { position: usize },
    Plan,
    Schedule { position: usize },
}

#[derive(Debug)]
pub(super) struct Round {
    pub(super) now: Monotonic,
    pub(super) image: MetadataImage,
    pub(super) planner: Planner,
    /// In the order of the planner's brokers.
    pub(super) members: Vec<Member>,
    /// In the order of the planner's partitions.
    pub(super) keys: Vec<TopicIdPartition>,
    /// The open directories of each of the planner's disks.
    pub(super) open: Vec<Vec<DirectoryId>>,
    pub(super) schedule: Schedule,
    pub(super) indexes: BTreeMap<NodeId, usize>,
    pub(super) disks: BTreeMap<DirectoryId, usize>,
    pub(super) racks: Racks,
    pub(super) running: Vec<Running>,
    pub(super) failed: BTreeMap<DirectoryId, FailedDirectory>,
    /// The number of each degraded broker's replicas that keep falling behind.
    pub(super) falling_behind_counts: BTreeMap<NodeId, usize>,
    topics: Vec<Arc<TopicImage>>,
    phase: Phase,
}

impl Round {
    pub(super) fn new(
        now: Monotonic,
        image: &MetadataImage,
        settings: BalanceSettings,
        members: impl Iterator<Item = Member>,
    ) -> Round {
        let mut round = Round {
            now,
            image: image.clone(),
            planner: Planner::new(settings),
            members: Vec::new(),
            keys: Vec::new(),
            open: Vec::new(),
            schedule: Schedule::default(),
            indexes: BTreeMap::new(),
            disks: BTreeMap::new(),
            racks: Racks::of(image),
            running: Vec::new(),
            failed: BTreeMap::new(),
            falling_behind_counts: BTreeMap::new(),
            topics: image.topics().cloned().collect(),
            phase: Phase::Read {
                topic: 0,
                partition: 0,
            },
        };
        members.for_each(|member| round.add_member(member));
        round.find_disconnections();
        round
    }

    /// Records which brokers cannot connect to each other, and closes those that none can reach.
    fn find_disconnections(&mut self) {
        let active = || {
            self.members
                .iter()
                .enumerate()
                .filter(|it| it.1.condition.is_active)
        };
        for (to, member) in active() {
            let (id, mut is_reached) = (member.condition.id, None);
            for (from, peer) in active().filter(|it| it.0 != to) {
                let reaches = peer.health.reaches(id);
                if !reaches {
                    self.planner.disconnected.extend([(from, to), (to, from)]);
                }
                is_reached = is_reached.max(peer.report.is_some().then_some(reaches));
            }
            let standing = &mut self.planner.brokers[to].standing;
            if is_reached == Some(false) && *standing == Standing::Ready {
                *standing = Standing::Closed;
                self.schedule.notes.push(if member.is_joining {
                    format!(
                        "Broker {id} gets replicas once the other brokers have connected to it."
                    )
                } else {
                    format!(
                        "Broker {id} gets no replicas, because no other broker can connect to it. \
                         Check its inter-broker listener and the firewall."
                    )
                });
            }
        }
    }

    /// Describes a missing connection between two running brokers.
    pub(super) fn disconnection(&self, from: NodeId, to: NodeId) -> Option<String> {
        let member = |id: NodeId| &self.members[self.indexes[&id]];
        if from == to || !self.image.is_active(to) || member(from).health.reaches(to) {
            return None;
        }
        Some(if member(from).is_joining || member(to).is_joining {
            format!("broker {from} has not connected to broker {to} yet")
        } else {
            format!("broker {from} cannot connect to broker {to}")
        })
    }

    pub(super) fn state(&self, of: TopicIdPartition) -> &PartitionImage {
        self.image.partition(of).expect("the round has read it")
    }

    /// Returns whether a directory's disk is above the limit once the copies to it are complete.
    pub(super) fn exceeds_limit(&self, directory: DirectoryId) -> bool {
        self.disks
            .get(&directory)
            .is_some_and(|it| self.planner.peaks_above_limit(*it))
    }

    /// Returns the space of a cancelled copy to its disk.
    pub(super) fn discard_copy(&mut self, directory: DirectoryId, sizes: Sizes) {
        if let Some(&disk) = self.disks.get(&directory) {
            self.planner.disks[disk].used -= sizes.remaining() as f64;
            self.planner.disks[disk].departing += sizes.copy as f64;
        }
    }

    fn add_member(&mut self, member: Member) {
        let (condition, first_disk) = (&member.condition, self.open.len());
        for disk in member.report.iter().flat_map(|it| &it.disks) {
            let mut open = disk.directories.clone();
            self.disks
                .extend(open.iter().map(|id| (*id, self.open.len())));
            open.retain(|id| condition.open.contains(id));
            self.planner.disks.push(Disk {
                is_open: !open.is_empty(),
                total: disk.total_bytes as f64,
                used: disk.used_bytes as f64,
                departing: 0.0,
            });
            self.open.push(open);
        }
        let is_open = self.open[first_disk..].iter().any(|it| !it.is_empty());
        // A broker without a rack is a rack of its own.
        let shares_rack =
            |it: &Member| condition.rack.is_some() && it.condition.rack == condition.rack;
        self.planner.brokers.push(Broker {
            id: condition.id,
            rack: self
                .members
                .iter()
                .position(shares_rack)
                .unwrap_or(self.members.len()),
            has_rack: condition.rack.is_some(),
            replicas_left: member
                .report
                .as_ref()
                .and_then(|it| it.replica_count_max.map(i64::from)),
            standing: match condition.withdrawal {
                Some(Withdrawal::Drain) => Standing::Leaving(MoveReason::Drain),
                None if is_open => Standing::Ready,
                _ => Standing::Closed,
            },
            disks: first_disk..self.open.len(),
            ..Broker::default()
        });
        self.indexes.insert(condition.id, self.members.len());
        self.members.push(member);
    }

    /// Does a bounded amount of work. Returns false once the schedule is complete.
    pub(super) fn step(&mut self, history: &mut History) -> bool {
        for _ in 0..STEP_PARTITIONS_MAX {
            self.phase = match self.phase {
                Phase::Read { topic, partition } => match self.topics.get(topic).cloned() {
                    Some(image) if partition < image.partitions.len() => {
                        self.read(&image, topic, partition, history);
                        Phase::Read {
                            topic,
                            partition: partition + 1,
                        }
                    }
                    Some(_) => Phase::Read {
                        topic: topic + 1,
                        partition: 0,
                    },
                    None => {
                        self.begin_planning(history);
                        self.review_directory_moves(history);
                        self.rank_running();
                        Phase::Review { position: 0 }
                    }
                },
                Phase::Review { position } if position < self.running.len() => {
                    self.review(position, history);
                    Phase::Review {
                        position: position + 1,
                    }
                }
                Phase::Review { .. } => Phase::Plan,
                Phase::Plan if self.planner.step() => return true,
                Phase::Plan => {
                    self.find_delays(history);
                    self.put_repairs_first();
                    Phase::Schedule { position: 0 }
                }
                Phase::Schedule { position } if position < self.planner.changed.len() => {
                    self.schedule_change(position, history);
                    Phase::Schedule {
                        position: position + 1,
                    }
                }
                Phase::Schedule { .. } => return false,
            };
        }
        true
    }

    /// Returns a broker's index. A replica can be on a broker that is no longer registered.
    fn index_of(&mut self, id: NodeId, history: &History) -> usize {
        self.indexes.get(&id).copied().unwrap_or_else(|| {
            self.add_member(Member {
                condition: BrokerCondition {
                    id,
                    ..BrokerCondition::default()
                },
                down_for: self.now.since(history.stable_since),
                ..Member::default()
            });
            self.members.len() - 1
        })
    }

    fn read(
        &mut self,
        topic: &TopicImage,
        topic_index: usize,
        number: usize,
        history: &mut History,
    ) {
        let of = TopicIdPartition {
            topic_id: topic.topic_id,
            partition: number as PartitionIndex,
        };
        let (state, window) = (
            &topic.partitions[number],
            history.window(self.planner.settings.window),
        );
        let mut copies = Vec::with_capacity(state.replicas.len());
        for (&id, directory) in state.replicas.iter().zip(&state.directories) {
            let (broker, disk) = (
                self.index_of(id, history),
                self.disks.get(directory).copied(),
            );
            copies.push((id, Replica { broker, disk }, 0));
        }
        let rates = history.rates.entry(of.topic_id).or_default();
        rates.resize(topic.partitions.len(), Rates::default());
        let (rates, mut size) = (&mut rates[number], None);
        for (id, replica, own_size) in &mut copies {
            if let Some(report) = &self.members[replica.broker].report
                && let Some(ReplicaLoad(reported, traffic)) = report.replica(of)
            {
                *own_size = reported;
                size = size.max(state.isr.contains(id).then_some(reported));
                if let Some(traffic) = traffic.filter(|_| *id == state.leader) {
                    rates.update(report.measured_at, traffic, window);
                }
            }
        }
        let (rates, extra) = (*rates, self.image.partition_extra(of));
        let partition = Partition {
            topic: topic_index,
            leader: self.indexes.get(&state.leader).copied(),
            size: size.unwrap_or(0) as f64,
            written: rates.written,
            consumed: rates.consumed,
            mobility: self.mobility(topic, of, size.is_some(), history),
            slots: 0..state.isr.len(),
            reason: None,
        };
        self.schedule.pinned_count += usize::from(extra.is_pinned);
        if extra.is_reassigning() {
            self.schedule.has_manual_moves |= extra.move_reason.is_none();
            let added = copies.iter().filter(|it| extra.adding.contains(&it.0));
            self.running.push(Running {
                of,
                size,
                copies: added.map(|it| (it.0, it.2)).collect(),
                urgency: None,
                slots: Vec::new(),
            });
        }
        if self
            .racks
            .is_crowded(&without(&state.replicas, &extra.adding))
        {
            self.schedule.crowded_count += 1;
        }
        self.add_partition(of, partition, copies, history);
    }

    /// Counts a partition's replicas, which come with their sizes, and gives it to the planner.
    fn add_partition(
        &mut self,
        of: TopicIdPartition,
        partition: Partition,
        copies: Vec<(NodeId, Replica, u64)>,
        history: &mut History,
    ) {
        let state = self.image.partition(of).expect("the round has read it");
        let (extra, mut target) = (
            self.image.partition_extra(of),
            Vec::with_capacity(copies.len()),
        );
        for (id, replica, own_size) in copies {
            let (member, directory) = (&mut self.members[replica.broker], state.directory_of(id));
            member.has_replicas = true;
            member.size = member.size.saturating_add(own_size);
            member.traffic += partition.load(id == state.leader)[1];
            self.planner.brokers[replica.broker].open_replicas(1);
            if let Some(disk) = replica.disk {
                self.planner.disks[disk].used += (partition.size - own_size as f64).max(0.0);
            }
            let is_kept = !extra.removing.contains(&id);
            let slot = self.planner.planned.len() + target.len();
            if !state.isr.contains(&id) && member.has_failed(directory) {
                let failed = self.failed.entry(directory).or_default();
                failed.broker = replica.broker;
                failed.slots.extend(is_kept.then_some(slot));
            }
            if is_kept && self.keeps_falling_behind(of, id, history) {
                self.planner.lost_slots.insert(slot);
                *self.falling_behind_counts.entry(id).or_default() += 1;
            }
            if is_kept {
                target.push(replica);
            } else {
                history
                    .departures
                    .insert((of, directory), (partition.size, self.now));
            }
        }
        if target.is_empty() {
            return;
        }
        let overflows = history.overflows.range((of, DirectoryId([0; 16]))..);
        for ((_, directory), _) in overflows.take_while(|it| it.0.0 == of) {
            let avoided = self
                .disks
                .get(directory)
                .map(|disk| (self.keys.len(), *disk));
            self.planner.avoided.extend(avoided);
        }
        self.planner.add(partition, &target);
        self.keys.push(of);
    }

    fn mobility(
        &self,
        topic: &TopicImage,
        of: TopicIdPartition,
        has_size: bool,
        history: &History,
    ) -> Mobility {
        let state = &topic.partitions[of.partition as usize];
        let extra = self.image.partition_extra(of);
        // A replica is moving to another directory, or its move has recently failed.
        let is_departing = state
            .directories
            .iter()
            .any(|it| history.departures.contains_key(&(of, *it)));
        let excluded = &self.planner.settings.excluded_topics;
        if extra.is_reassigning() {
            Mobility::Moving
        } else if state.leader < 0 {
            Mobility::Blocked("it has no leader to copy from")
        } else if !has_size {
            Mobility::Blocked("its size has not been reported")
        } else if is_departing || excluded.iter().any(|name| **name == *topic.name) {
            Mobility::UpTo(MoveReason::DeadBroker)
        } else if extra.is_pinned {
            Mobility::Pinned
        } else if state.isr.len() < state.replicas.len() || !history.may_move(of) {
            Mobility::UpTo(MoveReason::Disk)
        } else {
            Mobility::UpTo(MoveReason::Load)
        }
    }

    fn begin_planning(&mut self, history: &mut History) {
        let BalanceSettings { mode, window, .. } = self.planner.settings;
        history
            .rates
            .retain(|id, _| self.image.topic(*id).is_some());
        history
            .departures
            .retain(|_, (_, at)| self.now.since(*at) < window);
        history
            .overflows
            .retain(|_, at| self.now.since(*at) < window);
        for ((_, directory), (size, _)) in &history.departures {
            if let Some(&disk) = self.disks.get(directory) {
                self.planner.disks[disk].departing += size;
            }
        }
        let of_operator = self.schedule.has_manual_moves;
        let of_operator = of_operator.then(|| "an operator's reassignment is running".to_owned());
        let last = if mode == BalanceMode::Off {
            MoveReason::Drain
        } else if let Some(outage) = outage(&self.members) {
            history.outage_at = Some(self.now);
            self.schedule.outage = Some(format!(
                "Only drains proceed, because {outage}. Run `ringlog cluster drain` for a broker \
                 that will not return."
            ));
            MoveReason::Drain
        } else if let Some(cause) = disturbance(&self.members).or(of_operator) {
            self.find_dead_broker(history);
            let note = format!("Moves for racks and load wait, because {cause}.");
            self.schedule.notes.push(note);
            MoveReason::Disk
        } else {
            MoveReason::Load
        };
        self.find_lost_directories(history);
        self.review_lags(history);
        if last < MoveReason::Load {
            history.end_episode();
        }
        self.planner.begin(last, history.is_in_episode());
    }
}
