//! Environment variables and config providers.

use std::path::Path;
use std::sync::Arc;

use super::super::{DynamicBrokerConfig, Host, Inputs, Variables};
use super::*;

const PROVIDERS: &str = "config.providers=env, secrets,dir,vault\n\
    config.providers.secrets.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
    config.providers.vault.class=com.example.VaultProvider\n";

fn read_file(path: &Path) -> std::io::Result<Vec<u8>> {
    match path.to_str() {
        Some("/etc/host.properties") => Ok(b"data=/old\rdata=/mnt/a\npassword=hunter2".to_vec()),
        Some("/run/pod/partitions") => Ok(b"12\n".to_vec()),
        _ => Err(std::io::ErrorKind::NotFound.into()),
    }
}

fn load_with(
    text: &str,
    variables: &[(&str, &str)],
    variables_are_settings: bool,
    overrides: &[String],
) -> Result<BrokerConfig, String> {
    let variables = variables.iter();
    let variables: Variables = variables.map(|&(k, v)| (k.into(), v.into())).collect();
    let loaded = BrokerConfig::from_inputs(Inputs {
        file: Some(("f", text)),
        host: Some(Host {
            variables: &variables,
            variables_are_settings,
            read_file: &read_file,
        }),
        overrides,
    });
    loaded.map_err(|errors| errors.to_string())
}

fn provided(text: &str) -> Result<BrokerConfig, String> {
    let variables = [("HOST", "pod-0"), ("EMPTY", ""), ("SECRET", "hunter2")];
    load_with(&format!("{PROVIDERS}{text}"), &variables, false, &[])
}

#[test]
fn the_environment_overrides_the_file_and_yields_to_the_command_line() {
    let text = "num.partitions=2\nnode.id=2\nlog.dirs=/file";
    let variables = [
        ("KAFKA_NUM_PARTITIONS", "3"),
        ("KAFKA_NODE_ID", "3"),
        ("KAFKA_LOG_DIRS", "/plain"),
        ("KAFKA_CFG_LOG_DIRS", "/bitnami"),
        ("CLUSTER_ID", "abc"),
    ];
    let config = load_with(text, &variables, true, &["node.id=4".to_owned()]).unwrap();
    assert_eq!((config.num_partitions, config.node_id), (3, 4));
    assert_eq!(config.log_dirs, [PathBuf::from("/bitnami")]);
    assert_eq!(config.cluster_id.as_deref(), Some("abc"));
    let warning = "environment variable KAFKA_CFG_LOG_DIRS: `log.dirs` overrides the value at \
                   environment variable KAFKA_LOG_DIRS";
    assert_eq!(config.settings.warnings(), [warning]);
}

#[test]
fn variables_follow_the_rules_for_files() {
    let variables = [("KAFKA_MY_A__B___C", "hunter2")];
    let config = load_with("", &variables, true, &[]).unwrap();
    let warning = "environment variable KAFKA_MY_A__B___C: ignoring unknown key `my.a_b-c`";
    assert_eq!(config.settings.warnings(), [warning]);
    for (name, expected) in [
        ("KAFKA_LOG_RENTENTION_HOURS", "could lose data"),
        ("KAFKA_AUTHORIZER_CLASS_NAME", "StandardAuthorizer"),
        ("KAFKA_CFG_NUM_PARTITIONS", "Not a number"),
    ] {
        let error = load_with("", &[(name, "x")], true, &[]).unwrap_err();
        assert!(error.contains(name) && error.contains(expected), "{error}");
    }
}

#[test]
fn script_variables_and_service_links_are_not_settings() {
    let variables = [
        ("KAFKA_HEAP_OPTS", "-Xmx1G"),
        ("KAFKA_OPTS", "-Dx=y"),
        ("KAFKA_HOME", "/opt/kafka"),
        ("KAFKA_VERSION", "4.1.1"),
        ("KAFKA_JMX_PORT", "9999"),
        ("KAFKA_LOG4J_ROOT_LOGLEVEL", "WARN"),
        ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
        ("KAFKA_PORT_9092_TCP", "tcp://10.0.0.1:9092"),
        ("KAFKA_PORT_9092_TCP_ADDR", "10.0.0.1"),
        ("KAFKA_SERVICE_HOST", "10.0.0.1"),
        ("KAFKA_SERVICE_PORT_CLIENT", "9092"),
        ("KAFKA_REPLICATION_SERVICE_PORT", "9093"),
        ("KAFKA_UI_PORT", "tcp://10.0.0.2:80"),
        ("PATH", "/bin"),
    ];
    let config = load_with("", &variables, false, &[]).unwrap();
    assert_eq!(config.settings.warnings(), [""; 0]);
    let config = load_with("", &variables, true, &[]).unwrap();
    let warning = "these environment variables configure Kafka's JVM and have no effect: \
                   KAFKA_HEAP_OPTS, KAFKA_JMX_PORT, KAFKA_LOG4J_ROOT_LOGLEVEL, KAFKA_OPTS";
    assert_eq!(config.settings.warnings(), [warning]);
}

