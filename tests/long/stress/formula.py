"""Small memory budgets for a broker under stress, and the formula of docs/resources.md for them."""

from measure import MIB

REQUEST_SIZE_MAX = 32 * MIB
REQUEST_MEMORY = 64 * MIB
RESPONSE_MEMORY = 32 * MIB
TAIL_CACHE = 32 * MIB
# The terms without a key: recompressing one batch, write buffers, a connection and a partition.
UNPACKED_MAX = 160 * MIB
WRITE_BUFFERS_MAX = 32 * MIB
CONNECTION_SIZE = 16 << 10
PARTITION_SIZE = 32 << 10

SETTINGS: dict[str, object] = {
    "socket.request.max.bytes": REQUEST_SIZE_MAX,
    "shard.request.memory.bytes": REQUEST_MEMORY,
    "shard.response.memory.bytes": RESPONSE_MEMORY,
    "shard.tail.cache.bytes": TAIL_CACHE,
    "shard.journal.bytes": 4 * MIB,
}


def budget(idle_size: int, shard_count: int, notes: dict[str, int]) -> int:
    """Returns the bytes that a broker may take with the connections and partitions in `notes`."""
    configured = REQUEST_MEMORY + RESPONSE_MEMORY + TAIL_CACHE
    connection_count = sum(notes.get(name, 0) for name in ("connections", "readers"))
    return (
        idle_size + shard_count * (configured + UNPACKED_MAX + WRITE_BUFFERS_MAX)
        + connection_count * CONNECTION_SIZE + notes.get("partitions", 0) * PARTITION_SIZE
    )
