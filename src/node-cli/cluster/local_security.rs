//! The certificates, credentials and settings of `ringlog cluster local --secure`.
//!
//! Clients use TLS and SCRAM. Nodes use mutual TLS on their inter-broker and controller listeners.
//! The authority's key is discarded, so the nodes' certificates are the only ones that it signs.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use ringlog_config::jaas::LoginModule;
use ringlog_config::security::tls::generate::{Authority, Subject, Validity};
use ringlog_protocol::types::NodeId;

use super::local_files::{PRIVATE, PUBLIC, escaped, replace};
use crate::format::random_cluster_id;

pub(crate) const CLIENT_PROPERTIES_FILE: &str = "client.properties";
/// The input of `format --add-scram`, kept for nodes whose data is removed.
pub(crate) const CREDENTIALS_FILE: &str = "initial-credentials";
pub const ADMIN: &str = "admin";
const AUTHORITY_FILE: &str = "ca.pem";
const KEYSTORE_FILE: &str = "keystore.pem";
const VALIDITY: Validity = Validity::Days(3650);
const LOGIN_MODULE: &str = LoginModule::Scram.class();

/// Creates the files of a new cluster.
pub struct Security {
    authority: Authority,
    directory: PathBuf,
    super_users: String,
}

impl Security {
    /// Generates the authority and the administrator's password, and writes the clients' files.
    pub fn create(directory: &Path, ids: &[NodeId], servers: &str) -> Result<Security> {
        let directory = std::path::absolute(directory)?;
        let authority = Authority::new("Ringlog local cluster")?;
        let authority_file = directory.join(AUTHORITY_FILE);
        replace(&authority_file, authority.certificate_pem(), PUBLIC)?;
        // 127 random bits, in characters that need no quoting.
        let password = random_cluster_id().context("cannot generate a password")?;
        let credentials = ["SCRAM-SHA-256", "SCRAM-SHA-512"]
            .map(|mechanism| format!("{mechanism}=[name={ADMIN},password={password}]\n"));
        replace(
            &directory.join(CREDENTIALS_FILE),
            &credentials.concat(),
            PRIVATE,
        )?;
        let client = format!(
            "# Written by `ringlog cluster local --secure`. The user `{ADMIN}` is a super user.\n\
             bootstrap.servers={servers}\nsecurity.protocol=SASL_SSL\n\
             ssl.truststore.type=PEM\nssl.truststore.location={}\n\
             sasl.mechanism=SCRAM-SHA-512\n\
             sasl.jaas.config={LOGIN_MODULE} required \
             username=\"{ADMIN}\" password=\"{password}\";\n",
            path_value(&authority_file)
        );
        replace(&directory.join(CLIENT_PROPERTIES_FILE), &client, PRIVATE)?;
        let nodes = ids.iter().map(|id| format!(";User:CN=node-{id}"));
        Ok(Security {
            authority,
            directory,
            super_users: format!("User:{ADMIN}{}", nodes.collect::<Vec<_>>().concat()),
        })
    }

    /// Writes a node's key and certificate, and returns the security settings for its file.
    pub(crate) fn add_node(&self, node_id: NodeId, node_directory: &Path) -> Result<String> {
        let issued = self.authority.issue(&Subject {
            common_name: &format!("node-{node_id}"),
            hosts: &["127.0.0.1", "localhost"],
            validity: VALIDITY,
        })?;
        let keystore = std::path::absolute(node_directory.join(KEYSTORE_FILE))?;
        replace(&keystore, &issued.key_store_pem(), PRIVATE)?;
        Ok(format!(
            "listener.security.protocol.map=CLIENT:SASL_SSL,INTERNAL:SSL,CONTROLLER:SSL\n\
             inter.broker.listener.name=INTERNAL\n\
             ssl.keystore.type=PEM\nssl.keystore.location={}\n\
             ssl.truststore.type=PEM\nssl.truststore.location={}\n\
             listener.name.internal.ssl.client.auth=required\n\
             listener.name.controller.ssl.client.auth=required\n\
             sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512\n\
             listener.name.client.scram-sha-256.sasl.jaas.config={LOGIN_MODULE} required;\n\
             listener.name.client.scram-sha-512.sasl.jaas.config={LOGIN_MODULE} required;\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
             super.users={}\n",
            path_value(&keystore),
            path_value(&self.directory.join(AUTHORITY_FILE)),
            self.super_users
        ))
    }
}

/// Escapes a path to ASCII, because Java reads properties files as ISO 8859-1.
fn path_value(path: &Path) -> String {
    let mut value = String::new();
    for unit in escaped(&path.to_string_lossy()).encode_utf16() {
        match u8::try_from(unit).ok().filter(u8::is_ascii) {
            Some(byte) => value.push(byte.into()),
            // Writing to a string cannot fail.
            None => _ = write!(value, "\\u{unit:04x}"),
        }
    }
    value
}

#[cfg(test)]
mod tests {
    use ringlog_config::properties;

    use super::*;

    #[test]
    fn a_path_is_written_in_ascii_and_read_back_unchanged() {
        let path = "/home/zoë/a b\\c/😀/ca.pem";
        let line = format!("key={}", path_value(Path::new(path)));
        assert!(line.is_ascii(), "{line}");
        assert_eq!(properties::parse(&line).unwrap()[0].value, path);
    }
}
