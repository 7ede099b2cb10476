//! Turns a leader's connection into a replication stream.

use bytes::Bytes;
use futures_lite::future;
use ringlog_io::{Closer, Reader, Writer};
use ringlog_protocol::messages::{FetchRequest, FetchResponse};
use ringlog_protocol::replication_stream::{Greeting, QUICK_RETRANSMISSION_TAG};
use ringlog_protocol::types::KafkaErrorCode;

use super::answer::{ReplyFuture, ready};
use super::call::Call;
use super::call::authorization::{AclOperation, Resource};
use super::close_reason::CloseReason;
use super::node::Node;
use super::session::Session;
use crate::shard::{FollowerAccess, GrantedStream};

/// Responds to a Fetch request with a greeting. After a grant, the connection reads no request.
pub(super) fn greet(
    call: &Call,
    request: &FetchRequest,
    greeting: Greeting,
) -> Result<ReplyFuture, CloseReason> {
    let leader = (
        request.replica_state.replica_id.0,
        request.replica_state.replica_epoch,
    );
    let granted = if call.is_authorized(AclOperation::ClusterAction, Resource::Cluster) {
        call.node
            .shard
            .grant_stream(&call.session.security.name, leader, greeting)
    } else {
        Err(KafkaErrorCode::CLUSTER_AUTHORIZATION_FAILED)
    };
    let mut response = FetchResponse::default();
    match granted {
        Ok(Some(mut granted)) => {
            let tags = &mut response.unknown_tagged_fields;
            *tags = granted.grant.to_tags();
            if (request.unknown_tagged_fields).contains_key(&QUICK_RETRANSMISSION_TAG)
                && call.node.reactor.can_retransmit_quickly()
            {
                tags.insert(QUICK_RETRANSMISSION_TAG, Bytes::new());
                granted.retransmits_quickly = true;
            }
            call.session.stream.set(Some(granted));
        }
        Ok(None) => {}
        Err(error) => response.error_code = error.code(),
    }
    Ok(ready(call.header.encode_response(&response)?))
}

/// Serves a stream. It cannot re-authenticate, so it ends with its SASL session.
pub(super) async fn serve(
    node: &Node,
    session: &Session,
    granted: GrantedStream,
    halves: (Reader, Writer, Closer),
    revoked: impl Future<Output = ()>,
) {
    let access = FollowerAccess {
        authorizer: node.authorizer.clone(),
        principal: session.principal().to_owned(),
        ip: session.peer_ip(),
        expires_at: session.expires_at(),
    };
    let stopping = future::or(node.stopping(), revoked);
    node.shard
        .serve_stream(granted, halves, session.peer, access, stopping)
        .await;
}
