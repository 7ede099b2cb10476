//! The items for `ApiKey` when they meet an API that only `Api` has.

use crate::protocol::messages::HeartbeatRequest;
use crate::protocol::{
    API_TABLE, Api, ApiKey, FrameError, Header, Parsed, StrBytes, encode_request, parse_request,
};

#[test]
fn every_api_key_is_the_api_of_the_same_name() {
    for row in &API_TABLE {
        assert_eq!(format!("{:?}", row.key), Api::from(row.key).name());
        assert_eq!(ApiKey::from_code(row.key.code()), Some(row.key));
    }
    assert!(API_TABLE.is_sorted_by(|a, b| a.key < b.key));
}

#[test]
fn a_newer_api_is_encoded_but_unknown_to_parse_request() {
    let request = HeartbeatRequest::default().with_generation_id(7);
    let frame = encode_request(4, 1, None, &request).unwrap().slice(4..);
    let unknown = FrameError::UnknownApi {
        key: 12,
        version: 4,
    };
    assert_eq!(parse_request(frame.clone()), Err(unknown));
    let Ok(Parsed::Request { header, body }) = Header::parse(frame) else {
        panic!("not a request");
    };
    assert_eq!(header.decode_request(body), Ok(request));
}

#[test]
fn an_encode_error_names_a_newer_api() {
    let instance = Some(StrBytes::from_static_str("since version 3"));
    let request = HeartbeatRequest::default().with_group_instance_id(instance);
    let error = encode_request(0, 1, None, &request).unwrap_err();
    assert!(
        error.reason.starts_with("the API is Heartbeat: "),
        "{error}"
    );
}
