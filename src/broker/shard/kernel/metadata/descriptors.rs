//! Partitions leave descriptors to others: a log that cannot open its next segment is a log
//! directory that has failed, and a broker that nobody can connect to deletes no topics.

use ringlog_machines::metadata::MetadataImage;
use ringlog_runtime::io::{Descriptors, Reactor};

use crate::shard::kernel::core::Core;
use crate::shard::kernel::error::ShardError;

/// What a partition always has open: its active segment and its checkpoint.
const PER_PARTITION: u64 = 2;

/// Partitions may take this part of the descriptors that the process may have: one of so many.
const PARTITIONS_SHARE: u64 = 2;

/// Sealed segments that readers have opened stay open in this part of what connections leave to
/// files: one of so many, shared by all shards and log directories.
const SEALED_FILES_SHARE: u64 = 2;

/// Returns how many files the node keeps open for readers; `None` if the system reports no limit.
pub(in crate::shard) fn sealed_files_total(reactor: &Reactor) -> Option<usize> {
    Some((reactor.descriptors()?.for_files() / SEALED_FILES_SHARE) as usize)
}

/// How many partitions may be made beside those in the image; `None` where nothing limits them.
pub(in crate::shard) fn partitions_left(core: &Core, image: &MetadataImage) -> Option<usize> {
    Some(left(expected(core)?, taken_by(core, image)))
}

/// Returns how many replicas this node can have, including those in the image.
pub(in crate::shard) fn replica_count_max(core: &Core, image: &MetadataImage) -> Option<u32> {
    let taken = taken_by(core, image);
    u32::try_from(taken / PER_PARTITION + left(expected(core)?, taken) as u64).ok()
}

/// How many partitions a coordinator's topic may be created with. It is exempt from the partitions'
/// share, so that groups and transactions also work on a broker whose topics have used that up.
pub(in crate::shard) fn coordinator_partitions_left(
    core: &Core,
    image: &MetadataImage,
) -> Option<usize> {
    let descriptors = expected(core)?;
    Some(left(descriptors, taken_by(core, image)).max(left_beyond_share(descriptors)))
}

/// Returns the descriptors as they will be when all logs have opened.
fn expected(core: &Core) -> Option<Descriptors> {
    let mut descriptors = core.reactor.descriptors()?;
    descriptors.open += PER_PARTITION * core.directories.borrow().unopened_count() as u64;
    Some(descriptors)
}

/// Leaves what [`has_room`] requires at the next start.
fn left_beyond_share(descriptors: Descriptors) -> usize {
    let needed = descriptors.open + descriptors.for_files();
    (descriptors.limit.saturating_sub(needed) / PER_PARTITION) as usize
}

/// Whether all partitions in the image can be opened, and somebody can connect then. A log that is
/// recovered without a descriptor for its flush would take the directory with it.
pub(in crate::shard) fn check_start(core: &Core, image: &MetadataImage) -> Result<(), ShardError> {
    let Some(descriptors) = core.reactor.descriptors() else {
        return Ok(());
    };
    let taken = taken_by(core, image);
    match has_room(descriptors, taken) {
        true => Ok(()),
        false => Err(ShardError::OpenFiles {
            partition_count: taken / PER_PARTITION,
            limit: descriptors.limit,
            // Many shards can need more descriptors than the partitions.
            wanted: (taken * PARTITIONS_SHARE).max((taken + descriptors.open) * 3 / 2),
        }),
    }
}

fn taken_by(core: &Core, image: &MetadataImage) -> u64 {
    PER_PARTITION * image.replica_count(core.config.node_id)
}

fn has_room(descriptors: Descriptors, taken: u64) -> bool {
    descriptors.open + taken + descriptors.for_files() <= descriptors.limit
}

/// Half of what connections leave stays free for the next segments.
fn left(descriptors: Descriptors, taken: u64) -> usize {
    let Descriptors { open, limit } = descriptors;
    let free = limit.saturating_sub(open + descriptors.for_files() / 2);
    let share = (limit / PARTITIONS_SHARE).saturating_sub(taken);
    (free.min(share) / PER_PARTITION) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_leave_some_to_others() {
        let left = |open, limit, taken| left(Descriptors { open, limit }, taken);
        assert_eq!(left(24, 1024, 0), 256);
        assert_eq!(left(424, 1024, 400), 56);
        assert_eq!(left(536, 1024, 512), 0);
        // Connections have the others.
        assert_eq!(left(768, 1024, 0), 64);
        assert_eq!(left(896, 1024, 0), 0);
        assert_eq!(left(980_000, 1_000_000, 0), 1808);
    }

    #[test]
    fn the_offsets_topic_fits_when_the_share_is_used_up() {
        let (open, limit) = (536, 1024);
        assert_eq!(left(Descriptors { open, limit }, 512), 0);
        let made = left_beyond_share(Descriptors { open, limit }) as u64;
        assert!(made >= 50, "{made}");
        let at_start = Descriptors { open: 24, limit };
        assert!(has_room(at_start, 512 + made * PER_PARTITION));
    }

    /// What could be made can be opened, by the same limit.
    #[test]
    fn a_start_has_room_for_all_that_may_be_made() {
        const OPEN_AT_START: u64 = 200;
        for limit in [1024, 4096, 20_000, 1_000_000] {
            let open = OPEN_AT_START;
            let made = left(Descriptors { open, limit }, 0) as u64 * PER_PARTITION;
            assert!(has_room(Descriptors { open, limit }, made), "{limit}");
            assert!(!has_room(Descriptors { open, limit }, limit), "{limit}");
        }
    }
}
