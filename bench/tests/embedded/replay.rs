//! `bench replay` against real brokers.

use super::{bench, directory, report, start_broker};

const SHORT: &str = "replay --partitions 3 --seconds 600 --max-bytes 10M";

#[test]
fn every_sent_record_is_measured_and_stored() {
    let directory = directory();
    let arguments = format!("{SHORT} --warmup-seconds 0 --shards 1 --batch-size 1M");
    let report = report(&mut bench(directory.path(), &arguments));
    // Ten requests of one batch stay just below the limit, and the eleventh reaches it.
    assert_eq!(report["batch_us"]["count"], 11);
    assert_eq!(
        report["rate"]["records"],
        11 * report["records_per_batch"].as_u64().unwrap()
    );
    assert_eq!(report["stored_records"], report["rate"]["records"]);
    assert_eq!(report["ended_by"], "--max-bytes 10000000");
    assert!(report["cpu"]["machine_ms_per_mb"].is_number());
    assert!(
        report["leaves_out"]
            .as_str()
            .unwrap()
            .contains("idempotence")
    );
}

#[test]
fn a_failed_run_names_its_cause_and_has_no_report() {
    let directory = directory();
    let broker = start_broker(&directory);
    for (options, message) in [
        ("--topic-config max.message.bytes=999", "MESSAGE_TOO_LARGE"),
        ("--warmup-seconds 600", "during the warm-up"),
        ("-X security.protocol=SSL", "PLAINTEXT"),
    ] {
        let arguments = format!("{SHORT} -b {} {options}", broker.info().address);
        let output = bench(directory.path(), &arguments).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains(message), "{error}");
        assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));
    }
    broker.stop().unwrap();
}