#[test]
fn settings_in_the_environment_cause_one_warning_without_the_flag() {
    let variables = [
        ("KAFKA_NUM_PARTITIONS", "3"),
        ("KAFKA_CFG_ANYTHING", "hunter2"),
        ("KAFKA_BROKERS", "other:9092"),
        ("CLUSTER_ID", "abc"),
    ];
    let config = load_with("", &variables, false, &[]).unwrap();
    assert_eq!((config.num_partitions, config.cluster_id), (1, None));
    let warning = "ignoring broker settings in the environment (KAFKA_NUM_PARTITIONS, \
                   KAFKA_CFG_ANYTHING); pass --env to apply them";
    assert_eq!(config.settings.warnings(), [warning]);
}

#[test]
fn references_are_resolved() {
    let text = "advertised.listeners=PLAINTEXT://${env:HOST}:9092\n\
                log.dirs=${secrets:/etc/host.properties:data}/${env::HOST},/${x}\n\
                num.partitions=${dir:/run/pod:partitions}\n\
                authorizer.class.name=${env:EMPTY}\n";
    let config = provided(text).unwrap();
    assert_eq!(config.advertised_listeners[0].host, "pod-0");
    assert_eq!(
        config.log_dirs,
        ["/mnt/a/pod-0", "/${x}"].map(PathBuf::from)
    );
    assert_eq!(config.num_partitions, 12);
    assert!(config.lacks_authorizer());
    assert_eq!(config.settings.warnings(), [""; 0]);
    // A node without TLS needs no provider for a TLS key.
    let config = provided("ssl.key.password=${vault:kafka:password}").unwrap();
    assert_eq!(config.settings.warnings().len(), 1);
}

#[test]
fn unresolved_references_are_errors() {
    for (reference, expected) in [
        ("${env:MISSING}", "MISSING is not set"),
        ("${env:DATA:/default}", "nor a default value"),
        ("${DATA:-/default}", "no config provider named `DATA`"),
        ("${vault:a:b}", "not one of Kafka's built-in providers"),
        ("${secrets:data}", "needs a path"),
        ("${secrets:/missing:data}", "cannot read /missing"),
        ("${secrets:/etc/host.properties:x}", "has no key `x`"),
        ("${dir:/run:pod/partitions}", "not a file name"),
    ] {
        let error = provided(&format!("log.dirs={reference}")).unwrap_err();
        assert!(
            error.contains(reference) && error.contains(expected),
            "{error}"
        );
    }
    let error = load("config.providers=env\nlog.dirs=${env:HOME}").unwrap_err();
    assert!(error.contains("only in `ringlog start`"), "{error}");
}

#[test]
fn a_password_may_look_like_a_reference_to_an_unlisted_provider() {
    let password = |text: &str| {
        let config = provided(&format!("ssl.key.password={text}"))?;
        let properties = config.listener_properties("PLAINTEXT");
        let value = properties.get("ssl.key.password").map(str::to_owned);
        Ok::<_, String>((value, config.settings.warnings().join("\n")))
    };
    let (value, warnings) = password("x${hunter2:b}${env:HOST}").unwrap();
    assert_eq!(value.as_deref(), Some("x${hunter2:b}pod-0"));
    assert!(warnings.contains("literally") && !warnings.contains("hunter2"));
    // `file` is not listed, but this is not a plausible password.
    let (value, warnings) = password("${file:/a:b}").unwrap();
    assert!(value.is_none() && warnings.contains("no config provider named `file`"));
}

#[test]
fn allowlists_restrict_providers() {
    let limits = "config.providers.env.param.allowlist.pattern=HO.*|ECRE\n\
                  config.providers.dir.param.allowed.paths=/srv, /run/pod\n";
    let dirs = |reference: &str| provided(&format!("{limits}log.dirs={reference}"));
    assert!(dirs("${env:HOST}${dir:/run/pod:partitions}").is_ok());
    assert!(
        dirs("${env:SECRET}")
            .unwrap_err()
            .contains("does not match")
    );
    for outside in [
        "${dir:/run/pod/../../etc:host.properties}",
        "${dir:/run/pods:x}",
    ] {
        assert!(
            dirs(outside).unwrap_err().contains("is outside"),
            "{outside}"
        );
    }
}

#[test]
fn provided_text_appears_in_no_message_and_no_description() {
    for key in table::keys().filter(|key| key.scope == Scope::Broker) {
        for reference in ["${env:SECRET}", "${secrets:/etc/host.properties:password}"] {
            let shown = match provided(&format!("{}={reference}", key.name)) {
                Err(error) => error,
                Ok(config) => {
                    let warnings = config.settings.warnings().to_vec();
                    let described = DynamicBrokerConfig::new(Arc::new(config)).describe_broker();
                    format!("{warnings:?} {described:?}")
                }
            };
            let is_shown = key.is_sensitive() || shown.contains(reference);
            assert!(is_shown, "{}: {shown}", key.name);
            assert!(!shown.to_lowercase().contains("hunter2"), "{shown}");
        }
    }
}
