//! The controller's invariants, which tests and simulations check after every entry.

use ringlog_config::BalanceSettings;
use ringlog_protocol::types::TopicIdPartition;
use ringlog_state::metadata::MetadataImage;

use super::draft::all_partitions;
use super::reassignment::without;
use crate::Controller;
use crate::racks::Racks;

fn min_isr(image: &MetadataImage, of: TopicIdPartition) -> usize {
    let replicas = &image.partition(of).expect("exists").replicas;
    image.lowest_min_isr(replicas, of.topic_id, image.replication_factor(of))
}

/// Asserts that a move of the balancer does no harm.
fn check_move(before: &MetadataImage, image: &MetadataImage, of: TopicIdPartition) {
    let (old, extra) = (before.partition_extra(of), image.partition_extra(of));
    if extra.move_reason.is_none() {
        return;
    }
    assert!(
        extra.is_reassigning() && extra.adding.len() == extra.removing.len(),
        "{extra:?}"
    );
    if old.move_reason.is_none() {
        let [earlier, state] = [before, image].map(|it| it.partition(of).expect("exists"));
        assert!(!old.is_reassigning(), "{extra:?} replaced {old:?}");
        assert_eq!(state.isr, earlier.isr);
        for &id in &extra.adding {
            assert!(
                image.is_active(id) && image.withdrawal(id).is_none(),
                "{extra:?}"
            );
            assert!(
                !image
                    .cordoned_directories(id)
                    .contains(&state.directory_of(id))
            );
        }
    }
}

impl Controller {
    /// Asserts that a move that has been started or changed keeps the rack rule.
    fn check_racks(&self, before: &MetadataImage, of: TopicIdPartition) {
        let (image, extra) = (&self.image, self.image.partition_extra(of));
        if extra.move_reason.is_some() && extra.removing != before.partition_extra(of).removing {
            let replicas = &image.partition(of).expect("exists").replicas;
            let (from, to) = (
                without(replicas, &extra.adding),
                without(replicas, &extra.removing),
            );
            let is_waived = BalanceSettings::of(self.dynamic().settings()).may_share_racks;
            assert!(
                is_waived || !Racks::of(image).is_worse(&from, &to),
                "{from:?} to {to:?} shares a rack"
            );
        }
    }

    /// Asserts the invariants that hold after an entry has changed the metadata from `before`. It
    /// includes `ValidControllerIsrAndElr` of the specification of KIP-966.
    pub fn check_invariants(&self, before: &MetadataImage) {
        let image = &self.image;
        for broker in image.brokers() {
            let old = before.broker(broker.node_id);
            let is_valid =
                old.is_none_or(|old| old == broker || old.broker_epoch < broker.broker_epoch);
            assert!(is_valid, "{broker:?} replaced {old:?}");
        }
        for (of, state) in all_partitions(image) {
            let extra = image.partition_extra(of);
            check_move(before, image, of);
            self.check_racks(before, of);
            let context = (state, extra);
            let members = [&state.isr[..], &extra.elr[..], &extra.last_known_elr[..]].concat();
            for list in [&state.replicas, &members, &extra.adding, &extra.removing] {
                for (index, id) in list.iter().enumerate() {
                    assert!(state.replicas.contains(id), "{context:?}");
                    assert!(!list[..index].contains(id), "{context:?}");
                }
            }
            assert_eq!(state.directories.len(), state.replicas.len());
            assert!(
                state.isr.iter().all(|id| image.is_active(*id)),
                "{context:?}"
            );
            if state.isr.is_empty() {
                assert_eq!(state.leader, -1);
                // With more replicas, the election waits for their reports.
                assert!(
                    state.replicas.len() > 1 || !extra.elr.iter().any(|id| image.is_active(*id)),
                    "{context:?}"
                );
            } else {
                assert!(state.isr.contains(&state.leader), "{context:?}");
            }
            if state.isr.len() >= min_isr(image, of) {
                assert_eq!(members, state.isr, "{context:?}");
            }
            if let Some(old) = before.partition(of) {
                let is_changed = old != state || before.partition_extra(of) != extra;
                assert_eq!(
                    state.partition_epoch,
                    old.partition_epoch + i32::from(is_changed)
                );
                let rise = state.leader_epoch - old.leader_epoch;
                let is_promoted = before.mirrored_topic(of.topic_id).is_some()
                    && image.mirrored_topic(of.topic_id).is_none();
                assert!(
                    rise == 1
                        || (is_promoted && rise > 0)
                        || (rise == 0 && old.leader == state.leader),
                    "{context:?}"
                );
            }
        }
    }
}
