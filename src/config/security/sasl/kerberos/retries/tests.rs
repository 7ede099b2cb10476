//! How often a failing client reaches the KDC.

use super::*;
use crate::security::sasl::kerberos::error::{KEYTAB_ENTRY_MISSING, PREAUTHENTICATION_FAILED};

fn failure() -> LoginError {
    LoginError::retriable(String::new())
}

#[test]
fn failures_back_off_for_each_host() {
    let (mut failures, mut count) = (Failures::default(), 0);
    let mut seconds_of_a = Vec::new();
    for now_ms in (0..30_000).step_by(100) {
        for host in ["a", "b"] {
            if failures.pending(host, now_ms, count).is_none() {
                count += 1;
                failures.record(Some(host), failure(), now_ms, count);
                seconds_of_a.extend((host == "a").then_some(now_ms / 1000));
            }
        }
    }
    assert_eq!(seconds_of_a, [0, 1, 3, 7, 15, 23]);
    assert!(failures.pending("c", 30_000, count).is_none());
    failures.clear("a");
    assert!(failures.pending("a", 30_000, count).is_none());
}

#[test]
fn a_caller_shares_the_failure_that_it_has_waited_for() {
    let mut failures = Failures::default();
    failures.record(None, failure(), 0, 1);
    assert!(failures.pending("a", 20_000, 0).is_some());
    assert!(failures.pending("a", 20_000, 1).is_none());
}

#[test]
fn a_rejected_key_is_not_sent_again_for_an_hour() {
    let error = |code| KerberosError {
        code,
        text: String::new(),
    };
    let mut rejected = RejectedKeys::new();
    rejected.record([1; 32], error(PREAUTHENTICATION_FAILED), 0);
    rejected.record([2; 32], error(KEYTAB_ENTRY_MISSING), 0);
    assert!(rejected.check(&[1; 32], 3_599_000).is_err());
    assert!(rejected.check(&[2; 32], 0).is_ok());
    assert!(rejected.check(&[1; 32], 3_600_000).is_ok());
}
