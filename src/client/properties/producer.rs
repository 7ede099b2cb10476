//! The producer properties that a [`ProducerBuilder`] applies.

use super::{ClientProperties, ClientRole};
use crate::error::ClientError;
use crate::producer::{Producer, ProducerBuilder, ProducerOptions, RoundRobinPartitioner};

/// The only partitioner class that Kafka 4.1 ships.
const ROUND_ROBIN_CLASS: &str = "org.apache.kafka.clients.producer.RoundRobinPartitioner";

impl ClientProperties {
    /// Applies all producer properties to `defaults`: those of
    /// [`ClientProperties::producer_options`], `retries`, `partitioner.ignore.keys`,
    /// `partitioner.class`, `transactional.id` and `transaction.timeout.ms`. As in Kafka,
    /// `retries=0` turns idempotence off unless `enable.idempotence` is set.
    pub fn producer_builder(
        &self,
        defaults: ProducerOptions,
    ) -> Result<ProducerBuilder, ClientError> {
        let resolved = self.resolve(ClientRole::Producer, Default::default())?;
        let mut options = self.resolve_producer(defaults)?;
        if self.get("enable.idempotence").is_none() {
            options.is_idempotent &= resolved.retries != Some(0);
        }
        let mut builder = Producer::builder(options).ignore_keys(resolved.ignores_keys);
        if let Some(count) = resolved.retries {
            builder = builder.retries(count);
        }
        if self.selects_round_robin() {
            builder = builder.partitioner(RoundRobinPartitioner::default());
        }
        if let Some(id) = self.transactional_id() {
            builder = builder.transactional_id(id);
        }
        if let Some(timeout) = resolved.transaction_timeout {
            builder = builder.transaction_timeout(timeout);
        }
        Ok(builder)
    }

    /// Returns `transactional.id`, unless it is missing or empty.
    pub fn transactional_id(&self) -> Option<&str> {
        self.get("transactional.id").filter(|id| !id.is_empty())
    }

    /// Returns whether `partitioner.class` has an effect. Other Java classes cannot be loaded.
    pub(super) fn selects_round_robin(&self) -> bool {
        self.get("partitioner.class") == Some(ROUND_ROBIN_CLASS)
    }
}
