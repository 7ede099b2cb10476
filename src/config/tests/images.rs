//! The variables of Kafka's container images, and JAAS files.

use std::io::ErrorKind;
use std::path::Path;

use super::super::jaas::{self, LoginModule};
use super::super::{Host, Inputs, Variables};
use super::*;

const PLAIN: &str = LoginModule::Plain.class();
const SASL: &str = "listeners=A://h:1,B://h:2\n\
    listener.security.protocol.map=A:SASL_PLAINTEXT,B:SASL_PLAINTEXT\n";
const JAAS_OPTION: &str = "KAFKA_OPTS=-Xmx1G -Djava.security.auth.login.config=/jaas.conf";

/// Loads with `--env`. Variables and files are given as `name=content`; a file whose content is
/// `unreadable` cannot be read.
fn start(text: &str, variables: &[&str], files: &[&str]) -> Result<BrokerConfig, String> {
    let pairs = variables.iter().map(|it| it.split_once('=').unwrap());
    let variables: Variables = pairs.map(|(k, v)| (k.into(), v.into())).collect();
    let read_file = |path: &Path| {
        let mut pairs = files.iter().map(|it| it.split_once('=').unwrap());
        match pairs.find(|(name, _)| Path::new(name) == path) {
            Some((_, "unreadable")) => Err(ErrorKind::PermissionDenied.into()),
            Some((_, content)) => Ok(content.into()),
            None => Err(ErrorKind::NotFound.into()),
        }
    };
    let loaded = BrokerConfig::from_inputs(Inputs {
        file: Some(("f", text)),
        host: Some(Host {
            variables: &variables,
            variables_are_settings: true,
            read_file: &read_file,
        }),
        overrides: &[],
    });
    loaded.map_err(|errors| errors.to_string())
}

fn property(config: &BrokerConfig, listener: &str, key: &str) -> String {
    let properties = config.listener_properties(listener);
    properties.get(key).unwrap_or_default().to_owned()
}

/// Returns the JAAS options of a mechanism as `name=value`, separated by spaces.
fn login(config: &BrokerConfig, listener: &str, mechanism: &str) -> String {
    let entry = property(config, listener, &format!("{mechanism}.{}", jaas::KEY));
    let options = jaas::parse(&entry).unwrap_or_default();
    let options = options.iter().map(|(name, it)| format!("{name}={it}"));
    options.collect::<Vec<_>>().join(" ")
}

fn warnings(config: &BrokerConfig) -> String {
    config.settings.warnings().join("\n")
}

#[test]
fn variables_have_the_escapes_of_a_properties_file() {
    for (value, expected, warns) in [
        (r"a\\w\u00e4\tb", "a\\wä\tb", false),
        ("a \\\r\n  b\\\n", "a b", false),
        ("a\nb", "a\nb", false),
        (r"a\w", "aw", true),
    ] {
        let config = start("", &[&format!("KAFKA_BROKER_RACK={value}")], &[]).unwrap();
        assert_eq!(config.cluster().rack.as_deref(), Some(expected));
        assert_eq!(warnings(&config).contains("backslash is dropped"), warns);
    }
    for value in [r"hunter2\", r"hunter2\users"] {
        let error = start("", &[&format!("KAFKA_SSL_KEY_PASSWORD={value}")], &[]).unwrap_err();
        assert!(error.contains("backslash") && !error.contains("hunter2"));
        assert!(start("", &[&format!("KAFKA_OTHER={value}")], &[]).is_ok());
    }
}

#[test]
fn a_listener_name_in_a_variable_keeps_its_underscores() {
    let text = "listeners=SASL_SSL://h:1,SASL://h:2\nssl.keystore.location=/all\n\
                listener.security.protocol.map=SASL_SSL:SASL_SSL,SASL:SSL";
    let variables = [
        "KAFKA_LISTENER_NAME_SASL_SSL_SSL_KEYSTORE_LOCATION=/both",
        "KAFKA_LISTENER_NAME_SASL_SSL_KEYSTORE_LOCATION=/one",
    ];
    let config = start(text, &variables, &[]).unwrap();
    let store = |listener| property(&config, listener, "ssl.keystore.location");
    assert_eq!([store("SASL_SSL"), store("SASL")], ["/both", "/one"]);
}

