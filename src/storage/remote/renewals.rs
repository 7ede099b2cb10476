//! Infers the state of a [lease](super::lease)'s holder from its renewals. There is no I/O and no
//! clock.

use std::time::Duration;

use ringlog_protocol::types::Monotonic;

use super::location::Location;

/// The holder is alive after this many changes. Fewer may be delayed requests of a dead process.
const LIVE_CHANGE_COUNT: u32 = 3;

const LIFETIME_MAX: Duration = Duration::from_mins(10);

/// Renewals that are remembered, since a failed request may still arrive.
const KNOWN_COUNT_MAX: usize = 64;

/// Whether a process may take the lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Standing {
    Original,
    /// It may, but must hold back the cluster's deletions.
    Copy,
    /// Not until the lease has been unchanged for this long.
    Waiting(Duration),
}

pub(super) struct Renewals {
    pub(super) location: Location,
    /// The keys of the latest listing.
    pub(super) seen: Vec<String>,
    changed_at: Monotonic,
    change_count: u32,
    /// The `RANDOM` of the latest renewals, oldest first.
    pub(super) known: Vec<String>,
}

impl Renewals {
    pub(super) fn new<'a>(location: Location, known: impl Iterator<Item = &'a str>) -> Renewals {
        Renewals {
            location,
            seen: Vec::new(),
            changed_at: Monotonic::default(),
            change_count: 0,
            known: known.map(str::to_owned).collect(),
        }
    }

    pub(super) fn has_live_rival(&self) -> bool {
        self.change_count > LIVE_CHANGE_COUNT
    }

    /// Takes a listing of the lease.
    pub(super) fn observe(&mut self, mut keys: Vec<String>, now: Monotonic) -> Standing {
        assert!(!self.has_live_rival(), "a live rival keeps the lease");
        keys.retain(|key| lifetime_of(key).is_some());
        if keys != self.seen {
            (self.seen, self.changed_at) = (keys, now);
            self.change_count += 1;
        }
        let lifetime = self.seen.iter().filter_map(|key| lifetime_of(key)).max();
        let lifetime = lifetime.unwrap_or_default();
        let is_own = self.seen.iter().any(|key| self.shares_lock(key));
        if !is_own && now.since(self.changed_at) < lifetime {
            return Standing::Waiting(lifetime);
        }
        self.change_count = 0;
        if self.may_be_original() {
            Standing::Original
        } else {
            Standing::Copy
        }
    }

    pub(super) fn has_unknown(&self) -> bool {
        !self.seen.iter().all(|key| self.knows(key))
    }

    /// Accepts the renewals that were seen, and adds the next.
    pub(super) fn draw(&mut self, random: u64) {
        let seen = Vec::from_iter(self.seen.iter().map(|key| random_of(key).to_owned()));
        self.known.retain(|it| !seen.contains(it));
        let excess = self.known.len().saturating_sub(KNOWN_COUNT_MAX);
        self.known.drain(..excess);
        self.known.extend(seen);
        self.known.push(format!("{random:016x}"));
    }

    fn shares_lock(&self, key: &str) -> bool {
        location_of(key).is_some_and(|it| it.shares_lock(&self.location))
    }

    fn knows(&self, key: &str) -> bool {
        self.known.iter().any(|it| it == random_of(key))
    }

    /// Returns whether the lease that was found may have been renewed in this very directory.
    fn may_be_original(&self) -> bool {
        let is_same = |key: &str| location_of(key).is_some_and(|it| it.may_be_same(&self.location));
        let keys = &self.seen;
        // A reboot forgets no renewal, but a disk image lacks those since it was taken.
        keys.iter().any(|key| is_same(key) && self.shares_lock(key))
            || keys.iter().all(|key| is_same(key) && self.knows(key))
    }
}

fn location_of(key: &str) -> Option<Location> {
    let (_, name) = key.rsplit_once('/')?;
    Location::parse(name.rsplitn(3, '-').nth(2)?)
}

fn random_of(key: &str) -> &str {
    key.rsplit_once('-').map_or(key, |it| it.1)
}

fn lifetime_of(key: &str) -> Option<Duration> {
    let ms = key.rsplit('-').nth(1)?.parse().ok()?;
    Some(Duration::from_millis(ms).min(LIFETIME_MAX))
}

#[cfg(test)]
mod tests {
    use super::Standing::{Copy, Original, Waiting};
    use super::*;

    const WAIT: Standing = Waiting(Duration::from_secs(5));

    fn renewals() -> Renewals {
        Renewals::new(Location::parse("boot-1-7").unwrap(), ["aa"].into_iter())
    }

    fn at(seconds: u64) -> Monotonic {
        Monotonic::default() + Duration::from_secs(seconds)
    }

    #[test]
    fn a_lease_from_elsewhere_must_expire_and_may_prove_a_copy() {
        for (case, name, first, expired, has_unknown) in [
            ("restart", "boot-1-7-5000-aa", Original, Original, false),
            ("put back", "boot-1-7-5000-bb", Original, Original, true),
            ("reboot", "old-2-7-5000-aa", WAIT, Original, false),
            ("disk image", "old-1-7-5000-bb", WAIT, Copy, true),
            ("copied files", "boot-1-8-5000-aa", WAIT, Copy, false),
            ("not a lease", "notes", Original, Original, false),
        ] {
            let mut it = renewals();
            let found = [10, 14, 15].map(|time| it.observe(vec![format!("l/{name}")], at(time)));
            assert_eq!(found, [first, first, expired], "{case}");
            assert_eq!(it.has_unknown(), has_unknown, "{case}");
            it.draw(1);
            assert!(!it.has_unknown(), "{case}");
        }
    }

    #[test]
    fn only_repeated_renewals_from_elsewhere_prove_a_rival() {
        for (inode, expected) in [(7, Original), (8, WAIT)] {
            let mut it = renewals();
            for round in 0..4 {
                assert!(!it.has_live_rival());
                let keys = vec![format!("l/boot-1-{inode}-5000-{round}")];
                assert_eq!(it.observe(keys, at(round * 6)), expected);
            }
            assert_eq!(it.has_live_rival(), expected == WAIT);
        }
    }
}
