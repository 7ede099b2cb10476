//! `fetch.path`: how records that are not in the tail cache reach a client.

use crate::BrokerConfig;

/// A value of `fetch.path`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum FetchPath {
    /// `Sendfile`, but `Direct` for a backlog that is larger than the page cache.
    Auto,
    /// Through the page cache, with sendfile(2).
    Sendfile,
    /// Through the page cache and a pipe, with splice(2).
    Splice,
    /// Direct I/O into the broker's memory.
    Direct,
}

impl BrokerConfig {
    /// Returns the value of `fetch.path`.
    pub fn fetch_path(&self) -> FetchPath {
        match self.settings.text("fetch.path") {
            "auto" => FetchPath::Auto,
            "sendfile" => FetchPath::Sendfile,
            "splice" => FetchPath::Splice,
            "direct" => FetchPath::Direct,
            other => panic!("the table allows fetch.path={other}, which has no variant"),
        }
    }
}
