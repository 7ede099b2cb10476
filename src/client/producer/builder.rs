//! Builds a producer with retry limits, a partitioner, interceptors and a transactional ID.

use std::rc::Rc;
use std::time::Duration;

use super::interceptor::ProducerInterceptor;
use super::options::ProducerOptions;
use super::partitioner::Partitioner;
use super::producer_handle::Producer;
use crate::error::ClientError;
use crate::routing::Client;

/// The protocol's limit for a string, in bytes.
const TRANSACTIONAL_ID_SIZE_MAX: usize = i16::MAX as usize;

/// Sets the private fields of [`ProducerOptions`], and builds a [`Producer`]. Start with
/// [`Producer::builder`] or
/// [`ClientProperties::producer_builder`](crate::client::ClientProperties::producer_builder).
#[derive(Clone)]
#[must_use]
pub struct ProducerBuilder {
    options: ProducerOptions,
}

impl ProducerBuilder {
    pub(super) fn new(options: ProducerOptions) -> ProducerBuilder {
        ProducerBuilder { options }
    }

    /// Returns the options that the producer will have.
    pub fn options(&self) -> &ProducerOptions {
        &self.options
    }

    /// Sets `retries`: how often a batch is sent again after a retriable error before it fails with
    /// that error. By default only `delivery.timeout.ms` limits this. Idempotence needs at least 1.
    pub fn retries(mut self, count: u32) -> ProducerBuilder {
        self.options.retries_max = Some(count);
        self
    }

    /// Sets `partitioner.ignore.keys`: the built-in partitioner treats all records as keyless.
    pub fn ignore_keys(mut self, ignores_keys: bool) -> ProducerBuilder {
        self.options.ignores_keys = ignores_keys;
        self
    }

    /// Sets the partitioner, as Kafka's `partitioner.class` does.
    pub fn partitioner(mut self, partitioner: impl Partitioner + 'static) -> ProducerBuilder {
        self.options.partitioner = Some(Rc::new(partitioner));
        self
    }

    /// Adds an interceptor after the earlier ones, as Kafka's `interceptor.classes` does.
    pub fn interceptor(mut self, added: impl ProducerInterceptor + 'static) -> ProducerBuilder {
        Rc::make_mut(&mut self.options.interceptors).push(Rc::new(added));
        self
    }

    /// Sets `transactional.id`. The producer then sends records only in transactions; see
    /// [`Producer::init_transactions`]. Requires idempotence.
    pub fn transactional_id(mut self, id: impl Into<String>) -> ProducerBuilder {
        self.options.transactional_id = Some(id.into());
        self
    }

    /// Sets `transaction.timeout.ms`, after which the coordinator aborts an open transaction. The
    /// default is one minute.
    pub fn transaction_timeout(mut self, timeout: Duration) -> ProducerBuilder {
        self.options.transaction_timeout = timeout;
        self
    }

    /// Starts the producer. Returns [`ClientError::Invalid`] if settings contradict each other.
    pub fn build(self, client: &Client) -> Result<Producer, ClientError> {
        self.options.check(client.options().in_flight_max)?;
        if self.options.is_idempotent && self.options.retries_max == Some(0) {
            let fault = "enable.idempotence=true requires retries above 0; change one of them";
            return Err(ClientError::Invalid(fault.into()));
        }
        self.check_transactions()?;
        Ok(Producer::start(client, self.options))
    }

    fn check_transactions(&self) -> Result<(), ClientError> {
        let Some(id) = &self.options.transactional_id else {
            return Ok(());
        };
        let timeout_ms = self.options.transaction_timeout.as_millis();
        let fault = if id.is_empty() || id.len() > TRANSACTIONAL_ID_SIZE_MAX {
            "transactional.id must have 1 to 32767 bytes"
        } else if !self.options.is_idempotent {
            "transactional.id requires enable.idempotence=true, acks=all and retries above 0"
        } else if !i32::try_from(timeout_ms).is_ok_and(|ms| ms > 0) {
            "transaction.timeout.ms must be from 1 to 2147483647"
        } else {
            return Ok(());
        };
        Err(ClientError::Invalid(fault.into()))
    }
}
