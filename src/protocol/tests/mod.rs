//! Tests of the protocol layer: golden bytes of real Kafka, false lengths, and the crate's encoder
//! as the oracle of our own.

mod api;
mod frame;
mod gather;
mod golden;
mod hostile;
mod lossy_text;
mod produce;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Encodable, Request};

use super::hostile::Direction;
use super::{Api, MalformedFrame};

/// Checks, decodes and encodes a body of an API in the table.
fn round_trip(
    key: Api,
    direction: Direction,
    version: i16,
    body: Bytes,
) -> Result<Bytes, MalformedFrame> {
    fn typed<R: Request>(
        key: Api,
        direction: Direction,
        version: i16,
        body: Bytes,
    ) -> Result<Bytes, MalformedFrame> {
        match direction {
            Direction::Request => {
                let request: R = key.check_request(version, body)?.decode_request()?;
                Ok(encoded(&request, version))
            }
            Direction::Response => {
                let checked = key.check_response(version, body)?;
                Ok(encoded(&checked.decode_response::<R>()?, version))
            }
        }
    }
    crate::for_request_type!(key, typed(key, direction, version, body))
}

fn encoded<T: Encodable>(message: &T, version: i16) -> Bytes {
    let mut buffer = BytesMut::new();
    message
        .encode(&mut buffer, version)
        .expect("what was decoded encodes");
    buffer.freeze()
}

/// Bytes of hexadecimal text.
fn unhex(text: &str) -> Bytes {
    let digits = (0..text.len()).step_by(2);
    digits
        .map(|start| u8::from_str_radix(&text[start..start + 2], 16).expect("hexadecimal"))
        .collect()
}
