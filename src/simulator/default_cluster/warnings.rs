//! Collects the warnings and errors that simulated brokers log.

use std::fmt::{Debug, Write};
use std::sync::mpsc::{Sender, channel};

use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

struct Collector(Sender<String>);

impl Subscriber for Collector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |_: &Field, value: &dyn Debug| write!(line, "{value:?} ").unwrap());
        self.0.send(line).unwrap();
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// Returns the warnings and errors that this thread logs during `run`.
pub(super) fn warnings_during(run: impl FnOnce()) -> Vec<String> {
    let (sender, lines) = channel();
    // With only one subscriber, another test's thread would disable the call sites that it reaches
    // first.
    let _second = Dispatch::new(Collector(sender.clone()));
    tracing::subscriber::with_default(Collector(sender), run);
    lines.try_iter().collect()
}
