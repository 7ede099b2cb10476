//! A log directory in which a kill of release 0.5.0 has put a deleted record at offset 163.

use std::path::Path;

use nix::sys::signal::Signal;

use crate::broker::directory;
use crate::commands::log_files::log;
use crate::process::BrokerProcess;
use crate::storage::formats::{copy_of, topic};
use crate::topics::read_from;

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-4-recycled");

#[test]
fn the_journal_replaces_a_deleted_record_that_has_returned() {
    let (data, scratch) = (copy_of(Path::new(SAMPLE)), directory());
    let finding = "offset 163: the batch differs from the one in the journal";
    assert!(log("verify", &[], data.path()).stdout.contains(finding));
    for (ending, warning_count) in [(Signal::SIGKILL, 1), (Signal::SIGTERM, 0)] {
        let logged = scratch.path().join(ending.as_str());
        let stderr = std::fs::File::create(&logged).unwrap().into();
        let mut broker = BrokerProcess::start_with(data.path(), &[], "warn", stderr);
        let wire = &mut broker.connect();
        let topic = topic(wire, "t", 1);
        let records = read_from(wire, &topic, 0, 131);
        let values = Vec::from_iter(records.iter().map(|it| it.value.trim_end()));
        let expected = Vec::from_iter((131..170).map(|it| format!("record {it}")));
        assert_eq!(values, expected);
        crate::eventually("the repair is logged once", || {
            let text = std::fs::read_to_string(&logged).unwrap();
            assert!(!text.contains("records are lost"), "{text}");
            (text.matches("differs from the journal's").count() == warning_count).then_some(())
        });
        broker.signal(ending);
        assert_eq!(broker.wait().success(), ending == Signal::SIGTERM);
    }
    assert!(!log("verify", &[], data.path()).stdout.contains(finding));
}
