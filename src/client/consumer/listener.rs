//! The callbacks that notify an application of changes to its assignment.

use std::pin::Pin;

use ringlog_protocol::types::TopicPartition;

use super::consumer_handle::Consumer;

/// The result of a listener's callback. An error does not stop the rebalance; the call that ran the
/// callback returns it as [`ConsumerError::Listener`](super::ConsumerError::Listener).
pub type ListenerResult = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// Callbacks that run inside [`Consumer::poll`], [`Consumer::unsubscribe`] and [`Consumer::close`].
/// They may commit, seek and pause, but not poll or unsubscribe. Implement them with `async fn`.
///
/// If the future of `poll` is dropped during a callback, the next `poll` repeats the callback.
pub trait RebalanceListener {
    /// Runs after every rebalance with the added partitions, which may be none, before they are
    /// fetched.
    fn on_assigned(
        &self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
    ) -> impl Future<Output = ListenerResult> {
        let _ = (consumer, partitions);
        async { Ok(()) }
    }

    /// Runs before partitions are released to the group, while their offsets can still be
    /// committed.
    fn on_revoked(
        &self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
    ) -> impl Future<Output = ListenerResult> {
        let _ = (consumer, partitions);
        async { Ok(()) }
    }

    /// Runs after the consumer has lost its membership. Other members may already own the
    /// partitions, and commits fail. Unlike in the Java client, the default does nothing.
    fn on_lost(
        &self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
    ) -> impl Future<Output = ListenerResult> {
        let _ = (consumer, partitions);
        async { Ok(()) }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Change {
    Assigned,
    Revoked,
    Lost,
}

/// A [`RebalanceListener`] as a trait object.
pub(super) trait DynListener {
    fn notify<'a>(
        &'a self,
        change: Change,
        consumer: &'a Consumer,
        partitions: &'a [TopicPartition],
    ) -> Pin<Box<dyn Future<Output = ListenerResult> + 'a>>;
}

impl<L: RebalanceListener> DynListener for L {
    fn notify<'a>(
        &'a self,
        change: Change,
        consumer: &'a Consumer,
        partitions: &'a [TopicPartition],
    ) -> Pin<Box<dyn Future<Output = ListenerResult> + 'a>> {
        Box::pin(async move {
            match change {
                Change::Assigned => self.on_assigned(consumer, partitions).await,
                Change::Revoked => self.on_revoked(consumer, partitions).await,
                Change::Lost => self.on_lost(consumer, partitions).await,
            }
        })
    }
}
