//! The settings of the transaction coordinator.

use std::time::Duration;

use crate::{BrokerConfig, DynamicBrokerConfig, Settings, table};

const VERIFICATION_KEY: &str = "transaction.partition.verification.enable";

/// The values of the keys in `table/transactions.rs`.
#[derive(Clone, Debug)]
pub struct TransactionSettings {
    pub timeout_max: Duration,
    pub id_expiration: Duration,
    pub abort_check_interval: Duration,
    pub expiry_check_interval: Duration,
    pub load_buffer_size: usize,
    /// The limit for the whole broker.
    pub memory_bytes: usize,
}

impl BrokerConfig {
    /// Returns the transaction keys that are set. Release 0.1.0 accepted them without effect.
    #[doc(hidden)]
    pub fn transaction_keys_in_effect(&self) -> Vec<&'static str> {
        let names = table::TRANSACTION_KEYS.iter().map(|key| key.name);
        names.filter(|name| self.settings.is_set(name)).collect()
    }

    #[doc(hidden)]
    pub fn transaction_settings(&self) -> TransactionSettings {
        TransactionSettings::of(&self.settings)
    }
}

impl TransactionSettings {
    pub fn of(settings: &Settings) -> TransactionSettings {
        let size = |name| usize::try_from(settings.number(name)).unwrap_or(0);
        let time = |name| Duration::from_millis(settings.number(name).unsigned_abs());
        TransactionSettings {
            timeout_max: time("transaction.max.timeout.ms"),
            id_expiration: time("transactional.id.expiration.ms"),
            abort_check_interval: time(
                "transaction.abort.timed.out.transaction.cleanup.interval.ms",
            ),
            expiry_check_interval: time(
                "transaction.remove.expired.transaction.cleanup.interval.ms",
            ),
            load_buffer_size: size("transaction.state.log.load.buffer.size"),
            memory_bytes: size("transaction.coordinator.memory.bytes"),
        }
    }
}

impl DynamicBrokerConfig {
    /// Returns the current value of `transaction.partition.verification.enable`.
    pub fn verifies_transaction_partitions(&self) -> bool {
        self.settings().boolean(VERIFICATION_KEY)
    }
}
