//! The transactional part of the Produce handler: authorization and error codes.

use ringlog_protocol::ProduceBody;
use ringlog_protocol::types::{KafkaErrorCode, error_name};

use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::shard::{ProduceEntry, ProduceResult, Transaction};

const ABORTABLE_VERSION_MIN: i16 = 11;
const IMPLICIT_ADD_VERSION_MIN: i16 = 12;

/// Returns the transaction of a request that has transactional batches. An error applies to every
/// partition of the request. As in Kafka, a missing permission for the transactional ID takes
/// precedence if the request `has_rejected_batch` of a transaction for its topic or partition.
pub(super) fn transaction_of(
    call: &Call,
    request: &ProduceBody,
    entries: &[ProduceEntry],
    has_rejected_batch: bool,
) -> Result<Option<Transaction>, (KafkaErrorCode, &'static str)> {
    let headers = entries.iter().filter_map(|it| Some(&it.batch()?.header));
    let mut producers = headers
        .filter(|header| header.is_transactional())
        .map(|header| (header.producer_id, header.producer_epoch));
    let first = producers.next();
    if first.is_none() && !has_rejected_batch {
        return Ok(None);
    }
    let is_allowed =
        |id: &str| call.is_authorized(AclOperation::Write, Resource::TransactionalId(id));
    let id = request.transactional_id.as_ref();
    let id = id.filter(|id| is_allowed(id)).ok_or((
        KafkaErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        "A transactional batch requires a transactional ID that the client may write to.",
    ))?;
    let Some(first) = first else {
        return Ok(None);
    };
    if first.0 < 0 || producers.any(|other| other != first) {
        return Err((
            KafkaErrorCode::INVALID_PRODUCER_ID_MAPPING,
            "The transactional batches of a request must have one producer ID and epoch.",
        ));
    }
    Ok(Some(Transaction {
        transactional_id: id.clone(),
        verify_only: call.header.api_version < IMPLICIT_ADD_VERSION_MIN,
    }))
}

/// Sets the error code and message of a batch that was not admitted to its transaction.
#[cold]
pub(super) fn report(outcome: &mut ProduceResult, error: KafkaErrorCode, version: i16) {
    let reported = for_version(error, version);
    outcome.error_message = match reported {
        KafkaErrorCode::INVALID_TXN_STATE => {
            Some("The partition was not added to the transaction.".to_owned())
        }
        KafkaErrorCode::NOT_ENOUGH_REPLICAS => Some(format!(
            "The transaction's coordinator has not confirmed the partition: {}; retry.",
            error_name(error.code())
        )),
        _ => None,
    };
    outcome.error = reported;
}

/// Returns the error that a client of this version handles correctly.
fn for_version(error: KafkaErrorCode, version: i16) -> KafkaErrorCode {
    match error {
        // All clients retry NOT_ENOUGH_REPLICAS, and without refreshing their metadata.
        KafkaErrorCode::NETWORK_EXCEPTION
        | KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        | KafkaErrorCode::COORDINATOR_NOT_AVAILABLE
        | KafkaErrorCode::NOT_COORDINATOR => KafkaErrorCode::NOT_ENOUGH_REPLICAS,
        KafkaErrorCode::CONCURRENT_TRANSACTIONS if version < IMPLICIT_ADD_VERSION_MIN => {
            KafkaErrorCode::NOT_ENOUGH_REPLICAS
        }
        KafkaErrorCode::TRANSACTION_ABORTABLE if version < ABORTABLE_VERSION_MIN => {
            KafkaErrorCode::INVALID_TXN_STATE
        }
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_clients_get_errors_that_they_know() {
        for (error, version, expected) in [
            (
                KafkaErrorCode::TRANSACTION_ABORTABLE,
                10,
                KafkaErrorCode::INVALID_TXN_STATE,
            ),
            (
                KafkaErrorCode::TRANSACTION_ABORTABLE,
                11,
                KafkaErrorCode::TRANSACTION_ABORTABLE,
            ),
            (
                KafkaErrorCode::CONCURRENT_TRANSACTIONS,
                11,
                KafkaErrorCode::NOT_ENOUGH_REPLICAS,
            ),
            (
                KafkaErrorCode::CONCURRENT_TRANSACTIONS,
                12,
                KafkaErrorCode::CONCURRENT_TRANSACTIONS,
            ),
            (
                KafkaErrorCode::NOT_COORDINATOR,
                13,
                KafkaErrorCode::NOT_ENOUGH_REPLICAS,
            ),
            (
                KafkaErrorCode::INVALID_PRODUCER_EPOCH,
                3,
                KafkaErrorCode::INVALID_PRODUCER_EPOCH,
            ),
        ] {
            assert_eq!(for_version(error, version), expected, "{error} {version}");
        }
    }
}
