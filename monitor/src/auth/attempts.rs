//! The limit on password attempts.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

const WINDOW_MS: i64 = 5 * 60 * 1000;
const COUNTER_COUNT_MAX: usize = 30_000;

/// An attempt counts against each of these. The limit for a name alone is high, so that one
/// address cannot lock a user out.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    NameAtAddress(String, IpAddr),
    Address(IpAddr),
    Name(String),
}

struct Counter {
    count: u32,
    ends_ms: i64,
}

#[derive(Default)]
pub(super) struct Attempts {
    counters: BTreeMap<Scope, Counter>,
}

fn limits(name: &str, address: IpAddr) -> [(Scope, u32); 3] {
    // One IPv6 host usually has a whole /64.
    let address = match address.to_canonical() {
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
        v4 => v4,
    };
    let name: String = name.chars().take(64).collect();
    [
        (Scope::NameAtAddress(name.clone(), address), 5),
        (Scope::Address(address), 30),
        (Scope::Name(name), 100),
    ]
}

impl Attempts {
    /// Counts an attempt before the password is checked, so that parallel attempts count too. The
    /// error is the number of seconds to wait.
    pub(super) fn begin(&mut self, name: &str, address: IpAddr, now_ms: i64) -> Result<(), i64> {
        self.counters.retain(|_, counter| counter.ends_ms > now_ms);
        let limits = limits(name, address);
        let waits = limits.iter().filter_map(|(scope, limit)| {
            let counter = self.counters.get(scope)?;
            (counter.count >= *limit).then_some(counter.ends_ms - now_ms)
        });
        let is_full = self.counters.len() >= COUNTER_COUNT_MAX;
        if let Some(wait_ms) = waits.max().or(is_full.then_some(WINDOW_MS)) {
            return Err((wait_ms + 999) / 1000);
        }
        for (scope, _) in limits {
            let ends_ms = now_ms + WINDOW_MS;
            let counter = self.counters.entry(scope);
            counter.or_insert(Counter { count: 0, ends_ms }).count += 1;
        }
        Ok(())
    }

    /// Takes back an attempt that had the right password.
    pub(super) fn succeed(&mut self, name: &str, address: IpAddr) {
        let [(own, _), shared @ ..] = limits(name, address);
        self.counters.remove(&own);
        for (scope, _) in shared {
            if let Some(counter) = self.counters.get_mut(&scope) {
                counter.count = counter.count.saturating_sub(1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_apply_to_names_and_addresses_and_expire() {
        let mut attempts = Attempts::default();
        let host = |last: u8| IpAddr::from([192, 0, 2, last]);
        let mut allowed = |name: &dyn Fn(u8) -> String, address: &dyn Fn(u8) -> IpAddr| {
            let tries = (0..200).map(|n| attempts.begin(&name(n), address(n), 0));
            tries.filter(Result::is_ok).count()
        };
        assert_eq!(allowed(&|_| "a".into(), &|_| host(201)), 5);
        assert_eq!(allowed(&|n| n.to_string(), &|_| host(202)), 30);
        assert_eq!(allowed(&|_| "b".into(), &host), 100);
        let same_network = |n| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, u16::from(n)]);
        assert_eq!(allowed(&|_| "c".into(), &same_network), 5);
        assert_eq!(attempts.begin("a", host(203), 0), Ok(()));
        assert_eq!(attempts.begin("a", host(201), 1000), Err(299));
        assert_eq!(attempts.begin("a", host(201), WINDOW_MS), Ok(()));
    }

    #[test]
    fn successful_logins_do_not_count() {
        let (mut attempts, address) = (Attempts::default(), IpAddr::from([192, 0, 2, 1]));
        for _ in 0..200 {
            assert_eq!(attempts.begin("a", address, 0), Ok(()));
            attempts.succeed("a", address);
        }
    }
}
