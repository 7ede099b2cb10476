"""Where Ringlog's answer is another than Kafka's. PURPOSE: it shall be, and the entry says why. OPEN:
it shall not, and is to be mended.

A difference is allowed only where an entry names it. An entry of PURPOSE that allows nothing any more
fails the run, so that the list stays true; of OPEN it is only told, for then it can go.
"""

import re
from dataclasses import dataclass


@dataclass(frozen=True)
class Difference:
    """`row` and `path` are regular expressions for the whole row name ("Produce: bad CRC") and for
    the beginning of the place in the answers ("0.Responses.<topic>.PartitionResponses.0")."""

    row: str
    path: str
    why: str

    def allows(self, row, path):
        return re.fullmatch(self.row, row) and re.match(self.path, path)


def rows(api, *names):
    return f"{api}: ({'|'.join(map(re.escape, names))})"


PRODUCED = r"\d\.Responses\.[^.]+\.PartitionResponses\.[^.]+\."
PURPOSE = (
    Difference(
        ".*", r".*\.ErrorMessage$",
        "a sentence where Kafka has none, and none where Kafka says that there was no error",
    ),
    Difference(
        ".*", r".*\.(Supported|Finalized)Features\.ringlog\.version$",
        "a feature of Ringlog's own: docs/upgrades.md",
    ),
    Difference(
        rows("CreatePartitions", "__consumer_offsets"), r"0\.Results\.",
        "groups would move to partitions that lack their offsets",
    ),
    Difference(
        "UpdateFeatures: a feature turned off", r"\d\.Error(Code|Message)",
        "Ringlog does not downgrade features",
    ),
    Difference(
        rows("Produce", "codec 5", "codec 7", "not really gzip", "not really snappy",
             "not really lz4", "not really zstd", "gzip cut off", "garbage for records"),
        PRODUCED,
        "Kafka answers -1, which clients take for a fault of the broker; here INVALID_RECORD or "
        "CORRUPT_MESSAGE",
    ),
    Difference(
        rows("Produce", "swapped deltas", "bytes after the batch"), r"\d\.",
        "Kafka stores what no consumer reads as it was meant; here it is refused",
    ),
    Difference(
        rows("Produce", "null records"), r"\d",
        "Kafka never answers; here INVALID_RECORD",
    ),
    Difference(
        rows("Metadata", "a topic made by asking", "a name that collides, to be created"),
        r"0\.Topics\.", "docs/decisions/0004-auto-creation-answers-at-once.md",
    ),
    Difference(
        rows("Metadata", "by neither name nor id") + "|" +
        rows("DescribeTopicPartitions", "illegal name 1") + "|" +
        rows("DescribeProducers", "the same partition twice"),
        r"0\.", "docs/differences.md",
    ),
    Difference(
        ".*", r".*\.Configs\.flush\.before\.ack",
        "a key of Ringlog's own: docs/durability.md",
    ),
    Difference(
        ".*", r".*\.Configs\.min\.insync\.replicas\.(ConfigSource|Synonyms)",
        "Kafka's controller sets it for all brokers once eligible leader replicas are on",
    ),
    Difference(
        rows("DescribeConfigs", "a broker's num.network.threads", "the brokers' defaults") +
        "|IncrementalAlterConfigs: .*: (an unknown key|a topic's key)", r"\d\.Results\.1?\.Configs$",
        "keys that are not built are not shown, nor what Kafka's controller sets by itself",
    ),
    Difference(
        rows("AlterConfigs", "all brokers: what was set goes"), r"\d\.",
        "Kafka refuses, for that setting of its controller would go, too",
    ),
    Difference(
        rows("DescribeConfigs", "with documentation"), r".*\.Documentation$",
        "what is not built is not promised",
    ),
    Difference(
        rows("DescribeConfigs", "a broker's node.id") + "|IncrementalAlterConfigs: .*: the node id",
        r".*\.node\.id\.Synonyms", "broker.id is an alias",
    ),
    Difference(
        rows("IncrementalAlterConfigs", "operation 4", "operation -1") +
        "|IncrementalAlterConfigs: .*: (an unknown key|a topic's key)" +
        "|" + rows("AlterConfigs", "the same topic twice"), r"\d",
        "docs/differences.md",
    ),
    Difference(
        "IncrementalAlterConfigs: .*: no effect here, (a throttle|of a listener)",
        r"1\.Results\..*\.(ReadOnly|Synonyms)",
        "Kafka describes these keys as read-only although they can be altered, and lists other "
        "defaults among their synonyms",
    ),
    Difference(
        rows("Fetch", "the same partition twice"), r"0\.Responses",
        "docs/differences.md",
    ),
    Difference(
        "DeleteRecords: .*", r"\d\.Topics\.[^.]+\.Partitions\.[^.]+\.(Offset|LeaderEpoch|Timestamp)$",
        "ListOffsets of the largest timestamp: Kafka gives the offset of a record that is deleted, "
        "here it is one that can be read",
    ),
    Difference(
        rows("Fetch", "partition size below 0", "size below 0", "isolation level 2"), r"0\.",
        "docs/differences.md",
    ),
    Difference(
        rows("ListOffsets", "isolation level 2"), r"0\.",
        "docs/differences.md",
    ),
    Difference(
        rows("Produce", "transactions: each identity: Ongoing"), r"5\.",
        "a rejected batch changes nothing; in Kafka, one with a newer epoch makes the producer's "
        "next batch out of order",
    ),
    Difference(
        rows("InitProducerId", "transactions: the producer itself: Ongoing"), r"[1456]\.",
        "a wrong epoch changes nothing; in Kafka it aborts the current producer's transaction",
    ),
    Difference(
        rows("EndTxn", "after the timeout"), r"2\.ErrorCode$",
        "a commit after a timeout gets INVALID_PRODUCER_EPOCH; Kafka's INVALID_TXN_STATE is fatal",
    ),
    Difference(
        rows("JoinGroup", "no protocols", "an empty protocol type") + "|" +
        rows("TxnOffsetCommit", "too much metadata"), r"\d\.Groups(\.|$)",
        "a rejected first request leaves no empty group behind",
    ),
    Difference(
        "JoinGroup: an unknown (static )?member: a (reconciling|stable) consumer group|" +
        rows("JoinGroup", "a member leaves while it waits",
             "a static member is fenced while it waits"), r"[02]\.MemberId$",
        "a failed JoinGroup always returns the request's member ID; Kafka usually does",
    ),
    Difference(
        rows("OffsetFetch", "member epochs"), r"5\.Groups\.<group>\.ErrorCode$",
        "an epoch without a member ID is UNKNOWN_MEMBER_ID, not UNKNOWN_SERVER_ERROR",
    ),
    Difference(
        rows("ConsumerGroupHeartbeat", "the invalid regex a**", "the invalid regex a{1001}"),
        r"[01]\.", "repetition is limited by the compiled size, not by RE2's syntax rules",
    ),
    Difference(
        rows("WriteTxnMarkers", "transaction version 2, delayed"), r"0\..*\.ErrorCode$",
        "a delayed duplicate of a marker succeeds without effect; Kafka rejects it",
    ),
    Difference(
        rows("ConsumerGroupHeartbeat", "a static member changes protocol twice"),
        r"[024]\..*(Epoch|GenerationId)$|[567]\.",
        "docs/differences.md: every migration rebalances",
    ),
    Difference(
        "DescribeQuorum: .*", r"0\.(\w+\.)?Topics\..*\.(HighWatermark|LeaderEpoch|LogEndOffset)$",
        "the metadata logs have different records and elections",
    ),
    Difference(
        "DescribeQuorum: .*", r"0\.(\w+\.)?Nodes", "a single node has no controller listener",
    ),
    Difference(
        rows("Fetch", "with each grant, as a follower"), r"0\.(All|ClusterAction|cluster)\.",
        "a single node has no followers, and serves an authorized replica's Fetch as a consumer's",
    ),
    Difference(
        rows("JoinGroup", "without ACLs", "with each grant"), r"\d\.(\w+\.)?MemberId$",
        "a failed JoinGroup always returns the request's member ID",
    ),
    Difference(
        rows("ListPartitionReassignments", "without ACLs", "with each grant"),
        r"\d\.(\w+\.)?Topics$", "a denial does not repeat the request's partitions",
    ),
    Difference(
        "SaslHandshake: (mechanism '(PLAIN|SCRAM-SHA-...|OAUTHBEARER)'|twice)", r"1\.",
        "another API between the handshake and authentication closes the connection at once; "
        "Kafka first responds with ILLEGAL_SASL_STATE",
    ),
    Difference(
        rows("SaslAuthenticate", "re-authentication: another mechanism"), r"0\.ErrorCode$|1\.api$|2$",
        "the handshake gets ILLEGAL_SASL_STATE; Kafka accepts it and closes at the next request",
    ),
    Difference(
        r"CreateAcls: (pattern type MATCH|\w+ [01]), and a valid ACL|(Describe|Delete)Acls: \w+ 0",
        r"0\.|1\.Resources$",
        "UNKNOWN, ANY and MATCH are treated like other invalid codes; Kafka closes the connection "
        "or fails the whole request with UNKNOWN_SERVER_ERROR",
    ),
    Difference(
        rows("AlterUserScramCredentials", "an empty salted password"), r"0\.Results\..*\.ErrorCode$",
        "UNACCEPTABLE_CREDENTIAL, not UNKNOWN_SERVER_ERROR",
    ),
    Difference(
        rows("AlterClientQuotas", "controller_mutation_rate"),
        r"0\.Entries\.0\.ErrorCode$|1\..*\.controller_mutation_rate$",
        "quotas that are not enforced are rejected",
    ),
    Difference(
        rows("AlterClientQuotas", "an entity twice"), r"1\.Entries\.0\.Values\.consumer_byte_rate$",
        "a rejected entity is unchanged; Kafka applies its first entry",
    ),
    Difference(
        rows("ShareFetch", "no bytes", "with each grant"), r"0(\.(All|Read))?\.Responses$",
        "every partition that a request names is in its response; Kafka may omit an empty one",
    ),
    Difference(
        rows("AlterShareGroupOffsets", "with each grant"), r"0\.groups\..*\.TopicId$",
        "a denial does not reveal the topic's ID",
    ),
    Difference(
        rows("ShareFetch", "a record limit"), r"2\..*\.AcquiredRecords\.(0\.LastOffset|1)$",
        "adjacent records with the same delivery count are one range",
    ),
)
# Nothing is to be mended.
OPEN = ()
