//! The positions of a log's consumers, so that the tail cache keeps what they have yet to read.

use std::any::Any;
use std::sync::Weak;
use std::time::Duration;

use ringlog_protocol::types::{Monotonic, Offset};

/// A log follows at most this many readers. Others grow the cache only by missing it.
const READERS_MAX: usize = 16;

/// A reader is forgotten when it has held up eviction for this long without a read.
const PAUSE_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(in crate::log) struct Readers(Vec<Position>);

struct Position {
    reader: Weak<dyn Any>,
    next_offset: Offset,
    holding_since: Option<Monotonic>,
}

impl Readers {
    pub(in crate::log) fn advance<T: Any>(&mut self, reader: &Weak<T>, next_offset: Offset) {
        let is_own = |it: &&mut Position| std::ptr::addr_eq(it.reader.as_ptr(), reader.as_ptr());
        if let Some(known) = self.0.iter_mut().find(is_own) {
            known.next_offset = next_offset;
            known.holding_since = None;
            return;
        }
        let new = Position {
            reader: reader.clone(),
            next_offset,
            holding_since: None,
        };
        // A new reader usually continues one that has gone.
        let gone = self.0.iter_mut().filter(|it| it.reader.strong_count() == 0);
        if let Some(nearest) = gone.min_by_key(|it| it.next_offset.abs_diff(next_offset)) {
            *nearest = new;
        } else if self.0.len() < READERS_MAX {
            self.0.push(new);
        }
    }

    pub(in crate::log) fn need(&mut self, offset: Offset, now: Monotonic) -> bool {
        self.0.retain_mut(|it| {
            if it.next_offset > offset {
                return true;
            }
            let holding_since = *it.holding_since.get_or_insert(now);
            now.since(holding_since) < PAUSE_MAX
        });
        self.0.iter().any(|it| it.next_offset <= offset)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_paused_reader_counts_beside_a_running_one_until_it_is_continued_or_forgotten() {
        let mut readers = Readers::default();
        let now = Monotonic(1);
        let [paused, running, successor] = [0, 1, 2].map(Arc::new);
        readers.advance(&Arc::downgrade(&paused), 10);
        readers.advance(&Arc::downgrade(&running), 10);
        readers.advance(&Arc::downgrade(&running), 50);
        drop(paused);
        assert_eq!([9, 10].map(|it| readers.need(it, now)), [false, true]);
        readers.advance(&Arc::downgrade(&successor), 20);
        assert_eq!([19, 20].map(|it| readers.need(it, now)), [false, true]);
        assert_eq!(
            [20, 50].map(|it| readers.need(it, now + PAUSE_MAX)),
            [false, true]
        );
    }
}
