//! Keys of tiered storage (KIP-405).

use super::super::key::{Key, Kind, Valid, same};

const LONG_MAX: &str = "9223372036854775807";

const COPY_TIME_DOC: &str = "The age at which a sealed segment is uploaded. 0 is at once, and -1 \
    uses the local retention time. Reaching either this lag or the lag in bytes is enough.";
const COPY_SIZE_DOC: &str = "The amount of newer data at which a sealed segment is uploaded. 0 is \
    at once, and -1 uses the local retention size.";
const LOCAL_TIME_DOC: &str = "The age at which an uploaded segment is deleted from the local \
    disk. -1 is unlimited, and -2 uses `retention.ms`.";
const LOCAL_SIZE_DOC: &str = "The local size of a tiered partition above which uploaded segments \
    are deleted from the disk. -1 is unlimited, and -2 uses `retention.bytes`.";

/// Returns whether `name` is one of Kafka's keys that only a node with a store reads.
pub(crate) fn is_kafka_store_key(name: &str) -> bool {
    STORE_KEYS.iter().any(|key| key.name == name && !key.own)
}

pub(super) const STORE_KEYS: &[Key] = &[
    Key::broker("remote.log.storage.system.enable", Kind::Boolean)
        .default("false")
        .doc(
            "Whether topics may use tiered storage. Requires `remote.log.storage.url`. Give all \
             nodes, including controllers, the same two values.",
        ),
    Key::broker("remote.log.storage.url", Kind::String)
        .own()
        .doc(
            "The object store: `s3://BUCKET/PREFIX`, `file:///ABSOLUTE/PATH` or \
             `file://RELATIVE/PATH`. A directory must be outside the log directories, and shared \
             by all nodes. Percent signs are not decoded.",
        ),
    Key::broker("remote.log.storage.s3.endpoint", Kind::String)
        .own()
        .doc("The `http://` or `https://` address of an S3 server other than AWS."),
    Key::broker("remote.log.storage.s3.region", Kind::String)
        .own()
        .doc("The bucket's region. If it is not set, the AWS variables and files supply it."),
    Key::broker("remote.log.storage.s3.path.style.access", Kind::Boolean)
        .own()
        .doc(
            "Whether requests name the bucket in the path instead of the host name. If it is not \
             set, they do so only with a custom endpoint.",
        ),
    Key::broker("remote.log.storage.s3.access.key.id", Kind::Password)
        .own()
        .doc("The access key ID. If it is not set, the AWS variables and files supply it."),
    Key::broker("remote.log.storage.s3.secret.access.key", Kind::Password)
        .own()
        .doc("The secret of `remote.log.storage.s3.access.key.id`. Set both keys or neither."),
    Key::broker("remote.log.storage.s3.ca.location", Kind::String)
        .own()
        .doc("A PEM file with the certificates to trust for the S3 server."),
    Key::broker("remote.log.storage.s3.instance.role.enable", Kind::Boolean)
        .own()
        .default("false")
        .doc("Whether to ask EC2's metadata service for credentials if there are no others."),
    Key::broker("remote.log.storage.s3.sse.type", Kind::String)
        .own()
        .valid(Valid::OneOf(&["AES256", "aws:kms", "aws:kms:dsse"]))
        .doc("The server-side encryption of new objects. Uploads fail unless it is confirmed."),
    Key::broker("remote.log.storage.s3.sse.kms.key.id", Kind::String)
        .own()
        .doc("The ID, ARN or alias of the KMS key, instead of the server's default."),
    Key::broker("remote.log.storage.s3.storage.class", Kind::String)
        .own()
        .doc("The storage class of new `.log` objects, such as `STANDARD_IA`."),
    Key::broker("remote.log.storage.s3.checksum.enable", Kind::Boolean)
        .own()
        .default("true")
        .doc("Whether uploads carry a CRC32C. Without it, only reads detect a corrupt upload."),
    Key::broker("remote.log.storage.request.timeout.ms", Kind::Int)
        .own()
        .default("30000")
        .valid(Valid::AtLeast(1))
        .doc("How long an attempt of a request to the store may make no progress."),
    Key::broker("remote.log.reader.threads", Kind::Int)
        .dynamic()
        .default("32")
        .valid(Valid::AtLeast(1))
        .doc(
            "The number of threads that download; at most 256 are used. A dynamic value is stored \
             but does not resize the pool, even after a restart. Kafka's default is 10.",
        ),
    Key::broker("remote.log.manager.copier.thread.pool.size", Kind::Int)
        .dynamic()
        .default("10")
        .valid(Valid::AtLeast(1))
        .doc(
            "The number of threads that upload; at most 256 are used. A dynamic value is stored \
             but does not resize the pool, even after a restart.",
        ),
    Key::broker("remote.log.manager.expiration.thread.pool.size", Kind::Int)
        .dynamic()
        .default("10")
        .valid(Valid::AtLeast(1))
        .doc(
            "The number of threads for manifests, listings and deletions; at most 256 are used. A \
             dynamic value is stored but does not resize the pool, even after a restart.",
        ),
    Key::broker("remote.log.manager.task.interval.ms", Kind::Long)
        .default("1000")
        .valid(Valid::AtLeast(1))
        .doc(
            "The time between a leader's checks for segments to upload or expire. Kafka's default \
             is 30000.",
        ),
    Key::broker("remote.log.manager.task.retry.backoff.ms", Kind::Long)
        .default("500")
        .valid(Valid::AtLeast(1))
        .doc("The delay before the first retry of a partition's failed task."),
    Key::broker("remote.log.manager.task.retry.backoff.max.ms", Kind::Long)
        .default("30000")
        .valid(Valid::AtLeast(1))
        .doc("The longest delay between retries of a partition's failed task."),
    Key::broker("remote.log.manager.orphan.scan.interval.ms", Kind::Long)
        .own()
        .default("86400000")
        .valid(Valid::AtLeast(1))
        .doc("The time between scans for objects that no manifest lists."),
    Key::broker("remote.log.manager.copy.max.bytes.per.second", Kind::Long)
        .dynamic()
        .default(LONG_MAX)
        .valid(Valid::AtLeast(1))
        .doc("The limit on this broker's uploads. The default is unlimited."),
    Key::broker("remote.log.manager.fetch.max.bytes.per.second", Kind::Long)
        .dynamic()
        .default(LONG_MAX)
        .valid(Valid::AtLeast(1))
        .doc("The limit on this broker's downloads for consumers. The default is unlimited."),
    Key::broker("remote.list.offsets.request.timeout.ms", Kind::Long)
        .dynamic()
        .default("30000")
        .valid(Valid::AtLeast(1))
        .doc("How long a ListOffsets request may wait for the store."),
    Key::broker("remote.log.read.memory.bytes", Kind::Long)
        .own()
        .default("134217728")
        .valid(Valid::AtLeast(1 << 20))
        .doc("The memory for downloaded records and read-ahead, on all shards together."),
];

