//! The cache's limits, and the parts of a token that identify a login.

use super::*;

const SKEW_SECONDS: i64 = 300;

fn login<'a>(client: &'a str, authenticator: &'a [u8], now_seconds: i64) -> Verified<'a> {
    Verified {
        client,
        authenticator,
        now_seconds,
        skew_seconds: SKEW_SECONDS,
    }
}

#[test]
fn no_authenticator_is_admitted_twice_while_it_is_valid() {
    for seed in 0..20 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut cache = ReplayCache::new(50, 3);
        let (mut now, mut full_count, mut replay_count) = (1_000_000, 0, 0);
        let mut admitted = Vec::new();
        for number in 0..500_u32 {
            now += random.i64(-2..20);
            let client = ["a", "a", "a", "b", "c", "d"][random.usize(..6)];
            match cache.store(login(client, &number.to_be_bytes(), now)) {
                Ok(()) => admitted.push((client, number, now + SKEW_SECONDS)),
                Err(NotStored::Full) => full_count += 1,
                Err(NotStored::Replay) => panic!("seed {seed}: a new login is called a replay"),
            }
            admitted.retain(|(.., dated)| now <= dated + SKEW_SECONDS);
            for (client, number, _) in admitted.first().into_iter().chain(admitted.last()) {
                let again = cache.store(login(client, &number.to_be_bytes(), now));
                assert_eq!(again, Err(NotStored::Replay), "seed {seed}");
                replay_count += 1;
            }
            assert!(cache.count() <= 50);
        }
        assert!(full_count > 0 && replay_count > 0);
    }
}

#[test]
fn a_full_cache_rejects_logins_until_entries_expire() {
    let mut cache = ReplayCache::new(10, 1);
    let mut store = |client, number, now| cache.store(login(client, &[number], now));
    for number in 0..8 {
        assert_eq!(store("busy", number, 0), Ok(()));
    }
    assert_eq!(store("busy", 8, 0), Err(NotStored::Full));
    assert_eq!(store("a", 9, 0), Ok(()));
    assert_eq!(store("b", 10, 0), Ok(()));
    assert_eq!(store("c", 11, 600), Err(NotStored::Full));
    assert_eq!(store("busy", 0, 600), Err(NotStored::Replay));
    assert_eq!(store("c", 11, 720), Ok(()));
    assert_eq!(cache.count(), 1);
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the threads stand for shards")]
fn one_of_several_threads_admits_an_authenticator() {
    // Other tests store logins at the real time.
    let now = crate::security::files::now_seconds();
    let admit_all = || {
        let is_admitted = |number: &u8| store(login("threads", &[*number], now)).is_ok();
        (0..200).filter(is_admitted).count()
    };
    let count: usize = std::thread::scope(|scope| {
        let threads = [(); 4].map(|()| scope.spawn(admit_all));
        threads.into_iter().map(|it| it.join().unwrap()).sum()
    });
    assert_eq!(count, 200);
}

/// Builds a token whose lengths have `digit_count` bytes, with `extra` after the authenticator.
pub(in crate::security::sasl::kerberos) fn token(
    digit_count: usize,
    options: u8,
    extra: &[u8],
) -> Vec<u8> {
    let der = |tag: u8, parts: &[&[u8]]| {
        let contents = parts.concat();
        let digits = &contents.len().to_be_bytes()[size_of::<usize>() - digit_count..];
        [&[tag, 0x80 + digit_count as u8], digits, &contents].concat()
    };
    let cipher = der(0xa2, &[&der(0x04, &[b"secret"])]);
    let authenticator = der(0xa4, &[&der(0x30, &[&der(0xa0, &[]), &cipher])]);
    let head = [0xa0, 0xa1, 0xa2, 0xa3].map(|tag| der(tag, &[&[options]]));
    let request = der(0x30, &[&head.concat(), &authenticator, extra]);
    der(0x60, &[&[6, 1, 42, 1, 0], &der(0x6e, &[&request])])
}

#[test]
fn only_the_authenticator_identifies_a_login() {
    for (digit_count, options) in [(1, 0), (1, 0x20), (4, 0)] {
        let token = token(digit_count, options, &[]);
        assert_eq!(authenticator_of(&token), Some(&b"secret"[..]));
        assert!((0..token.len()).all(|size| authenticator_of(&token[..size]).is_none()));
        assert_eq!(authenticator_of(&[&token[..], &[0]].concat()), None);
    }
    assert_eq!(authenticator_of(&token(1, 0, &[0xa4, 0])), None);
    assert_eq!(authenticator_of(&token(5, 0, &[])), None);
}
