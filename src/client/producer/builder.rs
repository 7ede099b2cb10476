//! Builds a producer with retry limits, a partitioner and interceptors.

use std::rc::Rc;

use super::interceptor::ProducerInterceptor;
use super::options::ProducerOptions;
use super::partitioner::Partitioner;
use super::producer_handle::Producer;
use crate::client::error::ClientError;
use crate::client::routing::Client;

/// Builds a [`Producer`] with more than its [`ProducerOptions`]. Start with [`Producer::builder`]
/// or [`ClientProperties::producer_builder`](crate::client::ClientProperties::producer_builder).
#[derive(Clone)]
#[must_use]
pub struct ProducerBuilder {
    options: ProducerOptions,
    extensions: Extensions,
}

/// The settings that are not fields of [`ProducerOptions`].
#[derive(Clone, Default)]
pub(super) struct Extensions {
    /// `None`: only `delivery.timeout.ms` limits retries.
    pub(super) retries_max: Option<u32>,
    pub(super) ignores_keys: bool,
    pub(super) partitioner: Option<Rc<dyn Partitioner>>,
    pub(super) interceptors: Rc<Vec<Rc<dyn ProducerInterceptor>>>,
}

impl ProducerBuilder {
    pub(super) fn new(options: ProducerOptions) -> ProducerBuilder {
        let extensions = Extensions::default();
        ProducerBuilder {
            options,
            extensions,
        }
    }

    /// Returns the options that the producer will have.
    pub fn options(&self) -> &ProducerOptions {
        &self.options
    }

    /// Sets `retries`: how often a batch is sent again after a retriable error before it fails with
    /// that error. By default only `delivery.timeout.ms` limits this. Idempotence needs at least 1.
    pub fn retries(mut self, count: u32) -> ProducerBuilder {
        self.extensions.retries_max = Some(count);
        self
    }

    /// Sets `partitioner.ignore.keys`: the built-in partitioner treats all records as keyless.
    pub fn ignore_keys(mut self, ignores_keys: bool) -> ProducerBuilder {
        self.extensions.ignores_keys = ignores_keys;
        self
    }

    /// Sets the partitioner, as Kafka's `partitioner.class` does.
    pub fn partitioner(mut self, partitioner: impl Partitioner + 'static) -> ProducerBuilder {
        self.extensions.partitioner = Some(Rc::new(partitioner));
        self
    }

    /// Adds an interceptor after the earlier ones, as Kafka's `interceptor.classes` does.
    pub fn interceptor(mut self, added: impl ProducerInterceptor + 'static) -> ProducerBuilder {
        Rc::make_mut(&mut self.extensions.interceptors).push(Rc::new(added));
        self
    }

    /// Starts the producer. Returns [`ClientError::Invalid`] if settings contradict each other.
    pub fn build(self, client: &Client) -> Result<Producer, ClientError> {
        self.options.check(client.options().in_flight_max)?;
        if self.options.is_idempotent && self.extensions.retries_max == Some(0) {
            let fault = "enable.idempotence=true requires retries above 0; change one of them";
            return Err(ClientError::Invalid(fault.into()));
        }
        Ok(Producer::start(client, self.options, self.extensions))
    }
}
