"""The table: what is asked. Rows come from one file a theme; those at the end spoil a well-formed
request of every API in the same ways."""

from differential import schema
from differential.rows import cluster, configs, produce, reading, topics  # noqa: F401
from differential.rows import features  # noqa: F401
from differential.rows import replicas  # noqa: F401
from differential.rows import classic_groups, consumer_groups, group_admin, offsets  # noqa: F401
from differential.rows import transaction_coordinator, transaction_partitions  # noqa: F401
from differential.rows import acls, delegation_tokens, quotas, sasl, scram_credentials  # noqa: F401
from differential.rows import share_groups, streams_groups  # noqa: F401
from differential.rows import operation  # noqa: F401

# After the first row of every API, which defines its versions.
from differential.rows import authorization  # noqa: F401

# Last, because its final row deletes __consumer_offsets.
from differential.rows import offsets_topic  # noqa: F401
from differential.rows.table import NORMAL, ROWS, table

# Answered by a broker, with an error, where another version closes the connection.
ANSWERS_UNKNOWN_VERSIONS = "ApiVersions"


def spoilt(api, body, versions):
    row = table(api, versions[0], versions[-1])
    first_flexible = schema.message(f"{api}Request").flexible.start
    row("any: bytes after the body", body, change=lambda encoded: encoded + b"\x00\x03\xff")
    if first_flexible <= versions[-1]:
        row("any: unknown tagged fields", body, since=max(first_flexible, versions[0]),
            unknown_tags=True)
    if api == ANSWERS_UNKNOWN_VERSIONS:
        return
    if api != "ListConfigResources":
        row("any: the last byte is missing", body, change=lambda encoded: encoded[:-1])
    row("any: a version too new", body, since=versions[-1], wire_version=versions[-1] + 20)
    row("any: version -1", body, since=versions[-1], wire_version=-1)


for api, (body, versions) in list(NORMAL.items()):
    spoilt(api, body, versions)


def latin1(encoded: bytes) -> bytes:
    """Replaces a marker in an encoded body with text of the same length that is not UTF-8."""
    return encoded.replace(b"gr??e", b"gr\xf6\xdfe")


cluster.row("not UTF-8: software name", lambda w: cluster.client("gr??e"), since=3, change=latin1)
cluster.finds("not UTF-8: key", lambda w: cluster.find("gr??e"), change=latin1)
topics.row("not UTF-8: topic name", lambda w: topics.metadata("gr??e"), change=latin1)
reading.row("not UTF-8: rack", lambda w: reading.fetch(w, reading.filled(w), RackId="gr??e"),
            since=11, change=latin1)
