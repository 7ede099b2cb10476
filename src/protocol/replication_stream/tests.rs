//! The bytes of the replication stream, which later releases must keep.

use super::*;

const OFFSETS: PushedOffsets = PushedOffsets {
    from: 3,
    high_watermark: 2,
    log_start_offset: 1,
};

fn encoded(message: &LaneMessage) -> Vec<u8> {
    let (mut outbox, mut chunks) = (Outbox::default(), Vec::new());
    outbox.put(9, message.clone());
    outbox.take_into(&mut chunks);
    chunks.concat()
}

fn golden() -> [(LaneMessage, u8, &'static str); 5] {
    let partition = TopicIdPartition {
        topic_id: TopicId([0xab; 16]),
        partition: 7,
    };
    [
        (LaneMessage::Close, 1, ""),
        (
            LaneMessage::Offer {
                partition,
                leader_epoch: 4,
            },
            2,
            "abababababababababababababababab 00000007 00000004",
        ),
        (
            LaneMessage::Accept {
                end: 5,
                last_epoch: -1,
            },
            3,
            "0000000000000005 ffffffff",
        ),
        (
            LaneMessage::Append(OFFSETS, Bytes::from_static(b"\xcd\xef")),
            4,
            "0000000000000003 0000000000000002 0000000000000001 00000002 cdef",
        ),
        (
            LaneMessage::Stored(StoredOffsets {
                end: 6,
                log_start_offset: 1,
            }),
            5,
            "0000000000000006 0000000000000001",
        ),
    ]
}

#[test]
fn messages_have_their_golden_bytes() {
    for (message, kind, body) in golden() {
        let hex: String = encoded(&message)
            .iter()
            .map(|it| format!("{it:02x}"))
            .collect();
        assert_eq!(
            hex,
            format!("{kind:02x}{:016x}{}", 9, body.replace(' ', ""))
        );
    }
}

#[test]
fn a_message_is_decoded_only_when_it_is_complete() {
    let large = LaneMessage::Append(OFFSETS, vec![7; COPIED_SIZE_MAX + 1].into());
    for message in golden().map(|it| it.0).into_iter().chain([large]) {
        let (bytes, mut buffer) = (encoded(&message), BytesMut::new());
        for (position, &byte) in bytes.iter().enumerate() {
            let left = bytes.len() - position;
            assert!(matches!(decode(&mut buffer), Ok(Decoded::Incomplete(size)) if size <= left));
            buffer.put_u8(byte);
        }
        buffer.put_u8(HEARTBEAT);
        assert_eq!(decode(&mut buffer), Ok(Decoded::Lane(9, message)));
        assert_eq!(
            decode(&mut buffer),
            Ok(Decoded::Control(Control::Heartbeat))
        );
        assert!(buffer.is_empty());
    }
}

#[test]
fn unknown_kinds_and_oversized_appends_are_rejected() {
    assert_eq!(decode(&mut [9][..].into()), Err(MalformedMessage::Kind(9)));
    let mut append = BytesMut::from(&[APPEND][..]);
    append.put_bytes(0xff, HEADER_SIZE_MAX);
    assert_eq!(
        decode(&mut append),
        Err(MalformedMessage::TooLarge(u32::MAX as usize))
    );
    assert_eq!(Greeting::from_tags(&to_tags(0, 1, None)), None);
}

#[test]
fn a_batch_of_one_kilobyte_is_sent_without_a_copy() {
    let (mut outbox, mut chunks) = (Outbox::default(), Vec::new());
    let batch = Bytes::from(vec![7; 1_000]);
    outbox.put_append(9, OFFSETS, vec![batch.clone()]);
    outbox.take_into(&mut chunks);
    assert_eq!(chunks.last().unwrap().as_ptr(), batch.as_ptr());
}

#[test]
fn control_messages_have_their_golden_bytes() {
    let request = WindowRequest {
        wanted_size: 2,
        held_size: 1,
    };
    for (message, bytes) in [
        (Control::Heartbeat, &[0_u8][..]),
        (Control::Probe, &[6][..]),
        (
            Control::WindowRequest(request),
            &[7, 0, 0, 0, 2, 0, 0, 0, 1][..],
        ),
        (Control::Window(3), &[8, 0, 0, 0, 3][..]),
    ] {
        let mut outbox = Outbox::default();
        outbox.put_control(message);
        assert_eq!(&outbox.buffer[..], bytes);
        let partial = &mut BytesMut::from(&bytes[..bytes.len() - 1]);
        assert_eq!(decode(partial), Ok(Decoded::Incomplete(1)));
        assert_eq!(decode(&mut outbox.buffer), Ok(Decoded::Control(message)));
        assert!(outbox.is_empty());
    }
}

#[test]
fn an_adaptive_greeting_extends_that_of_older_releases() {
    let bytes = [0_u8, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 3];
    for (probe_ms, size) in [(None, 8), (Some(3), 12)] {
        let greeting = Greeting {
            shard_count: 1,
            heartbeat_ms: 2,
            probe_ms,
        };
        let tags = greeting.to_tags();
        assert_eq!(tags[&STREAM_TAG][..], bytes[..size]);
        assert_eq!(Greeting::from_tags(&tags), Some(greeting));
    }
}
