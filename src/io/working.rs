//! Attributes a future's disk operations and CPU time to a kind of background work.

use std::pin::Pin;
use std::task::{Context, Poll};

use pin_project_lite::pin_project;
use ringlog_protocol::metrics::{EventKind, ShardMetrics, Work};
use ringlog_protocol::types::Monotonic;

use super::Reactor;

pin_project! {
    /// A future that the flight recorder shows. Tasks that it spawns are not part of it.
    pub struct Working<F> {
        #[pin]
        future: F,
        reactor: Reactor,
        metrics: ShardMetrics,
        work: Work,
        began_at: Option<Monotonic>,
    }
}

impl Reactor {
    #[doc(hidden)]
    pub fn working<F: Future>(&self, metrics: &ShardMetrics, work: Work, future: F) -> Working<F> {
        Working {
            future,
            reactor: self.clone(),
            metrics: metrics.clone(),
            work,
            began_at: None,
        }
    }
}

impl<F: Future> Future for Working<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let (recorder, work, polled_at) = (this.metrics.events(), *this.work, this.reactor.now());
        let began_at = *this.began_at.get_or_insert(polled_at);
        let polled = recorder.during(work, || this.future.poll(context));
        let now = this.reactor.now();
        recorder.record_notable(EventKind::Running, work, polled_at..now);
        if polled.is_ready() {
            recorder.record_notable(EventKind::Task, work, began_at..now);
        }
        polled
    }
}
