//! The colour of each stage and of each cause in a timeline, which all charts share.

/// The waits and stages in the order of a request's path, each with a colour as `0xRRGGBB` that is
/// visible on light and dark backgrounds.
pub const STAGE_COLOURS: &[(&str, u32)] = &[
    ("socket", 0xd6455d),
    ("throttle", 0xdb7fbe),
    ("admit", 0x9a6b4b),
    ("read_frame", 0x86bf4f),
    ("decode", 0x6f8f3a),
    ("validate", 0xc9b02c),
    ("session", 0xb8a67a),
    ("enqueue", 0x8e6bd1),
    ("append", 0x3f5f9e),
    ("write", 0x5cc1e0),
    ("flush", 0x2f7ed8),
    ("replicate", 0xe8831d),
    ("wait_high_watermark", 0xf0b478),
    ("read_memory", 0x6fd0b0),
    ("read_disk", 0xb5482a),
    ("read_remote", 0xa83c98),
    ("wait_records", 0xb4c4dc),
    ("handle", 0x2a7f8c),
    ("reply_queue", 0xb9a5ec),
    ("send", 0x1fa27a),
];

/// The causes of a timeline's events: the broker's own work, and a shard's interruptions. The I/O
/// for records and fetches has the colour of the stage that waits for it.
pub const CAUSE_COLOURS: &[(&str, u32)] = &[
    ("second_writes", 0xff9f1c),
    ("checkpoints", 0x00a6a6),
    ("compaction", 0xe0369a),
    ("verification", 0x7cb518),
    ("uploads", 0x7b4dff),
    ("directory_moves", 0xa1683a),
    ("recovery", 0xcc3311),
    ("preallocation", 0xd4b200),
    ("deletion", 0x8c564b),
    ("segment_rolls", 0x2e9e5b),
    ("journal_releases", 0xc77dff),
    ("rounds", 0xf26b38),
    ("shard_moves", 0x5e60ce),
    ("page_faults", 0xb5179e),
    ("topic_creation", 0x118ab2),
    ("replica_copies", 0x06d6a0),
    ("tls_handshakes", 0x9d4edd),
    ("off_cpu", 0xff3b30),
    ("absent", 0x6c757d),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ringlog_protocol::metrics::{Stage, Unread, Work};

    use super::*;

    #[test]
    fn every_stage_has_a_colour_of_its_own() {
        let names = [Unread::SOCKET, Unread::THROTTLE]
            .into_iter()
            .chain(Stage::PATH.map(Stage::name));
        assert!(names.eq(STAGE_COLOURS.iter().map(|it| it.0)));
        assert_eq!(BTreeSet::from(Stage::PATH).len(), Stage::ALL.len());
        let colours = BTreeSet::from_iter(STAGE_COLOURS.iter().map(|it| it.1));
        assert_eq!(colours.len(), STAGE_COLOURS.len());
    }

    #[test]
    fn every_work_has_a_colour_of_its_own() {
        for work in Work::ALL {
            let has_stage = matches!(work, Work::Records | Work::Fetches);
            assert_ne!(
                CAUSE_COLOURS.iter().any(|it| it.0 == work.name()),
                has_stage
            );
        }
        let all = STAGE_COLOURS.iter().chain(CAUSE_COLOURS);
        let names = BTreeSet::from_iter(all.clone().map(|it| it.0));
        let colours = BTreeSet::from_iter(all.clone().map(|it| it.1));
        assert_eq!([names.len(), colours.len()], [all.count(); 2]);
    }
}
