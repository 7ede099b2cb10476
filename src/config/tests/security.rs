//! Listener protocols, prefixed keys, and the mistakes that must stop a secured node.

use std::sync::Arc;

use super::*;
use crate::{BrokerLevel, DynamicBrokerConfig, SecurityProtocol};

const SECURED: &str = "listeners=IN://h:1,OUT.SIDE://h:2,PLAINTEXT://h:3\n\
    listener.security.protocol.map=IN:ssl,OUT.SIDE:SASL_SSL,PLAINTEXT:PLAINTEXT,A_B:SSL\n\
    ssl.keystore.location=/node.pem\n";

const CLUSTER: &str = "controller.listener.names=CONTROLLER\n\
    listeners=SASL_SSL://b:9092,CONTROLLER://:9093\ncontroller.quorum.voters=1@a:9093,2@b:9093\n\
    listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:SASL_PLAINTEXT\n\
    ssl.keystore.location=/node.pem\nsasl.enabled.mechanisms=PLAIN\n\
    sasl.mechanism.inter.broker.protocol=PLAIN\nsasl.mechanism.controller.protocol=PLAIN\n";

const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n";

fn secured(lines: &str) -> Result<BrokerConfig, String> {
    load(&format!("{SECURED}{lines}"))
}

#[test]
fn every_security_key_reaches_the_listener_properties() {
    for key in table::security_keys() {
        let value = match key.support {
            Support::Only(built_in, _) => built_in[0].to_owned(),
            _ if key.name == "super.users" => "User:a".to_owned(),
            _ => another_value(key),
        };
        let config = secured(&format!("{}={value}", key.name)).unwrap();
        let properties = config.listener_properties("IN");
        assert_eq!(properties.get(key.name), Some(value.as_str()));
    }
}

#[test]
fn prefixed_keys_override_for_their_listener_only() {
    let config = secured(
        "ssl.client.auth=required\nssl.truststore.location=/ca.pem\n\
         listener.name.IN.ssl.truststore.location=\n\
         listener.name.in.ssl.endpoint.identification.algorithm=\n\
         listener.name.out.side.ssl.keystore.location=/out.pem\n\
         listener.name.out.side.scram-sha-256.sasl.jaas.config=entry\n\
         listener.name.out.side.oauthbearer.sasl.oauthbearer.expected.issuer=issuer\n",
    )
    .unwrap();
    assert_eq!(config.settings.warnings(), [""; 0]);
    assert_eq!(config.security_protocol("in"), SecurityProtocol::Ssl);
    let [inside, outside] = ["IN", "OUT.SIDE"].map(|name| config.listener_properties(name));
    for (key, of_inside, of_outside) in [
        ("ssl.keystore.location", Some("/node.pem"), Some("/out.pem")),
        ("ssl.truststore.location", None, Some("/ca.pem")),
        (
            "ssl.endpoint.identification.algorithm",
            Some(""),
            Some("https"),
        ),
        ("ssl.client.auth", Some("required"), Some("none")),
        ("scram-sha-256.sasl.jaas.config", None, Some("entry")),
        ("sasl.oauthbearer.expected.issuer", None, Some("issuer")),
    ] {
        assert_eq!((inside.get(key), outside.get(key)), (of_inside, of_outside));
    }
    let name = outside.full_name("ssl.keystore.location");
    assert_eq!(name, "listener.name.out.side.ssl.keystore.location");
    let own = secured("listener.name.out.side.ssl.client.auth=requested").unwrap();
    let properties = own.listener_properties("OUT.SIDE");
    assert_eq!(properties.get("ssl.client.auth"), Some("requested"));
}

