//! Validation of the security keys. Files and credentials are checked when `security` loads them.
//!
//! Release 0.1.0 ignored these keys, and its files must still start. An invalid security key is
//! therefore an error only if a listener uses TLS or SASL, or if the authorizer is enabled.

use super::logins::{CONTROLLER_MECHANISM, INTER_BROKER_MECHANISM};
use super::per_listener::PREFIX;
use super::{
    AUTHORIZER, CLIENT_AUTH, KERBEROS_RULES_KEY, PROTOCOL_MAP, SecurityProtocol,
    enabled_mechanisms, properties_of, protocol_of, super_users, used_listeners,
};
use crate::broker::{connection_rate, listener};
use crate::cluster::{ClusterConfig, INTER_BROKER_NAME, OwnListeners};
use crate::error::{ConfigError, ConfigErrors, printable};
use crate::settings::{Settings, Source};
use crate::table;

type Checked = Result<(), ConfigErrors>;

pub(crate) const INTER_BROKER_PROTOCOL: &str = "security.inter.broker.protocol";

const PROTOCOLS: &str = "PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";

/// Validates the keys of every node, and adds a warning for each key that has no effect.
pub(crate) fn check_on_load(settings: &mut Settings) -> Checked {
    let clients = OwnListeners::read(settings).for_clients;
    for listener in &clients {
        check_listener(settings, &listener.name)?;
    }
    // A single node opens no controller listener, so only `check_cluster` considers that one.
    let is_secured = clients.iter().any(|it| is_secured(settings, &it.name));
    let used = Used::read(settings);
    let errors = mistakes(settings, &used);
    if (is_secured || used.has_authorizer) && !errors.is_empty() {
        return Err(ConfigErrors(errors));
    }
    let note = "ignored, because no listener uses TLS or SASL and ACLs are disabled";
    let mut warnings = without_effect(settings, &used);
    warnings.extend(
        used.names
            .iter()
            .filter_map(|it| kerberos_rules_warning(settings, it)),
    );
    warnings.extend(token_warning(settings, &used));
    warnings.extend(errors.iter().map(|error| format!("{error} ({note})")));
    for warning in warnings {
        settings.warn(warning);
    }
    Ok(())
}

fn is_secured(settings: &Settings, listener: &str) -> bool {
    protocol_of(settings, listener).is_some_and(|it| it != SecurityProtocol::Plaintext)
}

/// Returns the mistakes that stop a node which uses security.
fn mistakes(settings: &Settings, used: &Used) -> Vec<ConfigError> {
    let checks = [check_super_users(settings), check_duplicates(settings)];
    let found = checks.into_iter().filter_map(Result::err);
    let found = found.chain(unknown_listeners(settings, used));
    let invalid = settings.invalid_security_values().iter().cloned();
    invalid.chain(found.flat_map(|errors| errors.0)).collect()
}

fn check_duplicates(settings: &Settings) -> Checked {
    let mut entries = (settings.list(PROTOCOL_MAP).iter()).filter_map(|it| it.split_once(':'));
    let is_replaced = |(name, protocol): (&str, &str)| {
        SecurityProtocol::parse(protocol) != protocol_of(settings, name.trim())
    };
    if entries.any(is_replaced) {
        let reason = "a later entry gives a listener a second protocol".to_owned();
        Err(settings.mistake(PROTOCOL_MAP, reason, "list each listener once"))
    } else {
        Ok(())
    }
}

/// The security features that the node uses.
struct Used {
    /// The names of the client and controller listeners.
    names: Vec<String>,
    protocols: Vec<SecurityProtocol>,
    has_authorizer: bool,
}

impl Used {
    fn read(settings: &Settings) -> Used {
        let names = used_listeners(settings);
        let protocols = names.iter().filter_map(|name| protocol_of(settings, name));
        Used {
            protocols: protocols.collect(),
            names,
            has_authorizer: settings.text_if_set(AUTHORIZER).is_some(),
        }
    }

    fn has_tls(&self) -> bool {
        self.protocols.iter().any(|protocol| protocol.has_tls())
    }

    fn has_sasl(&self) -> bool {
        self.protocols.iter().any(|protocol| protocol.has_sasl())
    }

    fn has_listener(&self, name: &str) -> bool {
        self.names.iter().any(|it| it.eq_ignore_ascii_case(name))
    }
}

/// Checks that a listener which this node opens has a protocol, and a key store if it needs one.
fn check_listener(settings: &Settings, name: &str) -> Checked {
    if !required_protocol(settings, name)?.has_tls() {
        return Ok(());
    }
    let properties = properties_of(settings, name);
    let keys = ["ssl.keystore.location", "ssl.keystore.key"];
    if keys.iter().any(|key| properties.get(key).is_some()) {
        return Ok(());
    }
    let reason = format!("listener {name} uses TLS but has no key store");
    let advice = format!(
        "set `ssl.keystore.location` or `{PREFIX}{}.ssl.keystore.location` to a PEM, PKCS#12 \
         or JKS file",
        name.to_ascii_lowercase()
    );
    Err(settings.mistake("listeners", reason, &advice))
}