#[test]
fn listeners_follow_the_advertised_ones_unless_they_were_chosen() {
    let official = "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://h:19092";
    let other = "listeners=OTHER://:1";
    for (text, variables, expected) in [
        ("", &[official][..], "PLAINTEXT://0.0.0.0:19092"),
        (other, &[official], "PLAINTEXT://0.0.0.0:19092"),
        (
            "listeners=PLAINTEXT://lo:1",
            &[official],
            "PLAINTEXT://lo:1",
        ),
        (
            "",
            &[official, "KAFKA_LISTENERS=PLAINTEXT://lo:1"],
            "PLAINTEXT://lo:1",
        ),
        (
            "",
            &["KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://h:19092"],
            "PLAINTEXT://:9092",
        ),
        (
            "advertised.listeners=PLAINTEXT://h:1",
            &[],
            "PLAINTEXT://127.0.0.1:9092",
        ),
    ] {
        let config = start(text, variables, &[]).unwrap();
        assert_eq!(config.settings.list("listeners"), [expected], "{text}");
    }
}

#[test]
fn the_official_images_stores_are_in_its_secrets_directory() {
    let variables = [
        "KAFKA_ADVERTISED_LISTENERS=SSL://h:9093",
        "KAFKA_SSL_KEYSTORE_FILENAME=node.jks",
        "KAFKA_SSL_KEYSTORE_CREDENTIALS=creds",
        "KAFKA_SSL_TRUSTSTORE_FILENAME=ca.jks",
        "KAFKA_SSL_TRUSTSTORE_LOCATION=/own.jks",
    ];
    let config = start("", &variables, &["/etc/kafka/secrets/creds=hunter2\r\n"]).unwrap();
    for (key, expected) in [
        ("ssl.keystore.location", "/etc/kafka/secrets/node.jks"),
        ("ssl.keystore.password", "hunter2"),
        ("ssl.truststore.location", "/own.jks"),
        ("ssl.client.auth", "none"),
    ] {
        assert_eq!(property(&config, "SSL", key), expected);
    }
    assert!(warnings(&config).contains("KAFKA_SSL_TRUSTSTORE_FILENAME has no effect"));
    let mistaken = [variables[0], "KAFKA_SSL_KEY_CREDENTIALS=hunter2"];
    let error = start("", &mistaken, &[]).unwrap_err();
    assert!(error.contains("cannot read") && !error.contains("hunter2"));
}

#[test]
fn bitnamis_stores_and_client_authentication_apply() {
    let variables = [
        "KAFKA_CFG_LISTENERS=A://h:1,B://h:2",
        "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=A:SSL,B:SSL",
        "KAFKA_CERTIFICATE_PASSWORD_FILE=/password",
        "KAFKA_TLS_B_CLIENT_AUTH=none",
    ];
    let files = [
        "/password=hunter2\n",
        "/bitnami/kafka/config/certs/kafka.keystore.jks=",
        "/opt/bitnami/kafka/config/certs/kafka.truststore.jks=",
        "/bitnami/kafka/config/certs/kafka.keystore.key=KEY",
        "/bitnami/kafka/config/certs/kafka.keystore.pem=CHAIN",
    ];
    let config = start("", &variables, &files).unwrap();
    assert_eq!(warnings(&config), "");
    let get = |key| property(&config, "A", key);
    assert_eq!(get("ssl.keystore.location") + "=", files[1]);
    assert_eq!(get("ssl.truststore.location") + "=", files[2]);
    assert_eq!(get("ssl.truststore.password"), "hunter2");
    assert_eq!(get("ssl.client.auth"), "required");
    assert_eq!(property(&config, "B", "ssl.client.auth"), "none");
    let pem = [&variables[..], &["KAFKA_TLS_TYPE=PEM"]].concat();
    let config = start("ssl.client.auth=requested", &pem, &files).unwrap();
    let keys = ["ssl.keystore.key", "ssl.key.password", "ssl.client.auth"];
    let values = keys.map(|key| property(&config, "A", key));
    assert_eq!(values, ["KEY", "hunter2", "requested"]);
    let error = start("", &variables, &files[1..]).unwrap_err();
    assert!(error.contains("PASSWORD_FILE: cannot read"), "{error}");
}

