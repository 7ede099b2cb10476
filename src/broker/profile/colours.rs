//! The colour of each stage, which all charts share.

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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ringlog_base::metrics::{RequestStage, Unread};

    use super::*;

    #[test]
    fn every_stage_has_a_colour_of_its_own() {
        let names = [Unread::SOCKET, Unread::THROTTLE]
            .into_iter()
            .chain(RequestStage::PATH.map(RequestStage::name));
        assert!(names.eq(STAGE_COLOURS.iter().map(|it| it.0)));
        assert_eq!(
            BTreeSet::from(RequestStage::PATH).len(),
            RequestStage::ALL.len()
        );
        let colours = BTreeSet::from_iter(STAGE_COLOURS.iter().map(|it| it.1));
        assert_eq!(colours.len(), STAGE_COLOURS.len());
    }
}
