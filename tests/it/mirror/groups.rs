//! How groups' offsets are read, and compared before a promotion.

use std::sync::mpsc;

use kafka_protocol::messages::{ApiKey, OffsetFetchRequest};

use super::control::{commit, committed, mirror_five};
use super::fixture::Pair;
use super::proxy::Proxy;
use crate::cluster_harness::wait_for;

#[test]
fn groups_share_a_request_if_the_source_supports_that() {
    let mut pair = Pair::start();
    let proxy = Proxy::before(&mut pair);
    mirror_five(&pair);
    let follow = |offsets: [(&str, i64); 2]| {
        for (group, offset) in offsets {
            commit(&pair.source, group, "t", offset);
        }
        let mut wire = pair.destination.connect();
        for (group, offset) in offsets {
            wait_for(group, || {
                committed(&mut wire, group).filter(|it| *it == offset)
            });
        }
    };
    let (sender, counts) = mpsc::channel();
    proxy.edit::<OffsetFetchRequest>(move |it| {
        sender.send(it.groups.len()).ok();
    });
    follow([("a", 1), ("b", 2)]);
    assert_eq!(counts.try_iter().max(), Some(2));

    pair.mirror("pause m").done();
    proxy.limit(ApiKey::OffsetFetch, 7);
    pair.mirror("resume m").done();
    follow([("a", 3), ("b", 4)]);
}
