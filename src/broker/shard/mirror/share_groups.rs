//! Finds the source's share groups that would skip records after a promotion. Their state is not
//! copied, and a new share group starts at the end of its topics.

use std::collections::BTreeSet;

use ringlog_client::client::Admin;
use ringlog_controller::MirrorRejection;
use ringlog_protocol::types::KafkaErrorCode;

use super::listing::Lookup;
use super::promotion::NAMED_GROUPS_MAX;
use super::round::Round;
use super::source_groups::is_share_group;

impl Round<'_> {
    /// Fails if a share group that is not `waived` has unfinished records in the mirror's topics.
    pub(super) async fn check_share_groups(
        &self,
        waived: &BTreeSet<String>,
    ) -> Result<(), MirrorRejection> {
        let mut group_ids = BTreeSet::<String>::new();
        for &node in &self.listing.brokers {
            let groups = self.list_groups(node).await?.into_iter();
            group_ids.extend(
                groups
                    .filter(is_share_group)
                    .map(|it| it.group_id.to_string()),
            );
        }
        group_ids.retain(|it| !waived.contains(it));
        if group_ids.is_empty() {
            return Ok(());
        }
        let ends = self.source.offsets(&self.listing, Lookup::LogEnd).await?;
        let admin = Admin::new(&self.source.client);
        let mut named = Vec::new();
        for group_id in group_ids {
            let progress = admin.share_group_progress(&group_id).await;
            let progress = progress.map_err(MirrorRejection::not_ready)?;
            let unfinished = progress.iter().find(|&(partition, it)| {
                it.lag != Some(0)
                    && ends
                        .get(partition)
                        .is_some_and(|&end| it.start_offset < end)
            });
            if let Some((partition, it)) = unfinished {
                let start = it.start_offset;
                named.push(format!(
                    "`{group_id:.249}` ({partition} from offset {start})"
                ));
            }
            if named.len() == NAMED_GROUPS_MAX {
                break;
            }
        }
        if named.is_empty() {
            return Ok(());
        }
        let message = format!(
            "Share groups are not copied, so these would skip their unfinished records: {}. Let \
             them finish at the source. Or set their start offsets here with `ringlog group \
             reset-offsets --queue`, and pass --waive-group GROUP.",
            named.join(", ")
        );
        Err(MirrorRejection::new(
            KafkaErrorCode::POLICY_VIOLATION,
            message,
        ))
    }
}
