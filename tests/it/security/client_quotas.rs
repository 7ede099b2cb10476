//! DescribeClientQuotas and AlterClientQuotas. `quotas` tests enforcement, and `acls` a cluster.

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, ApiVersionsRequest, DescribeClientQuotasRequest,
};

use crate::broker::TestBroker;
use crate::topics::text;
use crate::wire::Wire;

pub(crate) const PRODUCE: &str = "producer_byte_rate";
const FETCH: &str = "consumer_byte_rate";
const TIME: &str = "request_percentage";
const CONNECT: &str = "connection_creation_rate";

const UNSUPPORTED_VERSION: i16 = 35;
const INVALID_REQUEST: i16 = 42;

/// Entity types and names; `None` is the default.
type Entity<'a> = &'a [(&'a str, Option<&'a str>)];

/// Keys and values; `None` removes the quota.
type Changes<'a> = &'a [(&'a str, Option<f64>)];

/// Entity types, match types and names.
type Filter<'a> = &'a [(&'a str, i8, Option<&'a str>)];

const ALICE: Entity<'_> = &[("user", Some("alice"))];

fn entry(entity: Entity<'_>, changes: Changes<'_>) -> EntryData {
    let parts = entity.iter().map(|(entity_type, name)| {
        EntityData::default()
            .with_entity_type(text(entity_type))
            .with_entity_name(name.map(text))
    });
    let operations = changes.iter().map(|(key, value)| {
        OpData::default()
            .with_key(text(key))
            .with_value(value.unwrap_or(0.0))
            .with_remove(value.is_none())
    });
    EntryData::default()
        .with_entity(parts.collect())
        .with_ops(operations.collect())
}

/// Returns the error code and message.
pub(crate) fn alter(wire: &mut Wire, entity: Entity<'_>, changes: Changes<'_>) -> (i16, String) {
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry(entity, changes)]);
    let result = wire.call(1, &request).entries.remove(0);
    assert_eq!(result.entity.len(), entity.len());
    (
        result.error_code,
        result.error_message.unwrap_or_default().to_string(),
    )
}

/// Returns a line for each entity, with `*` for a default name, or the error code.
fn describe(
    wire: &mut Wire,
    version: i16,
    filter: Filter<'_>,
    strict: bool,
) -> Result<Vec<String>, i16> {
    let components = filter.iter().map(|&(entity_type, match_type, name)| {
        ComponentData::default()
            .with_entity_type(text(entity_type))
            .with_match_type(match_type)
            .with_match(name.map(text))
    });
    let request = DescribeClientQuotasRequest::default()
        .with_components(components.collect())
        .with_strict(strict);
    let response = wire.call(version, &request);
    let entries = response.entries.ok_or(response.error_code)?;
    let lines = entries.iter().map(|entry| {
        let parts = entry.entity.iter().map(|it| {
            format!(
                "{}={}",
                it.entity_type,
                it.entity_name.as_deref().unwrap_or("*")
            )
        });
        let values = entry
            .values
            .iter()
            .map(|it| format!("{}={}", it.key, it.value));
        parts.chain(values).collect::<Vec<_>>().join(" ")
    });
    Ok(lines.collect())
}

pub(crate) fn list(wire: &mut Wire) -> Vec<String> {
    describe(wire, 1, &[], false).unwrap()
}

#[test]
fn quotas_are_set_removed_and_kept_over_a_restart() {
    let mut broker = TestBroker::start(&[]);
    let wire = &mut broker.connect();
    let all = [
        (PRODUCE, Some(1.0)),
        (FETCH, Some(2.0)),
        (TIME, Some(150.5)),
    ];
    assert_eq!(alter(wire, ALICE, &all).0, 0);
    let changes = [(PRODUCE, Some(3.0)), (FETCH, None), ("unknown", None)];
    assert_eq!(alter(wire, ALICE, &changes).0, 0);
    let trial = AlterClientQuotasRequest::default()
        .with_entries(vec![entry(ALICE, &[(TIME, None)])])
        .with_validate_only(true);
    assert_eq!(wire.call(0, &trial).entries[0].error_code, 0);
    broker.restart(&[]);
    let wire = &mut broker.connect();
    assert_eq!(
        list(wire),
        ["user=alice producer_byte_rate=3 request_percentage=150.5"]
    );
    assert_eq!(alter(wire, ALICE, &[(PRODUCE, None), (TIME, None)]).0, 0);
    assert!(list(wire).is_empty());
}

