//! Shared code of the transaction handlers: authorization and the call to the coordinator.

use std::future::Future;

use ringlog_protocol::StrBytes;
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::coordinator::transactions::{Producer, TransactionCall, TransactionResponse};

use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};

impl Call {
    pub(super) fn authorize_transaction(
        &self,
        operation: AclOperation,
        transactional_id: &str,
    ) -> Result<(), KafkaErrorCode> {
        if self.is_authorized(operation, Resource::TransactionalId(transactional_id)) {
            Ok(())
        } else {
            Err(KafkaErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
        }
    }

    /// Authorizes a producer's call and sends it to its coordinator. It is on its way, in order,
    /// when this returns. The result is the producer's ID and epoch from now on.
    pub(super) fn ask_as_producer(
        &self,
        transactional_id: StrBytes,
        call: TransactionCall,
    ) -> impl Future<Output = Result<Producer, KafkaErrorCode>> + use<> {
        let shard = &self.node.shard;
        let asked = self
            .authorize_transaction(AclOperation::Write, &transactional_id)
            .map(|()| shard.ask_transaction_coordinator(transactional_id, call));
        async move {
            match asked?.await? {
                TransactionResponse::Producer(producer) => Ok(producer),
                other => panic!("a producer's call got the response {other:?}"),
            }
        }
    }

    /// Counts an error code and returns it as this request's version knows it. PRODUCER_FENCED
    /// exists from version `fenced_from`.
    pub(super) fn producer_error(&self, code: i16, fenced_from: i16) -> i16 {
        let is_unknown =
            code == KafkaErrorCode::PRODUCER_FENCED.code() && self.header.api_version < fenced_from;
        self.counted(if is_unknown {
            KafkaErrorCode::INVALID_PRODUCER_EPOCH.code()
        } else {
            code
        })
    }
}
