//! The users, client IDs and addresses that recently created the most producers, transactional IDs,
//! groups and handshakes.
//!
//! Each attribute of a client is ranked on its own, because an application may use a new client ID
//! or address every time.
//!
//! **Invariant:** these names never appear in `/metrics` or `/status`.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringlog_protocol::metrics::CreatorActivity;
use ringlog_protocol::types::Monotonic;

/// Names in one ranking. A name with more than one in this many creations is never replaced.
const NAME_COUNT_MAX: usize = 64;

/// Names that a report lists from each ranking.
const LISTED_COUNT_MAX: usize = 5;

/// Names that agree in this many bytes count as one.
const NAME_SIZE_MAX: usize = 255;

/// All counts are halved at this interval.
const HALF_LIFE: Duration = Duration::from_secs(600);

/// A heavy creator has at least this count, and one of [`HEAVY_SHARE_DIVISOR`] parts of the total.
const HEAVY_COUNT_MIN: u64 = 16;
const HEAVY_SHARE_DIVISOR: u64 = 8;

/// The kind of resource that a client creates.
#[derive(Clone, Copy)]
pub(super) enum Creation {
    Producer,
    TransactionalId,
    Group,
    Handshake,
}

const CREATION_NAMES: [&str; 4] = ["producers", "transactional_ids", "groups", "handshakes"];

/// An attribute that identifies a client.
#[derive(Clone, Copy)]
pub(super) enum Attribute {
    User,
    ClientId,
    Address,
}

const ATTRIBUTE_NAMES: [&str; 3] = ["user", "client_id", "address"];

#[derive(Default)]
struct Entry {
    name: String,
    /// Creations since the name entered the ranking, and thus a lower bound.
    count: u64,
    /// The most creations that the name can have had before.
    error: u64,
}

/// The most frequent names, by the Space-Saving algorithm.
#[derive(Default)]
struct Ranking {
    entries: Vec<Entry>,
    total: u64,
    /// The half-lives that have been applied.
    age: u64,
}

fn truncated(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_SIZE_MAX)]
}

impl Ranking {
    fn decay(&mut self, now: Monotonic) {
        let age = now.since(Monotonic::default()).as_secs() / HALF_LIFE.as_secs();
        if age > self.age {
            let shift = (age - self.age).min(63);
            (self.age, self.total) = (age, self.total >> shift);
            self.entries.retain_mut(|it| {
                (it.count, it.error) = (it.count >> shift, it.error >> shift);
                it.count > 0
            });
        }
    }

    fn add(&mut self, name: &str) {
        let name = truncated(name);
        self.total += 1;
        if let Some(entry) = self.entries.iter_mut().find(|it| it.name == name) {
            entry.count += 1;
            return;
        }
        if self.entries.len() < NAME_COUNT_MAX {
            self.entries.push(Entry::default());
        }
        let least = self.entries.iter_mut().min_by_key(|it| it.count + it.error);
        let least = least.expect("the ranking has an entry");
        (least.count, least.error) = (1, least.count + least.error);
        name.clone_into(&mut least.name);
    }

    /// Returns whether `name` is frequent, or rare while rare names make up most of the total.
    fn is_heavy(&self, name: &str) -> bool {
        let count_min = HEAVY_COUNT_MIN.max(self.total / HEAVY_SHARE_DIVISOR);
        let frequent = || self.entries.iter().filter(move |it| it.count >= count_min);
        let rare_count = self.total - frequent().map(|it| it.count).sum::<u64>();
        frequent().any(|it| it.name == truncated(name))
            || rare_count > (2 * HEAVY_COUNT_MIN).max(self.total / 2)
    }

    fn highest(&self) -> Vec<&Entry> {
        let mut entries = Vec::from_iter(&self.entries);
        entries.sort_by_key(|it| Reverse(it.count));
        entries.truncate(LISTED_COUNT_MAX);
        entries
    }
}

/// The rankings of a broker, shared by all shards.
#[derive(Clone, Default)]
pub(super) struct Creators(Arc<[[Mutex<Ranking>; ATTRIBUTE_NAMES.len()]; CREATION_NAMES.len()]>);

fn current(ranking: &Mutex<Ranking>, now: Monotonic) -> MutexGuard<'_, Ranking> {
    let mut ranking = ranking.lock().unwrap_or_else(PoisonError::into_inner);
    ranking.decay(now);
    ranking
}