#[test]
fn filters_select_entities() {
    let broker = TestBroker::start(&[]);
    let wire = &mut broker.connect();
    // In the order of the listing.
    let entities: [Entity<'_>; 4] = [
        &[("client-id", Some("app"))],
        &[("user", None)],
        ALICE,
        &[("client-id", None), ("user", Some("alice"))],
    ];
    for entity in entities {
        assert_eq!(alter(wire, entity, &[(FETCH, Some(1e9))]).0, 0);
    }
    let all = list(wire);
    assert_eq!(
        all[3],
        "user=alice client-id=* consumer_byte_rate=1000000000"
    );
    let cases: [(Filter<'_>, bool, &[usize]); 8] = [
        (&[], true, &[]),
        (&[("user", 0, Some("alice"))], false, &[2, 3]),
        (&[("user", 0, Some("alice"))], true, &[2]),
        (&[("user", 1, None)], false, &[1]),
        (&[("user", 2, None)], true, &[1, 2]),
        (&[("client-id", 2, None)], false, &[0, 3]),
        (&[("user", 2, None), ("client-id", 1, None)], true, &[3]),
        (&[("ip", 2, None)], false, &[]),
    ];
    for (filter, strict, expected) in cases {
        let expected = expected.iter().map(|&at| all[at].clone()).collect();
        assert_eq!(
            describe(wire, 0, filter, strict),
            Ok(expected),
            "{filter:?}"
        );
    }
    let invalid: [(Filter<'_>, i16); 7] = [
        (&[("group", 2, None)], UNSUPPORTED_VERSION),
        (&[("", 2, None)], INVALID_REQUEST),
        (&[("user", 2, None), ("user", 1, None)], INVALID_REQUEST),
        (&[("user", 2, None), ("ip", 2, None)], INVALID_REQUEST),
        (&[("user", 0, None)], INVALID_REQUEST),
        (&[("user", 1, Some("alice"))], INVALID_REQUEST),
        (&[("user", 3, None)], INVALID_REQUEST),
    ];
    for (filter, code) in invalid {
        assert_eq!(describe(wire, 1, filter, false), Err(code), "{filter:?}");
    }
}

#[test]
fn an_invalid_entry_changes_nothing() {
    let broker = TestBroker::start(&[]);
    let wire = &mut broker.connect();
    let long = "x".repeat(1025);
    let cases: [(Entity<'_>, (&str, f64), &str); 16] = [
        (&[], (PRODUCE, 1.0), "empty client quota entity"),
        (&[("group", None)], (PRODUCE, 1.0), "Unhandled"),
        (&[("ip", None)], (PRODUCE, 1.0), "Invalid configuration key"),
        (
            &[("ip", Some("10.0.0.0/8"))],
            (CONNECT, 1.0),
            "not an IP address",
        ),
        (&[("ip", None), ("user", None)], (CONNECT, 1.0), "combined"),
        (ALICE, (CONNECT, 1.0), "Invalid configuration key"),
        (&[("user", Some(""))], (PRODUCE, 1.0), "Empty user"),
        (&[("user", Some(&long))], (PRODUCE, 1.0), "1024 bytes"),
        (ALICE, ("controller_mutation_rate", 1.0), "not supported"),
        (ALICE, ("rate", 1.0), "Invalid configuration key rate"),
        (ALICE, (FETCH, 1.0), "Duplicate quota key"),
        (ALICE, (PRODUCE, 0.0), "greater than 0"),
        (ALICE, (PRODUCE, 1.5), "fractional"),
        (ALICE, (PRODUCE, 1e19), "too large"),
        (ALICE, (PRODUCE, f64::NAN), "finite"),
        (ALICE, (TIME, f64::INFINITY), "finite"),
    ];
    for (entity, (key, value), cause) in cases {
        let (code, message) = alter(wire, entity, &[(FETCH, Some(1.0)), (key, Some(value))]);
        assert!(
            code == INVALID_REQUEST && message.contains(cause),
            "{cause}: {message}"
        );
    }
    let entities = [ALICE, &[("user", Some("bob"))], ALICE];
    let entries = entities.map(|entity| entry(entity, &[(FETCH, Some(1.0))]));
    let request = AlterClientQuotasRequest::default().with_entries(entries.to_vec());
    let results = wire.call(1, &request).entries;
    let codes: Vec<i16> = results.iter().map(|it| it.error_code).collect();
    assert_eq!(codes, [INVALID_REQUEST, 0]);
    assert_eq!(list(wire), ["user=bob consumer_byte_rate=1"]);
}

/// Opens up to 200 connections from 127.0.0.`host`, and returns whether the broker closed one.
fn is_throttled(broker: &TestBroker, host: u8) -> bool {
    (0..200).any(|_| {
        let mut wire = Wire::connect_from([127, 0, 0, host].into(), broker.address());
        let sent = wire.send(0, &ApiVersionsRequest::default());
        wire.try_receive(sent).is_none()
    })
}

#[test]
fn an_address_above_its_connection_rate_is_rejected_and_others_are_not() {
    let mut broker = TestBroker::start(&[]);
    let wire = &mut broker.connect();
    let (any, own) = (&[("ip", None)], &[("ip", Some("::ffff:127.0.0.3"))]);
    assert_eq!(alter(wire, any, &[(CONNECT, Some(1.0))]).0, 0);
    assert_eq!(alter(wire, own, &[(CONNECT, Some(1e6))]).0, 0);
    broker.restart(&[]);
    assert!(is_throttled(&broker, 2));
    assert!(!is_throttled(&broker, 3));
    let wire = &mut broker.connect();
    let found = describe(wire, 1, &[("ip", 0, Some("[::FFFF:7f00:3]"))], true);
    assert_eq!(
        found.unwrap(),
        ["ip=127.0.0.3 connection_creation_rate=1000000"]
    );
    assert_eq!(alter(wire, any, &[(CONNECT, None)]).0, 0);
    assert!(!is_throttled(&broker, 2));
}
