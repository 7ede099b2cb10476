//! The replay cache (RFC 4120, section 3.2.3), which is in memory as Java's is.
//!
//! **Invariant:** an authenticator is accepted only if it has been stored, and is forgotten only
//! after the library has begun to reject it for its age. A full cache therefore rejects logins.
//!
//! # Non-obvious
//! - Only the encrypted authenticator identifies a login. The rest of a token can be changed
//!   without a key.
//! - Java's client gets no fresh key from the broker, so its whole exchange could be replayed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use aws_lc_rs::digest::{SHA256, digest};

/// They take about 20 MiB.
const ENTRY_COUNT_MAX: usize = 500_000;

/// The last fifth of the cache is for clients with fewer entries than this, so that one client
/// cannot lock out the others.
const RESERVE_SHARE: usize = 1000;

/// Covers the time between the library's check and the cache's, and corrections of the clock.
const MARGIN_SECONDS: i64 = 60;

/// Entries are forgotten in generations of this length.
const GENERATION_SECONDS: i64 = 60;

/// One cache serves all shards and listeners, because they accept the same tickets.
static CACHE: Mutex<ReplayCache> = Mutex::new(ReplayCache::new(ENTRY_COUNT_MAX, RESERVE_SHARE));

/// Why a login is not admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NotStored {
    #[error("the ticket's authenticator has been used before, so the request is a replay")]
    Replay,
    #[error(
        "the replay cache has no space for this client; reuse connections, or lower clockskew in \
         krb5.conf"
    )]
    Full,
}

/// A login that the library has verified.
#[derive(Clone, Copy)]
pub(super) struct Verified<'a> {
    pub(super) client: &'a str,
    pub(super) authenticator: &'a [u8],
    /// The wall clock, read after the verification.
    pub(super) now_seconds: i64,
    /// `clockskew` of krb5.conf.
    pub(super) skew_seconds: i64,
}

/// Stores a login in the process's cache.
pub(super) fn store(login: Verified<'_>) -> Result<(), NotStored> {
    let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    cache.store(login)
}

/// Hashes of the client and of the authenticator. A collision would only reject a login.
type Entry = ([u8; 8], [u8; 12]);

struct ReplayCache {
    /// By the time of their logins, divided by [`GENERATION_SECONDS`].
    generations: BTreeMap<i64, BTreeSet<Entry>>,
    count_max: usize,
    reserve_share: usize,
}

fn hash<const SIZE: usize>(bytes: &[u8]) -> [u8; SIZE] {
    let hash = digest(&SHA256, bytes);
    *hash.as_ref().first_chunk().expect("SHA-256 is longer")
}

impl ReplayCache {
    const fn new(count_max: usize, reserve_share: usize) -> ReplayCache {
        ReplayCache {
            generations: BTreeMap::new(),
            count_max,
            reserve_share,
        }
    }

    fn store(&mut self, login: Verified<'_>) -> Result<(), NotStored> {
        // An authenticator can be dated one skew ahead, and is valid until one skew after its date.
        let kept_since = login.now_seconds - 2 * login.skew_seconds - MARGIN_SECONDS;
        let oldest = kept_since.div_euclid(GENERATION_SECONDS);
        self.generations.retain(|number, _| *number >= oldest);
        let entry = (hash(login.client.as_bytes()), hash(login.authenticator));
        if self.generations.values().any(|it| it.contains(&entry)) {
            return Err(NotStored::Replay);
        }
        if !self.has_space_for(entry.0) {
            return Err(NotStored::Full);
        }
        let number = login.now_seconds.div_euclid(GENERATION_SECONDS);
        self.generations.entry(number).or_default().insert(entry);
        Ok(())
    }

    fn count(&self) -> usize {
        self.generations.values().map(BTreeSet::len).sum()
    }

    fn has_space_for(&self, client: [u8; 8]) -> bool {
        let count = self.count();
        if count < self.count_max / 5 * 4 {
            return true;
        }
        let own = (client, [u8::MIN; 12])..=(client, [u8::MAX; 12]);
        let own = self
            .generations
            .values()
            .flat_map(|it| it.range(own.clone()));
        count < self.count_max && own.take(self.reserve_share).count() < self.reserve_share
    }
}

/// Returns the encrypted authenticator in a client's first token (RFC 4121, section 4.1, and
/// RFC 4120, section 5.5.1). It accepts only those fields in that order, so the library cannot
/// find another authenticator in the same token.
pub(in crate::security::sasl) fn authenticator_of(token: &[u8]) -> Option<&[u8]> {
    const SEQUENCE: u8 = 0x30;
    const FIELD: u8 = 0xa0;
    let (_mechanism, rest) = element(only(token, 0x60)?, 0x06)?;
    let request = only(rest.strip_prefix(&[1, 0])?, 0x6e)?;
    let mut fields = only(request, SEQUENCE)?;
    // The protocol version, the message type, the options and the ticket.
    for number in 0..4 {
        (_, fields) = element(fields, FIELD + number)?;
    }
    let encrypted = only(only(fields, FIELD + 4)?, SEQUENCE)?;
    let (_encryption_type, rest) = element(encrypted, FIELD)?;
    let after_key_version = element(rest, FIELD + 1).map_or(rest, |(_, rest)| rest);
    only(only(after_key_version, FIELD + 2)?, 0x04)
}

/// Splits off a DER element with this tag. Returns its contents and the bytes after it.
fn element(bytes: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (&first, rest) = bytes.strip_prefix(&[tag])?.split_first()?;
    match first {
        0..=0x7f => rest.split_at_checked(usize::from(first)),
        0x81..=0x84 => {
            let (digits, rest) = rest.split_at_checked(usize::from(first - 0x80))?;
            let size = (digits.iter()).fold(0, |size, digit| size << 8 | usize::from(*digit));
            rest.split_at_checked(size)
        }
        _ => None,
    }
}

/// Returns the contents of an element that takes all of `bytes`.
fn only(bytes: &[u8], tag: u8) -> Option<&[u8]> {
    let (contents, rest) = element(bytes, tag)?;
    rest.is_empty().then_some(contents)
}

#[cfg(test)]
pub(super) mod tests;