#[test]
fn mistakes_stop_a_secured_node_and_are_warnings_on_an_open_one() {
    for (line, expected) in [
        ("ssl.client.auth=true", "required, requested, none"),
        ("ssl.client.authentication=required", "`ssl.client.auth`?"),
        ("ssl.trustore.location=/a", "`ssl.truststore.location`?"),
        ("listener.name.in.ssl.client.auht=required", "less secure"),
        ("listeners.name.in.ssl.client.auth=required", "less secure"),
        ("listener.name.in.ssl.client.auth=yes", "one of"),
        ("listener.name.inn.ssl.client.auth=required", "called `inn`"),
        ("listener.name.in.plian.sasl.jaas.config=x", "`in.plian`"),
        ("principal.builder.class=my.Builder", "Java classes"),
        (
            "listener.name.in.ssl.engine.factory.class=x",
            "Java classes",
        ),
        (
            "listener.name.in.plain.sasl.server.callback.handler.class=x",
            "Java classes",
        ),
        ("super.users=admin", "User:name"),
        ("super.users=User:a,User:b", "with a comma"),
    ] {
        for base in [SECURED, AUTHORIZER] {
            let error = load(&format!("{base}{line}")).expect_err(line);
            assert!(error.contains(expected), "{line}: {error}");
        }
        let warnings = load(line).unwrap().settings.warnings().join("\n");
        assert!(warnings.contains(expected), "{line}: {warnings}");
    }
    let error = secured("listener.name.a.b.ssl.client.auth=required").unwrap_err();
    assert!(error.contains("as `__`"), "{error}");
}

#[test]
fn a_plaintext_single_node_starts_whatever_the_security_keys_hold() {
    let own = [
        "controller.listener.names=CONTROLLER",
        "listeners=PLAINTEXT://h:1,CONTROLLER://h:2",
        "listener.security.protocol.map=PLAINTEXT:SSL,PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_SSL",
    ];
    let keys = table::security_keys().filter(|key| !key.own && key.name != "authorizer.class.name");
    for key in keys {
        for value in ["", "-1", "x", "${vault:a}"] {
            let line = format!("{}={value}", key.name);
            let prefixed = format!("listener.name.plaintext.{line}");
            let loaded = with_options(&[&own[..], &[&line, &prefixed]].concat());
            assert!(loaded.is_ok(), "{loaded:?}");
        }
    }
    assert!(with_options(&["listener.name.other.anything=1"]).is_ok());
    let config = load("quota.window.num=5").unwrap();
    assert_eq!(config.quota_keys_in_effect(), ["quota.window.num"]);
}

#[test]
fn keys_without_effect_are_warnings_on_a_secured_node() {
    for (lines, expected) in [
        (
            "listener.name.plaintext.ssl.client.auth=required",
            "does not use TLS",
        ),
        (
            "listener.name.a_b.ssl.client.auth=required",
            "no such listener",
        ),
        (
            "listeners=OUT.SIDE://h:1\nssl.client.auth=required",
            "reads only",
        ),
        ("listener.name.in.sasl.kerberos.kinit.cmd=kinit", "Kerberos"),
        ("ssl.protocol=TLSv1.3", "rustls"),
        // Confluent's images pass these on from their environment.
        (
            "ssl.truststore.credentials=a\nssl.truststore.filename=b",
            "unknown key",
        ),
    ] {
        let warnings = secured(lines).unwrap().settings.warnings().join("\n");
        assert!(warnings.contains(expected), "{lines}: {warnings}");
    }
    let rules = secured("ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/").unwrap();
    assert_eq!(rules.settings.warnings(), [""; 0]);
}

