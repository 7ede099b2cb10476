//! Reads a SCRAM user from every broker, because each one responds from its own copy of the
//! metadata, which can lag.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use kafka_protocol::messages::DescribeUserScramCredentialsRequest;
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use ringlog_client::client::ScramMechanism;
use ringlog_protocol::StrBytes;
use ringlog_protocol::types::{KafkaErrorCode, NodeId};

use super::bridge::{Bridge, Lane};
use super::error::KafkaError;
use super::handle::Cluster;

/// A user's mechanisms with their iteration counts.
pub(crate) type ScramCredentials = BTreeMap<ScramMechanism, i32>;

impl Cluster {
    /// Returns the user's credentials as each broker that is up knows them. Fails if one of these
    /// does not respond, because it may be the only one that knows the user.
    pub(crate) async fn scram_credentials(
        &self,
        user: &str,
    ) -> Result<Vec<ScramCredentials>, KafkaError> {
        let (bridge, snapshot) = (self.bridge()?, self.snapshot());
        let brokers = snapshot.brokers.values().filter(|broker| broker.is_up);
        let requests: Vec<_> = brokers.map(|it| of_broker(bridge, it.id, user)).collect();
        try_join_all(requests).await
    }
}

async fn of_broker(
    bridge: &Bridge,
    node: NodeId,
    user: &str,
) -> Result<ScramCredentials, KafkaError> {
    let name = UserName::default().with_name(StrBytes::from_string(user.to_owned()));
    let request = DescribeUserScramCredentialsRequest::default().with_users(Some(vec![name]));
    let response = bridge
        .request((node, Lane::Users), i16::MAX, |_| request)
        .await?;
    let subject = || format!("SCRAM users of broker {node}");
    KafkaError::check(response.error_code, subject)?;
    let mut credentials = ScramCredentials::new();
    for result in response.results {
        if result.error_code != KafkaErrorCode::RESOURCE_NOT_FOUND.code() {
            KafkaError::check(result.error_code, subject)?;
        }
        credentials.extend(result.credential_infos.iter().filter_map(|info| {
            let mechanism = match info.mechanism {
                1 => ScramMechanism::Sha256,
                2 => ScramMechanism::Sha512,
                _ => return None,
            };
            Some((mechanism, info.iterations))
        }));
    }
    Ok(credentials)
}
