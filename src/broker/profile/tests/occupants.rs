//! Tests which client is named as having kept a shard busy.

use std::sync::Arc;

use ringlog_protocol::Api;
use ringlog_protocol::types::ShardId;

use super::{SHARD, ms, reporter};
use crate::profile::blame::Part;
use crate::profile::cause::Cause;
use crate::profile::delays::{DelayKind, KeptDelay};
use crate::profile::occupants::{Run, Vote};

fn metadata(client_id: &Arc<str>) -> Run<'_> {
    let api_key = Api::Metadata.code();
    Run::Request { client_id, api_key }
}

#[test]
fn only_an_occupant_of_most_of_a_busy_second_is_a_flood() {
    let ids: [Arc<str>; 3] = ["a", "b", "c"].map(Arc::from);
    for (turns, us, expected) in [("aab", 900, 2), ("abc", 900, 0), ("aaa", 100, 0)] {
        let vote = Vote::default();
        let clients = turns.bytes().map(|it| &ids[usize::from(it - b'a')]).cycle();
        let floods = (0..2000)
            .zip(clients)
            .filter(|(at_ms, client_id)| vote.add(metadata(client_id), us, ms(*at_ms)).is_some());
        let floods = Vec::from_iter(floods);
        assert!(floods.iter().all(|it| **it.1 == *"a"), "{floods:?}");
        let mut seconds = Vec::from_iter(floods.iter().map(|it| it.0 / 1000));
        seconds.dedup();
        assert_eq!(seconds.len(), expected, "{turns} {us}");
    }
}

#[test]
fn a_busy_shard_names_its_own_long_run_or_flood() {
    let id = Arc::from("lister");
    let named = "shard held up by Metadata requests of client 'lister'";
    for (kind, run, at_ms, us, expected) in [
        (DelayKind::Run(SHARD), metadata(&id), 5080, 70_000, named),
        (
            DelayKind::Run(SHARD),
            metadata(&id),
            5080,
            2000,
            "busy core",
        ),
        (
            DelayKind::Run(SHARD),
            metadata(&id),
            9000,
            70_000,
            "busy core",
        ),
        (
            DelayKind::Run(ShardId(1)),
            metadata(&id),
            5080,
            70_000,
            "busy core",
        ),
        (
            DelayKind::Flood(SHARD),
            Run::TlsHandshake,
            5500,
            200_000,
            "shard held up by TLS handshakes",
        ),
    ] {
        let mut reporter = reporter(Vec::new());
        let part = Part::new(Cause::BusyCore, SHARD, ms(at_ms)..ms(at_ms));
        reporter.delays.push(KeptDelay {
            kind,
            finished_at: 0,
            part: Part { us, ..part },
            client_id: None,
            occupant: Some(run.occupant()),
        });
        let wait = reporter.refined(&Part::new(Cause::BusyCore, SHARD, ms(5000)..ms(5080)));
        assert_eq!(
            reporter.origin(&wait, "victim").title(),
            expected,
            "{kind:?}"
        );
    }
}
