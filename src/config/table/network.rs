//! Listeners, connections, requests.

use super::super::key::{Key, Kind, Valid};

pub(super) const KEYS: &[Key] = &[
    Key::broker("listeners", Kind::StringList)
        .default("PLAINTEXT://127.0.0.1:9092")
        .doc(
            "The addresses to listen on, as a comma-separated list of `NAME://host:port`. An \
             empty host means all interfaces. The default is loopback only, because a PLAINTEXT \
             listener has no authentication.",
        ),
    Key::broker("advertised.listeners", Kind::StringList).doc(
        "The addresses that clients are given, with the same names as in `listeners`. If not \
             set or empty, `listeners` applies.",
    ),
    Key::broker("advertised.localhost.clients", Kind::StringList)
        .own()
        .doc(
            "The IP addresses of clients that are given `localhost` instead of this machine's \
             name, because they connect through a forwarded port. It applies only to a sole \
             broker, and to listeners whose advertised host is empty.",
        ),
    Key::broker("listener.security.protocol.map", Kind::StringList)
        .default("PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL")
        .doc(
            "The security protocol of each listener, as `NAME:PROTOCOL`. The protocols are \
             PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL.",
        ),
    Key::broker("controller.listener.names", Kind::StringList).doc(
        "The names of the controller's listeners. A cluster node with the controller role opens \
         the first of them that is in `listeners`. A single node opens none.",
    ),
    Key::broker("socket.request.max.bytes", Kind::Int)
        .default("104857600")
        .valid(Valid::AtLeast(1))
        .doc(
            "The maximum size of a request, excluding its size prefix. The broker closes a \
             connection that sends a larger one.",
        ),
    Key::broker("connections.max.idle.ms", Kind::Long)
        .default("600000")
        .doc(
            "The time without a request after which a connection is closed. A negative value \
             keeps idle connections open.",
        ),
    Key::broker("max.connections", Kind::Int)
        .dynamic()
        .default("2147483647")
        .valid(Valid::AtLeast(0))
        .doc(
            "The maximum number of connections to the broker. Further connections wait until one \
             closes.",
        ),
    Key::broker("max.connection.creation.rate", Kind::Int)
        .dynamic()
        .default("2147483647")
        .valid(Valid::AtLeast(0))
        .doc(
            "The maximum number of new client connections per second. Further connections wait. \
             With the prefix `listener.name.<listener>.`, it is an additional limit for one \
             listener.",
        ),
    Key::broker("max.connections.per.ip", Kind::Int)
        .dynamic()
        .default("2147483647")
        .valid(Valid::AtLeast(0))
        .doc(
            "The maximum number of connections from one address. Further connections are closed \
             immediately.",
        ),
    Key::broker("max.connections.per.ip.overrides", Kind::String)
        .default("")
        .doc(
            "Connection limits for individual addresses or host names, as a comma-separated list \
             of `host:count`. Names are resolved at startup.",
        ),
    Key::broker("socket.send.buffer.bytes", Kind::Int)
        .default("-1")
        .valid(Valid::AtLeast(-1))
        .doc(
            "The SO_SNDBUF size of connections. -1 lets the kernel tune it. Kafka's default of \
             102400 slows down large responses.",
        ),
    Key::broker("socket.receive.buffer.bytes", Kind::Int)
        .default("-1")
        .valid(Valid::AtLeast(-1))
        .doc(
            "The SO_RCVBUF size of connections. -1 lets the kernel tune it. Kafka's default is \
             102400.",
        ),
    Key::broker("queued.max.request.bytes", Kind::Long)
        .default("-1")
        .doc(
            "The total size of in-flight requests at which the broker stops reading from \
             connections. It is divided evenly among the shards, each of which is also limited by \
             `shard.request.memory.bytes`. A larger request is admitted when it is the only one. \
             A value below 1 disables this limit.",
        ),
    Key::broker("metrics.listener", Kind::String)
        .own()
        .default("127.0.0.1:9640")
        .doc(
            "The `host:port` of the HTTP server for `/metrics` (Prometheus) and `/status` (JSON). \
             An empty value disables the server. It has no authentication. By default, voters on \
             one host use consecutive ports, and other nodes of a loopback cluster a free port.",
        ),
    Key::broker("metrics.client.telemetry.enable", Kind::Boolean)
        .own()
        .default("false")
        .doc("Whether clients may send their own metrics (KIP-714) for `ringlog profile`."),
    Key::broker("telemetry.max.bytes", Kind::Int)
        .default("1048576")
        .valid(Valid::AtLeast(1))
        .doc("The maximum size of the metrics in one push of a client."),
    Key::broker("metrics.profiling.enable", Kind::Boolean)
        .own()
        .default("true")
        .doc(
            "Whether the shards record their slowest requests. If false, `/slow-requests` and \
             `ringlog profile` are unavailable.",
        ),
    Key::broker("metrics.profiling.remote.enable", Kind::Boolean)
        .own()
        .default("false")
        .doc(
            "Whether the profiling routes, which name clients and their addresses, are also \
             served to clients that do not connect from a loopback address.",
        ),
];
