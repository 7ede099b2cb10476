//! Transaction markers in WriteTxnMarkers requests.

use bytes::Bytes;

use super::messages::write_txn_markers_request::WritableTxnMarker;
use crate::batch::TransactionMarker;

/// An empty tagged field that stands for `is_epoch_bumped`, which version 1 lacks. Kafka numbers
/// its tags from 0 and skips unknown ones.
const EPOCH_BUMPED_TAG: i32 = 10_000;

impl TransactionMarker {
    /// Returns an entry of a request, without topics.
    pub fn to_wire(self) -> WritableTxnMarker {
        let mut entry = WritableTxnMarker::default()
            .with_producer_id(self.producer_id.into())
            .with_producer_epoch(self.producer_epoch)
            .with_coordinator_epoch(self.coordinator_epoch)
            .with_transaction_result(self.is_commit);
        if self.is_epoch_bumped {
            entry
                .unknown_tagged_fields
                .insert(EPOCH_BUMPED_TAG, Bytes::new());
        }
        entry
    }

    pub fn from_wire(entry: &WritableTxnMarker) -> TransactionMarker {
        TransactionMarker {
            producer_id: entry.producer_id.0,
            producer_epoch: entry.producer_epoch,
            coordinator_epoch: entry.coordinator_epoch,
            is_commit: entry.transaction_result,
            is_epoch_bumped: entry.transaction_version >= 2
                || entry.unknown_tagged_fields.contains_key(&EPOCH_BUMPED_TAG),
        }
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::{Decodable, Encodable};

    use super::*;
    use crate::messages::WriteTxnMarkersRequest;

    #[test]
    fn a_marker_survives_the_wire() {
        for is_epoch_bumped in [false, true] {
            let marker = TransactionMarker {
                producer_id: 1,
                producer_epoch: 2,
                coordinator_epoch: 3,
                is_commit: true,
                is_epoch_bumped,
            };
            let mut bytes = Vec::new();
            let sent = WriteTxnMarkersRequest::default().with_markers(vec![marker.to_wire()]);
            sent.encode(&mut bytes, 1).unwrap();
            let received = WriteTxnMarkersRequest::decode(&mut Bytes::from(bytes), 1).unwrap();
            assert_eq!(TransactionMarker::from_wire(&received.markers[0]), marker);
        }
    }
}
