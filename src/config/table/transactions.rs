//! Transactions and their coordinator.

use super::super::key::{Key, Kind, Valid};

const fn positive(name: &'static str, default: &'static str) -> Key {
    Key::broker(name, Kind::Int)
        .default(default)
        .valid(Valid::AtLeast(1))
}

pub(crate) const KEYS: &[Key] = &[
    positive("transaction.max.timeout.ms", "900000")
        .doc("The longest `transaction.timeout.ms` that a producer may request."),
    positive("transactional.id.expiration.ms", "604800000")
        .dynamic()
        .doc("How long the coordinator keeps an unused transactional ID with no open transaction."),
    positive(
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        "10000",
    )
    .doc("How often the coordinator aborts the transactions that have timed out."),
    positive(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        "3600000",
    )
    .dynamic()
    .doc("How often the coordinator removes expired transactional IDs."),
    Key::broker("transaction.partition.verification.enable", Kind::Boolean)
        .dynamic()
        .default("true")
        .doc(
            "Whether a leader verifies that a partition belongs to the producer's open transaction \
             before it appends. Without this check, a late write can leave a hanging transaction. \
             It applies only to clients of the older transaction protocol.",
        ),
    Key::broker("transaction.coordinator.memory.bytes", Kind::Long)
        .own()
        .dynamic()
        .default("268435456")
        .valid(Valid::AtLeast(1 << 20))
        .doc(
            "The memory that transactional IDs and their partitions may take on the whole broker. \
             An eighth is reserved for existing IDs. The default rises to a twelfth of the node's \
             memory.",
        ),
    positive("transaction.state.log.load.buffer.size", "5242880")
        .doc("The size of each read while a transaction coordinator loads its partition."),
    positive("transaction.state.log.num.partitions", "50")
        .doc("The number of partitions with which `__transaction_state` is created."),
    Key::broker("transaction.state.log.replication.factor", Kind::Short)
        .default("3")
        .valid(Valid::AtLeast(1))
        .doc(
            "The replication factor with which `__transaction_state` is created. It is capped \
             like `offsets.topic.replication.factor`.",
        ),
    positive("transaction.state.log.min.isr", "2").doc(
        "The `min.insync.replicas` with which `__transaction_state` is created. A partition with \
         fewer replicas needs all of them.",
    ),
    positive("transaction.state.log.segment.bytes", "104857600").doc(
        "The `segment.bytes` with which `__transaction_state` is created. Values below 1 MiB are \
         raised to 1 MiB.",
    ),
];
