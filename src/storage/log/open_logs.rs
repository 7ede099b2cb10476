//! The logs that one shard has open in a log directory.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::{Rc, Weak};

use ringlog_protocol::types::TopicPartition;

use crate::log::Log;
use crate::log::log::LogInner;

/// Has only weak references, so the caller that opens a log must hold it until it is stopped.
#[derive(Default)]
pub struct OpenLogs {
    /// By name and path: the copy of a moving log shares its name.
    logs: RefCell<BTreeMap<(TopicPartition, PathBuf), Weak<LogInner>>>,
}

impl OpenLogs {
    pub(super) fn insert(&self, log: &Rc<LogInner>) {
        let key = (log.partition.clone(), log.path.clone());
        let before = self.logs.borrow_mut().insert(key, Rc::downgrade(log));
        let is_open = before.is_some_and(|before| before.strong_count() > 0);
        assert!(!is_open, "{} is opened once", log.partition);
    }

    pub(super) fn remove(&self, log: &LogInner) {
        let key = (log.partition.clone(), log.path.clone());
        self.logs.borrow_mut().remove(&key);
    }

    pub(super) fn count(&self) -> usize {
        self.logs.borrow().len()
    }

    pub fn all(&self) -> Vec<Log> {
        self.visit().collect()
    }

    /// Returns the logs that are open now, without keeping those open that it has not reached.
    pub fn visit(&self) -> impl Iterator<Item = Log> + use<> {
        let logs = Vec::from_iter(self.logs.borrow().values().cloned());
        logs.into_iter()
            .filter_map(|it| it.upgrade().map(|inner| Log { inner }))
    }
}
