//! The replication factor of a topic whose creator does not choose one.

use ringlog_state::metadata::{DEFAULT_FACTOR_KEY, MetadataImage};

use super::machine::Controller;

/// The most topics that a notice lists by name.
const NAMED_COUNT_MAX: usize = 5;

impl Controller {
    pub(super) fn default_replication_factor(&self) -> i16 {
        if self.cluster.is_none() {
            return self.explicit_factor(DEFAULT_FACTOR_KEY).unwrap_or(1);
        }
        self.factor(DEFAULT_FACTOR_KEY)
    }

    /// Returns the factor of an internal topic, whose own key is `key`.
    pub(super) fn internal_replication_factor(&self, key: &str) -> i16 {
        if self.cluster.is_none() {
            return 1;
        }
        let configured = self.config.settings.number(key) as i16;
        let floor = self.explicit_factor(DEFAULT_FACTOR_KEY).unwrap_or(1);
        self.factor(key).max(floor.min(configured))
    }

    /// Returns the factor of a mirror's topic. It is as durable as its source, and as any new
    /// topic, if this cluster has the brokers for that.
    pub(super) fn mirrored_factor(&self, source_replica_count: usize) -> i16 {
        let possible = source_replica_count.min(self.image.usable_broker_count());
        self.default_replication_factor().max(possible as i16)
    }

    /// Returns a notice of the topics that have fewer replicas than new ones get from `next` on,
    /// if a new broker has raised that number.
    pub(super) fn notice_of_few_replicas(&self, next: &MetadataImage) -> Option<String> {
        let default = self.config.settings.number(DEFAULT_FACTOR_KEY) as usize;
        let factor = next.usable_broker_count();
        if factor > default || factor <= self.image.usable_broker_count() {
            return None;
        }
        let topics = next.topics();
        let early = topics.filter(|topic| next.highest_replication_factor(topic) < factor);
        let mut names = Vec::from_iter(early.map(|it| &*it.name));
        let count = names.len();
        if count > NAMED_COUNT_MAX {
            names.truncate(NAMED_COUNT_MAX);
            names.push("...");
        }
        (count > 0).then(|| {
            format!(
                "{count} topic(s) were created before it registered, and have fewer than {factor} \
                 replicas: {}; run `ringlog cluster rebalance --replication-factor {factor}`",
                names.join(", ")
            )
        })
    }

    fn explicit_factor(&self, key: &str) -> Option<i16> {
        let settings = &self.config.settings;
        settings.is_set(key).then(|| settings.number(key) as i16)
    }

    fn factor(&self, key: &str) -> i16 {
        let image = &self.image;
        // A client that starts before all brokers must not get fewer replicas for good.
        let voters = self.soft.combined_voters.iter();
        let awaited_count = voters.filter(|id| image.broker(**id).is_none()).count();
        image.factor_in(&self.config.settings, key, awaited_count) as i16
    }
}
