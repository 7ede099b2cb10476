//! Binds the `listeners` and determines their advertised endpoints.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ringlog_config::BrokerConfig;
use ringlog_io::{Listener, OneshotReceiver, Reactor, SocketBuffers};
use ringlog_state::metadata::Endpoint;

use crate::shard::ShardError;

/// How long to wait for a port in use. The sockets of a killed process can outlive it briefly.
pub(in crate::server) const PORT_WAIT_MAX: Duration = Duration::from_secs(2);

const PORT_RETRY_PAUSE: Duration = Duration::from_millis(20);

/// How long a connection waits for a broker that has asked to be unfenced.
const UNSERVED_TIME_MAX: Duration = Duration::from_secs(5);

/// Binds all of `listeners`, in their order. They refuse connections until [`listen_on_all`], so
/// that clients try another broker while this one starts (KAFKA-14658).
pub(in crate::server) async fn bind_all(
    reactor: &Reactor,
    config: &BrokerConfig,
) -> Result<Vec<Listener>, ShardError> {
    let buffers = SocketBuffers {
        send_size: config.socket_send_buffer_bytes,
        receive_size: config.socket_receive_buffer_bytes,
    };
    let mut bound = Vec::with_capacity(config.listeners.len());
    for listener in &config.listeners {
        // Only an IPv4 and an IPv6 listener may share a port (KIP-797).
        let on_port = config
            .listeners
            .iter()
            .filter(|other| other.port == listener.port);
        let binding = Binding {
            buffers,
            wait_max: PORT_WAIT_MAX,
            is_dual_stack: listener.port == 0 || on_port.count() == 1,
        };
        let one = binding.bind(reactor, &listener.host, listener.port).await;
        bound.push(one.map_err(|reason| ShardError::Listen {
            listener: listener.to_string(),
            reason,
        })?);
    }
    Ok(bound)
}

/// Starts to listen on the result of [`bind_all`]. May be repeated.
pub(in crate::server) fn listen_on_all(
    config: &BrokerConfig,
    bound: &[Listener],
) -> Result<(), ShardError> {
    for (listener, socket) in config.listeners.iter().zip(bound) {
        socket.listen().map_err(|error| ShardError::Listen {
            listener: listener.to_string(),
            reason: explain(error),
        })?;
    }
    Ok(())
}

/// Listens when `told` signals, before the broker serves. Closes all connections if that lasts too
/// long, and returns only on an error.
pub(in crate::server) async fn listen_early<T>(
    reactor: &Reactor,
    config: &BrokerConfig,
    bound: &[Listener],
    told: OneshotReceiver<()>,
) -> Result<T, ShardError> {
    if told.await.is_none() {
        return std::future::pending().await;
    }
    listen_on_all(config, bound)?;
    reactor.sleep(UNSERVED_TIME_MAX).await;
    loop {
        for listener in bound {
            let closing = async { while listener.accept().await.is_ok() {} };
            reactor.timeout(PORT_RETRY_PAUSE, closing).await;
        }
        reactor.sleep(PORT_RETRY_PAUSE).await;
    }
}

/// Listens on `host`, waiting at most `wait_max` for the port. An empty host, `0.0.0.0` and `::`
/// all mean every IPv4 and IPv6 interface, as in Java. The error gives the cause and the remedy.
pub(in crate::server) async fn bind(
    reactor: &Reactor,
    (host, port): (&str, u16),
    buffers: SocketBuffers,
    wait_max: Duration,
) -> Result<Listener, String> {
    let binding = Binding {
        buffers,
        wait_max,
        is_dual_stack: true,
    };
    let listener = binding.bind(reactor, host, port).await?;
    listener.listen().map_err(explain)?;
    Ok(listener)
}

/// How to bind one listener.
struct Binding {
    buffers: SocketBuffers,
    wait_max: Duration,
    /// Whether a wildcard address covers both IP versions.
    is_dual_stack: bool,
}

