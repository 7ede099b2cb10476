//! Limits the file descriptors that partitions use. A log that cannot open its next segment fails
//! its directory, and a broker that cannot accept connections cannot be asked to delete topics.

use ringlog_io::{Descriptors, Reactor};
use ringlog_state::metadata::MetadataImage;

use crate::shard::kernel::core::Core;
use crate::shard::kernel::error::ShardError;

/// The files that a partition always has open: its active segment and its checkpoint.
const PER_PARTITION: u64 = 2;

/// Partitions may use the process's descriptor limit divided by this.
const PARTITIONS_SHARE: u64 = 2;

/// Sealed segments that are kept open for readers may use the descriptors reserved for files,
/// divided by this. All shards and log directories share that budget.
const SEALED_FILES_SHARE: u64 = 2;

/// Returns how many files the node keeps open for readers; `None` if the system reports no limit.
pub(in crate::shard) fn sealed_files_total(reactor: &Reactor) -> Option<usize> {
    Some((reactor.descriptors()?.for_files() / SEALED_FILES_SHARE) as usize)
}

/// Returns how many more partitions may be created, or `None` if there is no limit.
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

/// Leaves the descriptors that [`has_room`] requires at the next startup.
fn left_beyond_share(descriptors: Descriptors) -> usize {
    let needed = descriptors.open + descriptors.for_files();
    (descriptors.limit.saturating_sub(needed) / PER_PARTITION) as usize
}

/// Checks that there are enough descriptors to open all partitions in the image and still accept
/// connections. A log that lacked a descriptor for its flush during recovery would fail its
/// directory.
pub(in crate::shard) fn check_start(core: &Core, image: &MetadataImage) -> Result<(), ShardError> {
    let Some(descriptors) = core.reactor.descriptors() else {
        return Ok(());
    };
    let taken = taken_by(core, image);
    if has_room(descriptors, taken) {
        Ok(())
    } else {
        Err(ShardError::OpenFiles {
            partition_count: taken / PER_PARTITION,
            limit: descriptors.limit,
            // Many shards can need more descriptors than the partitions.
            wanted: (taken * PARTITIONS_SHARE).max((taken + descriptors.open) * 3 / 2),
        })
    }
}

fn taken_by(core: &Core, image: &MetadataImage) -> u64 {
    PER_PARTITION * image.replica_count(core.config.node_id)
}

fn has_room(descriptors: Descriptors, taken: u64) -> bool {
    descriptors.open + taken + descriptors.for_files() <= descriptors.limit
}

/// Half of the descriptors reserved for files stay free for new segments.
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
        // Connections use the other descriptors.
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

    /// Under the same limit, startup can open all partitions that could be created.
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
