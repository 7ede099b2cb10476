//! `ringlog transaction` against transactions that the tests open over the wire.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use serde_json::json;

use crate::produce::transactions::start;
use crate::program::run_against;
use crate::records::batch;
use crate::topics::{produce, text};
use crate::transactor::{LONG_TIMEOUT_MS, Protocol, Transactor, committed_values, describe};
use crate::wire::Wire;

#[test]
fn list_and_describe_show_states_and_partitions() {
    let (broker, mut wire, topic) = start(&["node.id=3"]);
    let wire = &mut wire;
    assert_eq!(run_against(&broker, "transaction list").done(), "");
    let mut open = Transactor::init(wire, "open", Protocol::New, LONG_TIMEOUT_MS);
    open.write(wire, (&topic, 1), "a");
    open.write(wire, (&topic, 0), "a");
    let mut done = Transactor::init(wire, "done\x1b", Protocol::New, LONG_TIMEOUT_MS);
    done.write(wire, (&topic, 0), "b");
    done.complete(wire, true);

    let table = run_against(&broker, "transaction list").done();
    assert_eq!(table.lines().count(), 3, "{table}");
    assert!(
        table.contains("CompleteCommit") && !table.contains('\x1b'),
        "{table}"
    );
    let listed = [json!({
        "transactional_id": "open", "state": "Ongoing", "producer_id": open.producer_id,
        "coordinator": 3,
    })];
    let by_producer = format!("--producer-id {}", open.producer_id);
    for filter in ["--state ongoing,empty", "--pattern op.*", &by_producer] {
        let ran = run_against(&broker, &format!("transaction list --json {filter}"));
        assert_eq!(ran.objects(), listed, "{filter}");
    }
    assert_eq!(
        run_against(&broker, "transaction list --older-than 1h").done(),
        ""
    );
    run_against(&broker, "transaction list --pattern (").failed("not a valid regular expression");

    let line = run_against(&broker, "transaction describe open").done();
    assert!(
        line.contains("State: Ongoing") && line.contains("Partitions: t-0,t-1"),
        "{line}"
    );
    let ran = run_against(&broker, "transaction describe --json open absent done\x1b");
    ran.failed("transactional ID `absent` does not exist");
    let [first, absent, last] = &ran.objects()[..] else {
        panic!("expected three objects");
    };
    assert_eq!(
        first["partitions"][1],
        json!({ "topic": "t", "partition": 1 })
    );
    assert_eq!(first["timeout_ms"], LONG_TIMEOUT_MS);
    assert!(first["open_ms"].is_u64() && last["open_ms"].is_null());
    assert!(absent["error"].is_string());
    assert_eq!(last["producer_epoch"], done.epoch);
}

#[test]
fn abort_by_id_fences_the_producer() {
    let (broker, mut wire, topic) = start(&[]);
    let wire = &mut wire;
    let mut producer = Transactor::init(wire, "x", Protocol::New, LONG_TIMEOUT_MS);
    producer.write(wire, (&topic, 0), "aborted");
    produce(wire, &topic, 0, &batch(&["plain"]));
    let ran = run_against(&broker, "transaction abort x --json");
    assert_eq!(ran.objects()[0]["previous_state"], "Ongoing");
    assert_eq!(committed_values(wire, &topic, 0), ["plain"]);
    assert_eq!(
        producer.end(wire, true),
        ResponseError::ProducerFenced.code()
    );

    run_against(&broker, "transaction abort typo").failed("`typo` does not exist");
    let not_found = ResponseError::TransactionalIdNotFound.code();
    assert_eq!(describe(wire, "typo").error_code, not_found);
}

fn disable_verification(wire: &mut Wire) {
    let config = AlterableConfig::default()
        .with_name(text("transaction.partition.verification.enable"))
        .with_value(Some(text("false")));
    let brokers = AlterConfigsResource::default().with_resource_type(4);
    let request = IncrementalAlterConfigsRequest::default()
        .with_resources(vec![brokers.with_configs(vec![config])]);
    assert_eq!(wire.call(1, &request).responses[0].error_code, 0);
}

#[test]
fn only_a_hanging_transaction_is_listed_and_aborted_in_its_partition() {
    let (broker, mut wire, topic) = start(&[]);
    let wire = &mut wire;
    let mut live = Transactor::init(wire, "live", Protocol::Old, LONG_TIMEOUT_MS);
    live.write(wire, (&topic, 0), "live");
    produce(wire, &topic, 1, &batch(&["before"]));
    assert_eq!(
        run_against(&broker, "transaction list --hanging").done(),
        ""
    );
    // The same producer writes to a partition that it has not added.
    let unverified = ResponseError::TransactionAbortable.code();
    assert_eq!(live.produce(wire, (&topic, 1), "hangs"), unverified);
    disable_verification(wire);
    assert_eq!(live.produce(wire, (&topic, 1), "hangs"), 0);
    produce(wire, &topic, 1, &batch(&["after"]));
    assert_eq!(committed_values(wire, &topic, 1), ["before"]);

    for scope in ["", " --topic t"] {
        let hanging = run_against(
            &broker,
            &format!("transaction list --hanging --json{scope}"),
        );
        let places = hanging.objects().into_iter();
        let places: Vec<_> = places
            .map(|it| json!([it["partition"], it["start_offset"]]))
            .collect();
        assert_eq!(places, [json!([1, 1])]);
    }
    run_against(&broker, "transaction list --hanging --topic u").failed("`u` does not exist");
    let abort = |place: &str| run_against(&broker, &format!("transaction abort --topic t {place}"));
    abort("--partition 0 --start-offset 0").failed("does not hang");
    abort("--partition 1 --start-offset 0").failed("no open transaction starts at offset 0");
    abort("--partition 2 --start-offset 0").failed("has no partition 2");
    abort("--partition 1 --start-offset 1").done();
    assert_eq!(committed_values(wire, &topic, 1), ["before", "after"]);
    assert_eq!(
        run_against(&broker, "transaction list --hanging").done(),
        ""
    );

    produce(wire, &topic, 0, &batch(&["plain"]));
    abort("--partition 0 --start-offset 0 --force").done();
    assert_eq!(committed_values(wire, &topic, 0), ["plain"]);
}
