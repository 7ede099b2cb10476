//! Reports the requests that ask for a new group, so that the server can name their clients.

use ringlog_protocol::types::{Monotonic, TopicIdPartition};
use ringlog_state::coordinator::groups::GroupRequest;

use super::groups::GroupCoordinators;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;

/// Runs on the coordinator's shard, with the current time.
pub(crate) type OnNewGroup = Box<dyn FnOnce(Monotonic) + Send>;

/// Calls `on_new_group` if the request's group does not exist, even if a limit then rejects it.
pub(super) fn report(
    core: &Core,
    partition: TopicIdPartition,
    request: &GroupRequest,
    on_new_group: Option<OnNewGroup>,
) {
    if let Some(on_new_group) = on_new_group
        && let Some(host) = GroupCoordinators::of(core).hosts.get(&partition)
        && host.inspect(|it| it.has_group(&request.group_id)) == Some(false)
    {
        on_new_group(core.reactor().recent());
    }
}