pub(super) const TOPIC_KEYS: &[Key] = &[
    Key::topic("remote.storage.enable", Kind::Boolean, &[])
        .default("false")
        .doc(
            "Whether sealed segments are uploaded to the object store. Compacted and internal \
             topics cannot be tiered.",
        ),
    Key::topic("remote.log.copy.disable", Kind::Boolean, &[])
        .default("false")
        .doc(
            "Stops uploads, while remote data stays readable. The local retention must then be -2 \
             or equal to the total retention.",
        ),
    Key::topic("remote.log.delete.on.disable", Kind::Boolean, &[])
        .default("false")
        .doc(
            "Must be `true` to turn `remote.storage.enable` off, which deletes the topic's remote \
             data.",
        ),
    Key::topic("remote.storage.disable.count", Kind::Long, &[])
        .own()
        .default("0")
        .valid(Valid::AtLeast(0))
        .doc("How often tiering was turned off. Clients can neither see nor set it."),
    Key::topic("remote.storage.restored.from", Kind::String, &[])
        .own()
        .doc(
            "The store directories and end offsets of a restored topic. \
             `ringlog topic restore` sets it when it creates \
             the topic, which needs ALTER on the cluster. It is read-only afterwards.",
        ),
    Key::broker("log.local.retention.ms", Kind::Long)
        .dynamic()
        .default("-2")
        .valid(Valid::AtLeast(-2))
        .doc(LOCAL_TIME_DOC),
    Key::topic(
        "local.retention.ms",
        Kind::Long,
        &[same("log.local.retention.ms")],
    )
    .default("-2")
    .valid(Valid::AtLeast(-2))
    .doc(LOCAL_TIME_DOC),
    Key::broker("log.local.retention.bytes", Kind::Long)
        .dynamic()
        .default("-2")
        .valid(Valid::AtLeast(-2))
        .doc(LOCAL_SIZE_DOC),
    Key::topic(
        "local.retention.bytes",
        Kind::Long,
        &[same("log.local.retention.bytes")],
    )
    .default("-2")
    .valid(Valid::AtLeast(-2))
    .doc(LOCAL_SIZE_DOC),
    Key::broker("log.remote.copy.lag.ms", Kind::Long)
        .dynamic()
        .default("0")
        .valid(Valid::AtLeast(-1))
        .doc(COPY_TIME_DOC),
    Key::topic(
        "remote.copy.lag.ms",
        Kind::Long,
        &[same("log.remote.copy.lag.ms")],
    )
    .default("0")
    .valid(Valid::AtLeast(-1))
    .doc(COPY_TIME_DOC),
    Key::broker("log.remote.copy.lag.bytes", Kind::Long)
        .dynamic()
        .default("-1")
        .valid(Valid::AtLeast(-1))
        .doc(COPY_SIZE_DOC),
    Key::topic(
        "remote.copy.lag.bytes",
        Kind::Long,
        &[same("log.remote.copy.lag.bytes")],
    )
    .default("-1")
    .valid(Valid::AtLeast(-1))
    .doc(COPY_SIZE_DOC),
];
