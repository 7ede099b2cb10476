//! One request for each case of the APIs for ACLs, SCRAM credentials and client quotas.

use kafka_protocol::messages::*;
use ringlog_broker::server::Resource;

use crate::security::acls;
use crate::security::client_quotas::{self, PRODUCE};
use crate::security::scram_credentials::{self, SHA_256};
use crate::topics::Topic;
use crate::wire::Wire;

/// Removes what the probes create.
pub(super) fn prepare(wire: &mut Wire) {
    client_quotas::alter(wire, &[("user", Some("probe"))], &[(PRODUCE, None)]);
    scram_credentials::delete(wire, "probe", SHA_256);
}

/// What a denied request must not change.
pub(super) fn state(wire: &mut Wire) -> String {
    let (users, quotas) = (scram_credentials::list(wire), client_quotas::list(wire));
    format!("{users:?} {quotas:?}")
}

pub(super) fn describe_acls(wire: &mut Wire, _: &Topic) -> i32 {
    let response = acls::describe(wire, 3, &acls::any());
    assert!(response.error_code == 0 || response.resources.is_empty());
    response.error_code.into()
}

pub(super) fn create_acl(wire: &mut Wire, _: &Topic) -> i32 {
    let creation = acls::allow_all(Resource::Topic("probe"));
    acls::create(wire, 3, [creation])[0].0.into()
}

pub(super) fn delete_acl(wire: &mut Wire, _: &Topic) -> i32 {
    acls::delete(wire, 3, [acls::any()])[0].0.into()
}

pub(super) fn describe_quotas(wire: &mut Wire, _: &Topic) -> i32 {
    let response = wire.call(1, &DescribeClientQuotasRequest::default());
    assert_eq!(response.entries.is_none(), response.error_code != 0);
    response.error_code.into()
}

pub(super) fn alter_quota(wire: &mut Wire, _: &Topic) -> i32 {
    let altered = client_quotas::alter(wire, &[("user", Some("probe"))], &[(PRODUCE, Some(1e6))]);
    altered.0.into()
}

pub(super) fn describe_users(wire: &mut Wire, _: &Topic) -> i32 {
    let request = DescribeUserScramCredentialsRequest::default();
    wire.call(0, &request).error_code.into()
}

pub(super) fn alter_user(wire: &mut Wire, _: &Topic) -> i32 {
    scram_credentials::set(wire, "probe", SHA_256).into()
}