impl Creators {
    /// Counts one creation for one attribute of a client.
    pub(super) fn add(&self, now: Monotonic, creation: Creation, by: Attribute, name: &str) {
        current(&self.0[creation as usize][by as usize], now).add(name);
    }

    pub(super) fn add_client(&self, now: Monotonic, creation: Creation, client: &Creator) {
        self.add(now, creation, Attribute::User, &client.principal);
        self.add(now, creation, Attribute::ClientId, &client.client_id);
        self.add(now, creation, Attribute::Address, &client.ip.to_string());
    }

    pub(super) fn is_heavy(&self, now: Monotonic, creation: Creation, client: &Creator) -> bool {
        let [users, client_ids, addresses] = &self.0[creation as usize];
        current(users, now).is_heavy(&client.principal)
            && current(client_ids, now).is_heavy(&client.client_id)
            && current(addresses, now).is_heavy(&client.ip.to_string())
    }

    /// Lists the most frequent names of each ranking.
    pub(super) fn report(&self, now: Monotonic) -> Vec<CreatorActivity> {
        let mut rows = Vec::new();
        for (kind, rankings) in CREATION_NAMES.into_iter().zip(self.0.iter()) {
            for (by, ranking) in ATTRIBUTE_NAMES.into_iter().zip(rankings) {
                let ranking = current(ranking, now);
                rows.extend(ranking.highest().into_iter().map(|it| CreatorActivity {
                    kind: kind.to_owned(),
                    by: by.to_owned(),
                    name: it.name.clone(),
                    count: it.count,
                    total: ranking.total,
                }));
            }
        }
        rows
    }
}

pub(super) struct Creator {
    principal: String,
    client_id: String,
    ip: IpAddr,
}

impl Creator {
    pub(super) fn new(principal: &str, client_id: &str, ip: IpAddr) -> Creator {
        Creator {
            principal: truncated(principal).to_owned(),
            client_id: truncated(client_id).to_owned(),
            ip,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Monotonic = Monotonic(0);

    fn client(client_id: &str, host: u8) -> Creator {
        Creator {
            principal: "User:shared".to_owned(),
            client_id: client_id.to_owned(),
            ip: [10, 0, 0, host].into(),
        }
    }

    #[test]
    fn a_late_frequent_name_is_found_among_unique_ones_in_bounded_memory() {
        let mut ranking = Ranking::default();
        for index in 0..4000 {
            ranking.add(&format!("{index}{}", "é".repeat(200)));
            if index >= 2000 && index % 10 == 0 {
                ranking.add("frequent");
            }
        }
        let highest = ranking.highest();
        assert_eq!(highest[0].name, "frequent");
        assert!((190..=200).contains(&highest[0].count));
        assert_eq!(
            (highest[1].count, ranking.entries.len()),
            (1, NAME_COUNT_MAX)
        );
        assert!(
            ranking
                .entries
                .iter()
                .all(|it| it.name.len() <= NAME_SIZE_MAX)
        );
    }

    #[test]
    fn a_heavy_creator_differs_from_its_neighbor_and_is_forgotten() {
        let (creators, kind) = (Creators::default(), Creation::Producer);
        let (leaking, neighbor) = (client("leaking", 1), client("neighbor", 1));
        (0..5).for_each(|_| creators.add_client(START, kind, &neighbor));
        assert!(!creators.is_heavy(START, kind, &neighbor));
        (0..40).for_each(|_| creators.add_client(START, kind, &leaking));
        assert!(creators.is_heavy(START, kind, &leaking));
        assert!(!creators.is_heavy(START, kind, &neighbor));
        assert!(!creators.is_heavy(START, Creation::Group, &leaking));
        assert!(creators.is_heavy(START + HALF_LIFE, kind, &leaking));
        assert!(!creators.is_heavy(START + HALF_LIFE * 2, kind, &leaking));
        assert!(creators.report(START + HALF_LIFE * 100).is_empty());
    }

    #[test]
    fn a_new_client_id_for_each_producer_does_not_hide_a_heavy_creator() {
        let (creators, kind) = (Creators::default(), Creation::Producer);
        for index in 0..200 {
            creators.add_client(START, kind, &client(&format!("producer-{index}"), 1));
        }
        assert!(creators.is_heavy(START, kind, &client("producer-200", 1)));
        assert!(!creators.is_heavy(START, kind, &client("producer-1", 2)));
    }
}
