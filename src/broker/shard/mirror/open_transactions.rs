//! Names the transactions that a promotion would abort. A log has only their producer IDs.

use std::collections::BTreeMap;

use ringlog_controller::MirrorRejection;

use super::commands::OPTIONAL_TIME_MAX;
use super::round::REPORTED_MAX;
use super::source::SourceError;
use crate::shard::kernel::core::Shard;

impl Shard {
    /// Returns a sentence about each transaction, also if the source does not name it.
    pub(crate) async fn name_open_transactions(
        &self,
        cluster_id: &str,
        name: &str,
    ) -> Result<Vec<String>, MirrorRejection> {
        let followed = self.followed(cluster_id, name)?;
        let statuses = self.gather_mirror_reports().await.partitions;
        let mut open = BTreeMap::new();
        for (topic, of) in self.image().partitions_of_mirror(name) {
            for &id in statuses
                .get(&of)
                .into_iter()
                .flat_map(|it| &it.open_producer_ids)
            {
                if open.len() < REPORTED_MAX {
                    open.entry(id)
                        .or_insert_with(|| format!("{topic}-{}", of.partition));
                }
            }
        }
        // After a restore, the producer IDs may be this cluster's.
        if open.is_empty() || followed.mirror.is_restored {
            return Ok(Vec::new());
        }
        let ids = Vec::from_iter(open.keys().copied());
        let listed = async { followed.connect().await?.transactions(&ids).await };
        let listed = self.core.reactor().timeout(OPTIONAL_TIME_MAX, listed);
        let listed = listed.await.unwrap_or(Err(SourceError::TimedOut));
        let sentences = open.iter().map(|(id, partition)| {
            let owner = match listed.as_ref().map(|it| it.get(id)) {
                Ok(Some(it)) => format!("transactional ID `{:.249}`", it.transactional_id.as_str()),
                Ok(None) => format!("producer {id}, which the source does not list"),
                Err(error) => format!("producer {id}, which cannot be looked up: {error}"),
            };
            format!("A transaction in {partition} belongs to {owner}.")
        });
        Ok(sentences.collect())
    }
}