#[test]
fn settings_that_admit_more_than_expected_are_warnings() {
    let rules = "sasl.kerberos.principal.to.local.rules";
    let open = format!("{AUTHORIZER}allow.everyone.if.no.acl.found=true\n");
    let tokens = "delegation.token.secret.key=k\n";
    let warnings = |lines: &str| secured(lines).unwrap().settings.warnings().join("\n");
    for (lines, expected) in [
        (format!("{rules}="), format!("`{rules}` is empty")),
        (
            format!("listener.name.out.side.{rules}="),
            format!("side.{rules}` is empty"),
        ),
        (
            format!("listener.name.out.side.gssapi.{rules}=DEFAULT"),
            format!("gssapi.{rules}` applies"),
        ),
        (format!("{open}{tokens}"), "--user-principal".to_owned()),
    ] {
        assert!(warnings(&lines).contains(&expected), "{lines}");
    }
    for lines in [
        format!("{rules}=\nsasl.enabled.mechanisms=PLAIN"),
        format!("{rules}=\nlistener.name.out.side.{rules}=DEFAULT"),
        format!("{AUTHORIZER}{tokens}"),
        open,
    ] {
        assert_eq!(warnings(&lines), "", "{lines}");
    }
}

#[test]
fn no_listener_falls_back_to_plaintext() {
    let map = "listener.security.protocol.map";
    let config = load(CLUSTER).unwrap();
    assert_eq!(config.cluster().inter_broker_listener, "SASL_SSL");
    assert_eq!(
        config.security_protocol("CONTROLLER"),
        SecurityProtocol::SaslPlaintext
    );
    for (line, expected) in [
        (
            format!("{map}=SASL_SSL:SASL_SSL"),
            "CONTROLLER has no security protocol",
        ),
        (
            format!("{map}=SASL_SSL:SASL_SSL,CONTROLLER:TLS"),
            "unknown security protocol",
        ),
        (
            format!("{map}=SASL_SSL:SASL_SSL,SASL_SSL:PLAINTEXT,CONTROLLER:SSL"),
            "a second protocol",
        ),
        (
            "listener.name.sasl_ssl.ssl.keystore.location=".to_owned(),
            "no key store",
        ),
        (
            "security.inter.broker.protocol=SSL".to_owned(),
            "no client listener",
        ),
        (
            "security.inter.broker.protocol=PLAINTEXT".to_owned(),
            "uses SASL_SSL",
        ),
        (
            "sasl.mechanism.controller.protocol=GSSAPI".to_owned(),
            "does not accept",
        ),
        (
            "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512".to_owned(),
            "does not accept",
        ),
    ] {
        let error = load(&format!("{CLUSTER}{line}")).expect_err(&line);
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn the_authorizer_is_enabled_by_its_class() {
    let options = "super.users=User:a; User:CN=b,O=c;\nallow.everyone.if.no.acl.found=true";
    assert_eq!(load(options).unwrap().authorizer(), None);
    let config = load(&format!("{AUTHORIZER}{options}")).unwrap();
    let authorizer = config.authorizer().unwrap();
    assert_eq!(authorizer.super_users, ["User:a", "User:CN=b,O=c"]);
    assert!(authorizer.allow_if_no_acl);
}

#[test]
fn secrets_are_hidden_and_may_be_long() {
    let secret = "hunter2".repeat(10_000);
    let keys = table::security_keys().filter(|key| key.is_sensitive());
    let lines = keys.map(|key| format!("{0}={secret}\nlistener.name.in.{0}={secret}\n", key.name));
    let config = secured(&lines.collect::<String>()).unwrap();
    let properties = config.listener_properties("IN");
    assert_eq!(properties.get("ssl.keystore.key"), Some(secret.as_str()));
    let dynamic = DynamicBrokerConfig::new(Arc::new(config));
    let prefixed = dynamic.describe_ineffective(BrokerLevel::Node);
    assert!(prefixed.contains_key("listener.name.in.ssl.key.password"));
    let change = overrides(&[("listener.name.in.ssl.key.password", "hunter2")]);
    let shown = format!(
        "{dynamic:?} {properties:?} {prefixed:?} {:?} {:?} {:?}",
        dynamic.describe_broker(),
        dynamic.check(BrokerLevel::Node, &change).unwrap_err(),
        secured("listener.name.other.ssl.key.password=hunter2").unwrap_err(),
    );
    assert!(!shown.contains("hunter2"));
}
