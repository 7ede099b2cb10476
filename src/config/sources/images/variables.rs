//! The variables that the images' scripts interpret, as opposed to those that name a key.

use std::path::Path;

use crate::error::{ConfigError, Place, printable};
use crate::sources::environment;
use crate::{Host, Variables, decode_properties, jaas};

const NO_TLS: &str = "no listener uses TLS, or its stores are configured otherwise";
const NO_USERS: &str = "no listener takes its users from this variable";
const NO_LOGIN: &str = "no connection between nodes takes its login from this variable";
const NO_CLIENT_FILES: &str = "Ringlog writes no client configuration";
const NO_COMMANDS: &str = "Ringlog runs no shell commands";
const NO_MODES: &str = "the configuration and `ringlog format` select the kind of quorum";

/// The variables of the official image, each with the reason why it may have no effect.
const OFFICIAL: &[(&str, &str)] = &[
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", NO_TLS),
    ("KAFKA_SSL_KEYSTORE_FILENAME", NO_TLS),
    ("KAFKA_SSL_KEY_CREDENTIALS", NO_TLS),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", NO_TLS),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", NO_TLS),
];

/// The same for Bitnami's image.
const BITNAMI: &[(&str, &str)] = &[
    ("KAFKA_BROKER_PASSWORD", NO_USERS),
    ("KAFKA_BROKER_USER", NO_USERS),
    ("KAFKA_CERTIFICATE_PASSWORD", NO_TLS),
    ("KAFKA_CLIENT_LISTENER", NO_CLIENT_FILES),
    ("KAFKA_CLIENT_LISTENER_NAME", NO_CLIENT_FILES),
    ("KAFKA_CLIENT_PASSWORDS", NO_USERS),
    ("KAFKA_CLIENT_SASL_MECHANISM", NO_CLIENT_FILES),
    ("KAFKA_CLIENT_USERS", NO_USERS),
    ("KAFKA_CONTROLLER_PASSWORD", NO_LOGIN),
    ("KAFKA_CONTROLLER_USER", NO_LOGIN),
    ("KAFKA_ENABLE_KRAFT", NO_MODES),
    ("KAFKA_EXTRA_FLAGS", "pass each setting with -o"),
    ("KAFKA_INITIAL_CONTROLLERS", NO_MODES),
    ("KAFKA_INTER_BROKER_PASSWORD", NO_LOGIN),
    ("KAFKA_INTER_BROKER_USER", NO_LOGIN),
    ("KAFKA_KRAFT_VERSION", NO_MODES),
    (
        "KAFKA_MOUNTED_CONF_DIR",
        "no store or JAAS file is read from it; pass a properties file with -c",
    ),
    ("KAFKA_SKIP_KRAFT_STORAGE_INIT", NO_MODES),
    ("KAFKA_TLS_CLIENT_AUTH", NO_TLS),
    ("KAFKA_TLS_TRUSTSTORE_FILE", NO_TLS),
    ("KAFKA_TLS_TYPE", NO_TLS),
];

/// The variables whose value is a shell command, each with the key that its output sets.
pub(super) const COMMANDS: &[(&str, &str)] = &[
    ("BROKER_ID_COMMAND", "node.id"),
    ("KAFKA_BROKER_ID_COMMAND", "node.id"),
    ("KAFKA_NODE_ID_COMMAND", "node.id"),
    (
        "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS_COMMAND",
        "controller.quorum.bootstrap.servers",
    ),
    (
        "KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND",
        "controller.quorum.voters",
    ),
];

/// The variables that Bitnami's image also reads from the file in `<name>_FILE`, besides its own.
const WITH_FILE: &[&str] = &[
    "KAFKA_CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS",
    "KAFKA_CFG_SASL_ENABLED_MECHANISMS",
    "KAFKA_CLUSTER_ID",
    "KAFKA_KRAFT_CLUSTER_ID",
    jaas::VARIABLE,
];

fn find(table: &[(&str, &'static str)], name: &str) -> Option<&'static str> {
    table.iter().find(|it| it.0 == name).map(|it| it.1)
}

fn bitnami_reason(name: &str) -> Option<&'static str> {
    let is_client_auth = name.starts_with("KAFKA_TLS_") && name.ends_with("_CLIENT_AUTH");
    find(BITNAMI, name).or(is_client_auth.then_some("this node has no such listener with TLS"))
}

/// Returns why the variable has no effect if nothing was derived from it, or `None` if the images'
/// scripts do not interpret it.
pub(super) fn reason_for_no_effect(name: &str) -> Option<&'static str> {
    let is_command = find(COMMANDS, name).is_some() || name == "KAFKA_INITIAL_CONTROLLERS_COMMAND";
    let reason = find(OFFICIAL, name).or_else(|| bitnami_reason(name));
    reason.or(is_command.then_some(NO_COMMANDS))
}

pub(crate) fn is_image_variable(name: &str) -> bool {
    reason_for_no_effect(name).is_some() || file_target(name).is_some()
}

/// Returns whether the variables were written for Bitnami's image.
pub(crate) fn is_bitnami(variables: &Variables) -> bool {
    let mut names = variables.keys();
    names.any(|it| it.starts_with(environment::BITNAMI_PREFIX) || bitnami_reason(it).is_some())
}

fn file_target(name: &str) -> Option<&str> {
    let target = name.strip_suffix("_FILE")?;
    (WITH_FILE.contains(&target) || find(BITNAMI, target).is_some()).then_some(target)
}

/// Returns the variables with the content of each `<name>_FILE` as the value of `<name>`.
pub(crate) fn with_file_variables(host: Host<'_>, errors: &mut Vec<ConfigError>) -> Variables {
    let mut variables = host.variables.clone();
    for (name, path) in host.variables.iter().filter(|(_, path)| !path.is_empty()) {
        let Some(target) = file_target(name) else {
            continue;
        };
        match read_value(host, Path::new(path)) {
            Ok(value) => _ = variables.insert(target.to_owned(), value.into()),
            Err(reason) => errors.push(ConfigError::Syntax {
                place: Place::variable(name),
                reason,
            }),
        }
    }
    variables
}

/// Reads a file without its final line breaks, as a shell's `$(cat FILE)` does.
pub(super) fn read_value(host: Host<'_>, path: &Path) -> Result<String, String> {
    let bytes = (host.read_file)(path).map_err(|cause| unreadable(path, &cause))?;
    let text = decode_properties(&bytes);
    let text = text.map_err(|cause| format!("{}: {cause}", printable(&path.to_string_lossy())))?;
    Ok(text.trim_end_matches(['\n', '\r']).to_owned())
}

pub(super) fn unreadable(path: &Path, cause: &std::io::Error) -> String {
    let path = printable(&path.to_string_lossy());
    format!("cannot read {path}: {cause}; check the path and its permissions")
}