fn required_protocol(settings: &Settings, name: &str) -> Result<SecurityProtocol, ConfigErrors> {
    let protocols = listener::parse_protocols(settings.list(PROTOCOL_MAP))
        .map_err(|(reason, advice)| settings.mistake(PROTOCOL_MAP, reason, advice))?;
    let Some(protocol) = protocols.get(name) else {
        let reason = format!("listener {name} has no security protocol");
        let advice = format!("add `{name}:PROTOCOL` to `{PROTOCOL_MAP}`, with {PROTOCOLS}");
        return Err(settings.mistake("listeners", reason, &advice));
    };
    SecurityProtocol::parse(protocol).ok_or_else(|| {
        let reason = format!("listener {name} has an unknown security protocol");
        settings.mistake(PROTOCOL_MAP, reason, &format!("use {PROTOCOLS}"))
    })
}

/// Reports prefixed keys whose listener is not even in the protocol map. The name is probably
/// misspelled, so the intended listener would run without the setting.
fn unknown_listeners<'a>(
    settings: &'a Settings,
    used: &'a Used,
) -> impl Iterator<Item = ConfigErrors> + 'a {
    let is_known = |name: &str| used.has_listener(name) || protocol_of(settings, name).is_some();
    let names = settings.per_listener().map(|(name, _)| name);
    names
        .filter(move |name| !is_known(&name.listener) && name.key.name != connection_rate::NAME)
        .map(move |name| {
            let listener = printable(&name.listener);
            let advice = if is_known(&name.listener.replace('.', "_")) {
                "in an environment variable, write `_` in a listener name as `__`"
            } else {
                "correct the listener and mechanism in the key, or remove the key"
            };
            let reason = format!("there is no listener called `{listener}`");
            settings.mistake(&name.full_name(), reason, advice)
        })
}

fn check_super_users(settings: &Settings) -> Checked {
    let is_principal = |entry: &str| entry.split_once(':').is_some();
    let reason = super_users(settings)
        .enumerate()
        .find_map(|(index, entry)| {
            let number = index + 1;
            if !is_principal(entry) {
                return Some(format!("entry {number} is not of the form User:name"));
            }
            let mut later = entry.split(',').skip(1);
            later
                .any(|part| part.trim().starts_with("User:"))
                .then(|| format!("entry {number} joins several principals with a comma"))
        });
    let advice = "write, for example, User:admin;User:broker";
    reason.map_or(Ok(()), |reason| {
        Err(settings.mistake("super.users", reason, advice))
    })
}

/// Returns a warning for each key that suggests a protection which the node does not have.
fn without_effect(settings: &Settings, used: &Used) -> Vec<String> {
    let reason = |key: &str, has_tls: bool, has_sasl: bool| {
        // OAUTHBEARER may verify the token issuer's HTTPS server with the trust store.
        let is_for_oauth = has_sasl && key.starts_with("ssl.truststore.");
        if key.starts_with("ssl.") && !has_tls && !is_for_oauth {
            Some("TLS")
        } else if (key.starts_with("sasl.") || key == "connections.max.reauth.ms") && !has_sasl {
            Some("SASL")
        } else {
            None
        }
    };
    let mut warnings = Vec::new();
    let mut warn = |source: &Source, name: &str, reason: &str| {
        if let Source::Broker(place) = source {
            warnings.push(format!("{place}: `{name}` has no effect: {reason}"));
        }
    };
    for setting in table::security_keys().filter_map(|key| settings.get(key.name)) {
        let (name, source) = (setting.key.name, &setting.source);
        let is_for_acls = ["super.users", "allow.everyone.if.no.acl.found"].contains(&name);
        if let Some(missing) = reason(name, used.has_tls(), used.has_sasl()) {
            warn(source, name, &format!("no listener uses {missing}"));
        } else if is_for_acls && !used.has_authorizer {
            let reason = format!("`{AUTHORIZER}` is not set, so every client has full access");
            warn(source, name, &reason);
        } else if name == CLIENT_AUTH
            && settings.text(CLIENT_AUTH) != "none"
            && !used.protocols.contains(&SecurityProtocol::Ssl)
        {
            let reason = format!("a SASL_SSL listener reads only `{PREFIX}<listener>.{name}`");
            warn(source, name, &reason);
        }
    }
    for (name, setting) in settings.per_listener() {
        let Some(protocol) = protocol_of(settings, &name.listener) else {
            if name.key.name == connection_rate::NAME {
                warn(
                    &setting.source,
                    &name.full_name(),
                    "this node has no such listener",
                );
            }
            continue;
        };
        let reason = if used.has_listener(&name.listener) {
            reason(name.key.name, protocol.has_tls(), protocol.has_sasl())
                .map(|missing| format!("the listener does not use {missing}"))
        } else {
            Some("this node has no such listener".to_owned())
        };
        if let Some(reason) = reason {
            warn(&setting.source, &name.full_name(), &reason);
        }
    }
    warnings
}

