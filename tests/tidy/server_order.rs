//! The order of the server's files and folders: each imports only earlier ones.

use super::floors::Order;

pub(super) const ORDER: Order = Order {
    folder: "src/broker/server/",
    listed_in: "tests/tidy/server_order.rs",
    exempts_tests: false,
    cycles: &[],
    entries: &[
        "frame_buffer",
        "process",
        "request_memory",
        "response_memory",
        "close_reason",
        "answer",
        "creators",
        "audit",
        "telemetry",
        "listeners",
        "quotas",
        "security",
        "session",
        "moves",
        "node",
        "connection_memory",
        "call",
        "authentication",
        "replication_stream",
        "handlers",
        "dispatch",
        "connection",
        "connections",
        "acceptor",
        "monitor",
        "shard_body",
        "broker",
    ],
};