impl Binding {
    async fn bind(&self, reactor: &Reactor, host: &str, port: u16) -> Result<Listener, String> {
        let mut address = match host {
            "" => SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)),
            host => resolve(reactor, host, port).await?,
        };
        if self.is_dual_stack && address.ip().is_unspecified() {
            address.set_ip(Ipv6Addr::UNSPECIFIED.into());
            match self.wait_for_port(reactor, address).await {
                // The host may have no IPv6.
                Err(error) if error.kind() != ErrorKind::AddrInUse => {}
                bound => return bound.map_err(explain),
            }
            address.set_ip(Ipv4Addr::UNSPECIFIED.into());
        }
        self.wait_for_port(reactor, address).await.map_err(explain)
    }

    async fn wait_for_port(
        &self,
        reactor: &Reactor,
        address: SocketAddr,
    ) -> std::io::Result<Listener> {
        let deadline = reactor.now() + self.wait_max;
        let is_dual_stack = self.is_dual_stack && address.ip().is_unspecified();
        loop {
            match reactor.bind(address, self.buffers, is_dual_stack) {
                Err(error) if error.kind() == ErrorKind::AddrInUse && reactor.now() < deadline => {
                    reactor.sleep(PORT_RETRY_PAUSE).await;
                }
                bound => return bound,
            }
        }
    }
}

/// Resolves a host and prefers IPv4, as Java does: `localhost` is 127.0.0.1 even if it is also ::1.
async fn resolve(reactor: &Reactor, host: &str, port: u16) -> Result<SocketAddr, String> {
    let addresses = reactor.resolve(host, port).await.map_err(explain)?;
    let first_ipv4 = addresses.iter().find(|address| address.is_ipv4());
    let address = first_ipv4.or(addresses.first()).copied();
    address.ok_or_else(|| format!("{host} has no IP address; use an address of this host"))
}

fn explain(error: std::io::Error) -> String {
    match error.kind() {
        ErrorKind::AddrInUse => {
            "the port is in use; stop the process that listens on it, or choose another port"
                .to_owned()
        }
        ErrorKind::PermissionDenied => {
            format!("{error}; use a port above 1023, or grant CAP_NET_BIND_SERVICE")
        }
        _ => format!("{error}; use an address of this host"),
    }
}

/// Returns each listener's advertised endpoint, or `None` if it is not advertised. An empty host
/// becomes the machine's name, and port 0 the bound port.
pub(in crate::server) fn endpoints(
    reactor: &Reactor,
    config: &BrokerConfig,
    bound: &[SocketAddr],
) -> Arc<[Option<Endpoint>]> {
    let endpoints = config.listeners.iter().zip(bound).map(|(listener, bound)| {
        let mut advertised = config.advertised_listeners.iter();
        let advertised = advertised.find(|advertised| advertised.name == listener.name)?;
        let host = match advertised.host.as_str() {
            "" => reactor.host_name(),
            host => host.to_owned(),
        };
        let port = match advertised.port {
            0 => bound.port(),
            port => port,
        };
        Some(Endpoint {
            listener: listener.name.as_str().into(),
            host: host.into(),
            port,
            security_protocol: config.security_protocol(&listener.name) as i16,
        })
    });
    endpoints.collect()
}

/// Returns `max.connections.per.ip.overrides` with its host names resolved.
pub(in crate::server) async fn ip_overrides(
    reactor: &Reactor,
    config: &BrokerConfig,
) -> Result<BTreeMap<IpAddr, usize>, ShardError> {
    let mut overrides = BTreeMap::new();
    for (host, count) in &config.max_connections_per_ip_overrides {
        let addresses = reactor.resolve(host, 0).await;
        let addresses = addresses.map_err(|error| ShardError::Overrides {
            host: host.clone(),
            reason: error.to_string(),
        })?;
        let of_host = addresses.iter().map(|a| (a.ip().to_canonical(), *count));
        overrides.extend(of_host);
    }
    Ok(overrides)
}