/// Reports rules that admit principals which Kafka rejects. Release 0.7.0 applies them, so they
/// cannot be errors.
fn kerberos_rules_warning(settings: &Settings, listener: &str) -> Option<String> {
    let is_kerberos = |name: &String| name.trim().eq_ignore_ascii_case("GSSAPI");
    if !protocol_of(settings, listener)?.has_sasl()
        || !enabled_mechanisms(settings, listener)
            .iter()
            .any(is_kerberos)
    {
        return None;
    }
    let properties = properties_of(settings, listener);
    let prefixed = format!("gssapi.{KERBEROS_RULES_KEY}");
    if properties.get(&prefixed).is_some() {
        let name = properties.full_name(&prefixed);
        return Some(format!(
            "`{name}` applies, but Kafka ignores it and may reject principals that this node \
             admits; remove `gssapi.` from the key if its rules are intended"
        ));
    }
    let name = properties.full_name(KERBEROS_RULES_KEY);
    properties.get(KERBEROS_RULES_KEY).is_none().then(|| {
        format!(
            "`{name}` is empty, so listener {listener} admits every principal of the default \
             realm, while Kafka admits none; set it to DEFAULT, or to the intended rules"
        )
    })
}

fn token_warning(settings: &Settings, used: &Used) -> Option<String> {
    let is_open = used.has_authorizer && settings.boolean("allow.everyone.if.no.acl.found");
    (is_open && settings.is_set("delegation.token.secret.key")).then(|| {
        "with `allow.everyone.if.no.acl.found=true`, any user can create and read the delegation \
         tokens of any other, including super users, unless ACLs cover them; set it to false, or \
         run `ringlog acl add --allow User:ADMIN --operation all --cluster --user-principal '*' \
         --delegation-token '*'`"
            .to_owned()
    })
}

/// Validates the security of the connections between the nodes of a cluster.
pub(crate) fn check_cluster(settings: &Settings, cluster: &ClusterConfig) -> Checked {
    let controller = &cluster.controller_listener_name;
    let used = Used::read(settings);
    let errors = mistakes(settings, &used);
    if (used.has_tls() || used.has_sasl()) && !errors.is_empty() {
        return Err(ConfigErrors(errors));
    }
    let protocols = listener::parse_protocols(settings.list(PROTOCOL_MAP))
        .map_err(|(reason, advice)| settings.mistake(PROTOCOL_MAP, reason, advice))?;
    // The entries of the default map say nothing about the operator's intention.
    let clients = OwnListeners::read(settings).for_clients;
    let intends_security = protocols.iter().any(|(name, protocol)| {
        protocol != "PLAINTEXT" && (name != protocol || clients.iter().any(|it| it.name == *name))
    });
    if intends_security || protocols.contains_key(controller) {
        required_protocol(settings, controller)?;
        if cluster.is_controller {
            check_listener(settings, controller)?;
        }
        check_mechanism(
            settings,
            CONTROLLER_MECHANISM,
            controller,
            cluster.is_controller,
        )?;
    }
    if cluster.is_broker {
        let name = &cluster.inter_broker_listener;
        check_inter_broker_protocol(settings, name)?;
        check_mechanism(settings, INTER_BROKER_MECHANISM, name, true)?;
    }
    Ok(())
}

fn check_inter_broker_protocol(settings: &Settings, listener: &str) -> Checked {
    let wanted = settings.text(INTER_BROKER_PROTOCOL);
    let actual = protocol_of(settings, listener).unwrap_or(SecurityProtocol::Plaintext);
    if !settings.is_set(INTER_BROKER_PROTOCOL)
        || wanted.is_empty()
        || SecurityProtocol::parse(wanted) == Some(actual)
    {
        return Ok(());
    }
    let reason = format!(
        "the inter-broker listener {listener} uses {}",
        actual.name()
    );
    let advice = format!("remove the key, and select the listener with `{INTER_BROKER_NAME}`");
    Err(settings.mistake(INTER_BROKER_PROTOCOL, reason, &advice))
}

/// Checks the mechanism with which this node connects to `listener` on other nodes. If the node
/// opens that listener too, it must accept the mechanism.
fn check_mechanism(settings: &Settings, key: &str, listener: &str, is_own: bool) -> Checked {
    if !protocol_of(settings, listener).is_some_and(SecurityProtocol::has_sasl) {
        return Ok(());
    }
    let mechanism = settings.text(key);
    let properties = properties_of(settings, listener);
    let enabled_key = "sasl.enabled.mechanisms";
    let mut enabled = properties.get(enabled_key).unwrap_or_default().split(',');
    if is_own && !enabled.any(|it| it.eq_ignore_ascii_case(mechanism)) {
        let reason = format!("listener {listener} does not accept this mechanism");
        let advice = format!("add it to `{}`", properties.full_name(enabled_key));
        return Err(settings.mistake(key, reason, &advice));
    }
    Ok(())
}
