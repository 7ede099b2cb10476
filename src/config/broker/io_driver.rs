//! `io.driver`, and the I/O defaults that depend on the kernel.

use std::fmt;

use crate::{BrokerConfig, FetchPath, Value};

/// How a shard waits for sockets and accesses files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IoDriver {
    IoUring,
    /// epoll for sockets, and threads for files.
    Epoll,
}

impl fmt::Display for IoDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            IoDriver::IoUring => "io_uring",
            IoDriver::Epoll => "epoll",
        })
    }
}

impl BrokerConfig {
    /// Returns the value of `io.driver`, or `None` for `auto`.
    #[doc(hidden)]
    pub fn io_driver(&self) -> Option<IoDriver> {
        match self.settings.text("io.driver") {
            "auto" => None,
            "io_uring" => Some(IoDriver::IoUring),
            "epoll" => Some(IoDriver::Epoll),
            other => panic!("the table allows io.driver={other}, which has no variant"),
        }
    }

    /// Changes the defaults that rely on the page cache. Explicit choices stay.
    #[doc(hidden)]
    pub fn avoid_page_cache(&mut self) {
        if self.fetch_path() == FetchPath::Auto {
            self.replace_value("fetch.path", Value::Text("direct".into()));
        }
        if !self.settings.is_set("shard.journal.cached.enable") {
            self.replace_value("shard.journal.cached.enable", Value::Boolean(false));
        }
    }

    fn replace_value(&mut self, key: &str, value: Value) {
        let mut setting = self
            .settings
            .get(key)
            .expect("the key is in the table")
            .clone();
        setting.value = Some(value);
        self.settings.put(setting);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_defaults_avoid_the_page_cache() {
        let chosen = ["fetch.path=splice", "shard.journal.cached.enable=true"].map(str::to_owned);
        for (count, path, is_cached) in
            [(0, FetchPath::Direct, false), (2, FetchPath::Splice, true)]
        {
            let mut config = BrokerConfig::load(None, &chosen[..count]).unwrap();
            config.avoid_page_cache();
            assert_eq!(config.fetch_path(), path);
            assert_eq!(
                config.settings.boolean("shard.journal.cached.enable"),
                is_cached
            );
        }
    }
}