#[test]
fn bitnamis_users_reach_only_their_listeners() {
    let text = "listeners=A://h:1,B://h:2,C://h:3\ncontroller.listener.names=C\n\
        listener.security.protocol.map=A:SASL_PLAINTEXT,B:SASL_PLAINTEXT,C:SASL_PLAINTEXT\n\
        inter.broker.listener.name=B\nsasl.mechanism.inter.broker.protocol=SCRAM-SHA-512\n\
        sasl.mechanism.controller.protocol=PLAIN\ncontroller.quorum.voters=1@h:3,2@i:3";
    let variables = [
        "KAFKA_CLIENT_USERS=a, b",
        r#"KAFKA_CLIENT_PASSWORDS=hunter2;x"\y"#,
        "KAFKA_INTER_BROKER_PASSWORD=i",
        "KAFKA_CONTROLLER_USER=c",
        "KAFKA_CONTROLLER_PASSWORD=d",
    ];
    let config = start(text, &variables, &[]).unwrap();
    assert_eq!(warnings(&config), "");
    let (clients, own) = (r#"user_a=hunter2 user_b=x"\y"#, "password=i username=user");
    assert_eq!(login(&config, "A", "plain"), clients);
    assert!(login(&config, "B", "plain").contains("user_user=i"));
    assert_eq!(login(&config, "B", "scram-sha-512"), own);
    let controller = login(&config, "C", "plain");
    assert_eq!(controller, "password=d user_c=d username=c");
    assert_eq!(property(&config, "C", "sasl.enabled.mechanisms"), "PLAIN");
    let users = config.first_scram_users().iter();
    let users: Vec<_> = (users.map(|it| format!("{}{}", it.name, &it.mechanism[10..]))).collect();
    assert_eq!(users, ["a256", "b256", "a512", "b512", "user512"]);
    assert!(!format!("{config:?}").contains("hunter2"));
    let uneven = ["KAFKA_CLIENT_USERS=a,b", "KAFKA_CLIENT_PASSWORDS=hunter2"];
    let error = start(text, &uneven, &[]).unwrap_err();
    assert!(error.contains("one password for each") && !error.contains("hunter2"));
}

#[test]
fn bitnamis_jaas_file_replaces_the_users_and_must_be_readable() {
    let text = format!("{SASL}sasl.enabled.mechanisms=PLAIN");
    let variables = ["KAFKA_CLIENT_USERS=a", "KAFKA_CLIENT_PASSWORDS=b"];
    let path = "/opt/bitnami/kafka/config/kafka_jaas.conf";
    let file = format!("{path}=KafkaServer {{ {PLAIN} required user_f=g; }};");
    let config = start(&text, &variables, &[&file]).unwrap();
    assert_eq!(login(&config, "A", "plain"), "user_f=g");
    assert!(warnings(&config).contains("KAFKA_CLIENT_USERS has no effect"));
    let error = start(&text, &variables, &[&format!("{path}=unreadable")]).unwrap_err();
    assert!(error.contains(&format!("cannot read {path}")), "{error}");
}

#[test]
fn variables_without_effect_are_named() {
    for name in [
        "KAFKA_CLIENT_PASSWORDS",
        "KAFKA_CLIENT_LISTENER_NAME",
        "KAFKA_KRAFT_VERSION",
        "KAFKA_NODE_ID_COMMAND",
        "KAFKA_SSL_KEYSTORE_FILENAME",
        "KAFKA_TLS_CLIENT_AUTH",
        "KAFKA_TLS_OTHER_CLIENT_AUTH",
    ] {
        let config = start("node.id=1", &[&format!("{name}=hunter2")], &[]).unwrap();
        let text = warnings(&config);
        assert!(text.contains(&format!("{name} has no effect")), "{text}");
        assert!(!text.contains("hunter2"));
    }
    let error = start("", &["KAFKA_NODE_ID_COMMAND=hostname"], &[]).unwrap_err();
    assert!(error.contains("-o node.id="), "{error}");
}

#[test]
fn bitnamis_aliases_apply_only_with_its_variables() {
    let alias = "KAFKA_MAX_MESSAGE_BYTES=2000000";
    let size = |config: BrokerConfig| config.settings.number("message.max.bytes");
    assert_ne!(size(start("", &[alias], &[]).unwrap()), 2_000_000);
    let config = start("", &[alias, "KAFKA_INITIAL_CONTROLLERS=list"], &[]).unwrap();
    assert_eq!(config.initial_controllers(), Some("list"));
    assert_eq!(size(config), 2_000_000);
}

#[test]
fn a_jaas_file_has_kafkas_precedence() {
    let file = format!(
        "/jaas.conf=KafkaServer {{ {PLAIN} required user_all=1; }};\n\
         b.KafkaServer {{ {PLAIN} required user_b=2; }};\n\
         A.KafkaServer {{ {PLAIN} required user_never=3; }};"
    );
    let text = format!("{SASL}sasl.enabled.mechanisms=PLAIN\nsasl.jaas.config=last\n");
    let config = start(&text, &[JAAS_OPTION], &[&file]).unwrap();
    assert_eq!(login(&config, "A", "plain"), "user_all=1");
    assert_eq!(login(&config, "B", "plain"), "user_b=2");
    assert!(warnings(&config).contains("A.KafkaServer has no effect"));
    let own = |name| {
        format!(
            "listener.name.{name}.plain.{}={PLAIN} required o=4;\n",
            jaas::KEY
        )
    };
    let config = start(&(text.clone() + &own("b")), &[JAAS_OPTION], &[&file]).unwrap();
    assert_eq!(login(&config, "B", "plain"), "o=4");
    // The file is read only if a mechanism needs it.
    let error = start(&text, &[JAAS_OPTION], &[]).unwrap_err();
    assert!(error.contains("cannot read the JAAS file /jaas.conf"));
    let config = start(&(text + &own("a") + &own("b")), &[JAAS_OPTION], &[]).unwrap();
    assert!(warnings(&config).contains("KAFKA_OPTS has no effect"));
}

#[test]
fn a_broker_logs_in_to_the_controllers_from_the_jaas_file() {
    let text = "process.roles=broker\nlisteners=PLAINTEXT://h:1\ncontroller.listener.names=C\n\
        listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:SASL_PLAINTEXT\n\
        sasl.mechanism.controller.protocol=PLAIN\ncontroller.quorum.voters=2@i:3";
    let file = format!("/jaas.conf=KafkaServer {{ {PLAIN} required username=a password=b; }};");
    let config = start(text, &[JAAS_OPTION], &[&file]).unwrap();
    assert_eq!(login(&config, "C", "plain"), "password=b username=a");
    // GSSAPI is only the default of a listener that this node does not open.
    let text = format!("{text}\nlistener.name.c.plain.sasl.jaas.config={PLAIN} required;");
    for files in [&[][..], &["/jaas.conf=KafkaServer { a.Ldap required; };"]] {
        assert!(warnings(&start(&text, &[JAAS_OPTION], files).unwrap()).contains("/jaas.conf"));
    }
}

#[test]
fn kerberos_takes_its_keytab_from_the_jaas_file_without_a_warning() {
    let module = LoginModule::Kerberos.class();
    let file = format!("/jaas.conf=KafkaServer {{ {module} required keyTab=\"/k\"; }};");
    let text = format!("{SASL}sasl.kerberos.principal.to.local.rules=RULE:[2:$1@$0]s/@.*//");
    let config = start(&text, &[JAAS_OPTION], &[&file]).unwrap();
    assert_eq!(login(&config, "A", "gssapi"), "keyTab=/k");
    assert_eq!(warnings(&config), "");
}

#[test]
fn a_controller_on_all_interfaces_announces_the_host_name() {
    for (host, expected) in [("", "machine"), ("0.0.0.0", "machine"), ("own", "own")] {
        let text = format!("listeners=PLAINTEXT://h:1,C://{host}:2\ncontroller.listener.names=C");
        let cluster = load(&text).unwrap().cluster().with_host_name("machine");
        assert_eq!(cluster.controller_address, Some((expected.to_owned(), 2)));
    }
}
