//! The usage of each quota, shared by all shards.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringlog_config::BrokerConfig;
use ringlog_protocol::types::Monotonic;
use ringlog_state::metadata::{QuotaKind, ResolvedQuota};

/// Beyond this many buckets, a user's further client IDs share one.
const BUCKET_COUNT_MAX: usize = 100_000;

/// Client IDs that agree in this many bytes share a bucket.
const CLIENT_ID_SIZE_MAX: usize = 255;

/// How often buckets without connections or debt are dropped.
const PRUNE_INTERVAL: Duration = Duration::from_secs(10);

/// The largest debt of a bucket.
const DEBT_MAX: Duration = Duration::from_secs(24 * 3600);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The usage of the clients that share one limit.
pub(in crate::server) struct Bucket {
    /// Bytes, seconds or connections per second.
    rate: f64,
    /// How far clients may be ahead of the rate.
    burst: Duration,
    /// When the rate will have covered all usage so far.
    paid_at: Mutex<Monotonic>,
}

impl Bucket {
    /// Adds usage, and returns how long the client must pause.
    pub(in crate::server) fn charge(&self, now: Monotonic, amount: f64) -> Duration {
        let cost = Duration::try_from_secs_f64(amount / self.rate).unwrap_or(DEBT_MAX);
        let mut paid_at = lock(&self.paid_at);
        let owed = paid_at.since(now).saturating_add(cost).min(DEBT_MAX);
        *paid_at = now + owed;
        owed.saturating_sub(self.burst)
    }

    /// Returns how long a client would have to pause now.
    pub(in crate::server) fn excess(&self, now: Monotonic) -> Duration {
        lock(&self.paid_at).since(now).saturating_sub(self.burst)
    }

    pub(in crate::server) fn amount_in(&self, time: Duration) -> f64 {
        self.rate * time.as_secs_f64()
    }
}

/// The kind, the user, the client ID and the limit's bits. A changed limit starts afresh.
type Key = (u8, Option<String>, Option<String>, u64);

#[derive(Default)]
struct Table {
    buckets: BTreeMap<Key, Arc<Bucket>>,
    pruned_at: Monotonic,
}

pub(in crate::server) struct QuotaBuckets {
    /// `quota.window.size.seconds`
    pub(in crate::server) window: Duration,
    burst: Duration,
    table: Mutex<Table>,
}

impl QuotaBuckets {
    pub(in crate::server) fn new(config: &BrokerConfig) -> QuotaBuckets {
        let number = |name| u32::try_from(config.settings.number(name)).unwrap_or(1);
        let window = Duration::from_secs(number("quota.window.size.seconds").into());
        // Kafka divides usage by at least this time, which allows a burst of that length.
        let burst = window.saturating_mul(number("quota.window.num").saturating_sub(1));
        QuotaBuckets {
            window,
            burst: burst.min(DEBT_MAX / 2),
            table: Mutex::default(),
        }
    }

    /// Counts a new connection of an address that may open `rate` per second. A connection above
    /// the rate is not counted, and the error says how long to hold it before closing it.
    pub(in crate::server) fn admit_connection(
        &self,
        now: Monotonic,
        ip: IpAddr,
        rate: f64,
    ) -> Result<(), Duration> {
        // The address takes the place of the client ID, so the table's limit covers it.
        let quota = ResolvedQuota {
            limit: rate,
            per_user: false,
            per_client_id: true,
        };
        let bucket = self.get(now, QuotaKind::Connections, &quota, ("", &ip.to_string()));
        let excess = bucket.excess(now);
        if !excess.is_zero() {
            return Err(excess.min(self.window));
        }
        bucket.charge(now, 1.0);
        Ok(())
    }

    pub(in crate::server) fn get(
        &self,
        now: Monotonic,
        kind: QuotaKind,
        quota: &ResolvedQuota,
        (user, client_id): (&str, &str),
    ) -> Arc<Bucket> {
        let client_id = &client_id[..client_id.floor_char_boundary(CLIENT_ID_SIZE_MAX)];
        let mut key = (
            kind as u8,
            quota.per_user.then(|| user.to_owned()),
            quota.per_client_id.then(|| client_id.to_owned()),
            quota.limit.to_bits(),
        );
        let mut table = lock(&self.table);
        if now.since(table.pruned_at) >= PRUNE_INTERVAL {
            table.pruned_at = now;
            let is_needed =
                |it: &Arc<Bucket>| Arc::strong_count(it) > 1 || *lock(&it.paid_at) > now;
            table.buckets.retain(|_, bucket| is_needed(bucket));
        }
        if table.buckets.len() >= BUCKET_COUNT_MAX && !table.buckets.contains_key(&key) {
            key.2 = None;
        }
        let bucket = table.buckets.entry(key).or_insert_with(|| {
            Arc::new(Bucket {
                rate: match kind {
                    QuotaKind::RequestTime => quota.limit / 100.0,
                    QuotaKind::Produce | QuotaKind::Fetch | QuotaKind::Connections => quota.limit,
                },
                burst: self.burst,
                paid_at: Mutex::default(),
            })
        });
        Arc::clone(bucket)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Monotonic {
        Monotonic::default() + Duration::from_secs(seconds)
    }

    fn bucket(all: &QuotaBuckets, now: Monotonic, per_client_id: bool, id: &str) -> Arc<Bucket> {
        let quota = ResolvedQuota {
            limit: 1000.0,
            per_user: true,
            per_client_id,
        };
        all.get(now, QuotaKind::Produce, &quota, ("alice", id))
    }

    #[test]
    fn clients_that_pause_as_told_get_the_rate_after_one_burst() {
        for seed in 0..20 {
            let mut random = fastrand::Rng::with_seed(seed);
            let all = QuotaBuckets::new(&BrokerConfig::default());
            let mut ready_at = vec![at(0); random.usize(1..8)];
            let mut total = 0.0;
            while let Some(now) = ready_at.iter_mut().min().filter(|it| **it < at(600)) {
                let size = f64::from(random.u32(1..500));
                let id = random.u8(..).to_string();
                *now = *now + bucket(&all, *now, false, &id).charge(*now, size);
                total += size;
            }
            assert!((610e3..614e3).contains(&total), "seed {seed}: {total}");
        }
    }

    #[test]
    fn each_address_gets_its_connection_rate_however_often_it_tries() {
        for seed in 0..10 {
            let mut random = fastrand::Rng::with_seed(seed);
            let all = QuotaBuckets::new(&BrokerConfig::default());
            let (mut now, mut admitted) = (at(0), [0; 2]);
            while now < at(60) {
                let host = random.u8(0..2);
                let outcome = all.admit_connection(now, [10, 0, 0, host].into(), 4.0);
                admitted[usize::from(host)] += u32::from(outcome.is_ok());
                now = now + Duration::from_millis(random.u64(0..40));
            }
            let is_expected = admitted.iter().all(|count| (277..=281).contains(count));
            assert!(is_expected, "seed {seed}: {admitted:?}");
        }
    }

    #[test]
    fn debt_outlives_connections_and_paid_buckets_are_dropped() {
        let all = QuotaBuckets::new(&BrokerConfig::default());
        let pause = bucket(&all, at(0), true, "a").charge(at(0), 60e3);
        assert_eq!(pause, Duration::from_secs(50));
        assert!(bucket(&all, at(20), true, "b").excess(at(20)).is_zero());
        let excess = bucket(&all, at(20), true, "a").excess(at(20));
        assert_eq!(excess, Duration::from_secs(30));
        bucket(&all, at(61), true, "c");
        assert_eq!(lock(&all.table).buckets.len(), 1);
    }
}
