//! The lines of the startup banner that say how the listeners are protected.

use std::net::{IpAddr, SocketAddr};

use ringlog_config::{BrokerConfig, SecurityProtocol};

struct Listener {
    name: String,
    address: String,
    is_loopback: bool,
}

/// Describes the protection of the bound client listeners and of a cluster's controller listener.
pub fn describe(config: &BrokerConfig, bound: &[(String, SocketAddr)]) -> Vec<String> {
    let listeners = listeners(config, bound);
    let protocol = |listener: &Listener| config.security_protocol(&listener.name);
    let is_plaintext = |listener: &Listener| protocol(listener) == SecurityProtocol::Plaintext;
    let has_authorizer = config.authorizer().is_some();
    if !has_authorizer && listeners.iter().all(is_plaintext) {
        return vec![match listeners.iter().find(|it| !it.is_loopback) {
            None => "no TLS, no authentication: only local programs can connect".to_owned(),
            Some(Listener { address, .. }) => format!(
                "NO TLS, NO AUTHENTICATION: anyone who can reach {address} can read and write"
            ),
        }];
    }
    let (mut parts, mut warnings) = (Vec::new(), Vec::new());
    for listener in &listeners {
        let (Listener { name, address, .. }, protocol) = (listener, protocol(listener));
        let properties = config.listener_properties(name);
        let client_auth = properties.get("ssl.client.auth").unwrap_or_default();
        let is_mutual = protocol.has_tls() && client_auth.eq_ignore_ascii_case("required");
        let certificates = if is_mutual { " (mutual TLS)" } else { "" };
        parts.push(format!("{name} uses {}{certificates}", protocol.name()));
        if listener.is_loopback {
            continue;
        }
        if !is_mutual && !protocol.has_sasl() {
            warnings.push(format!(
                "NO AUTHENTICATION on {name}: anyone who can reach {address} is User:ANONYMOUS"
            ));
        }
        if !protocol.has_tls() {
            warnings.push(format!("NO TLS on {name}: its traffic is not encrypted"));
        }
    }
    let authorizer = if has_authorizer {
        "ACLs are enforced"
    } else {
        "no authorizer, so every client may do everything"
    };
    warnings.insert(0, format!("{}; {authorizer}", parts.join(", ")));
    warnings
}

fn listeners(config: &BrokerConfig, bound: &[(String, SocketAddr)]) -> Vec<Listener> {
    let clients = bound.iter().map(|(name, address)| Listener {
        name: name.clone(),
        address: address.to_string(),
        is_loopback: address.ip().is_loopback(),
    });
    let cluster = config.cluster();
    let controller = (cluster.controller_listener).filter(|_| cluster.names_other_nodes);
    let controller = controller.map(|it| Listener {
        is_loopback: is_loopback(&it.host),
        address: format!("{}:{}", it.host, it.port),
        name: it.name,
    });
    clients.chain(controller).collect()
}

/// Returns whether a host is a loopback address or `localhost`, without resolving it.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(settings: &str, address: &str) -> Vec<String> {
        let settings: Vec<_> = settings.split(' ').map(str::to_owned).collect();
        let config = BrokerConfig::load(None, &settings).unwrap();
        let name = config.listeners[0].name.clone();
        describe(&config, &[(name, address.parse().unwrap())])
    }

    #[test]
    fn only_reachable_listeners_without_protection_get_warnings() {
        let plaintext = "listeners=PLAINTEXT://127.0.0.1:9092";
        assert!(described(plaintext, "127.0.0.1:9092")[0].starts_with("no TLS"));
        assert!(described(plaintext, "0.0.0.0:9092")[0].starts_with("NO TLS, NO AUTH"));
        let tls = "listeners=SSL://127.0.0.1:9092 ssl.keystore.location=k ssl.keystore.type=PEM";
        assert_eq!(described(tls, "127.0.0.1:9092").len(), 1);
        assert!(described(tls, "0.0.0.0:9092")[1].starts_with("NO AUTHENTICATION on SSL"));
        let mutual = format!("{tls} ssl.client.auth=required ssl.truststore.location=t");
        assert_eq!(
            described(&mutual, "0.0.0.0:9092"),
            ["SSL uses SSL (mutual TLS); no authorizer, so every client may do everything"]
        );
    }
}
