//! Reads a file for the OpenMessaging Benchmark's Kafka driver.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, anyhow};
use ringlog_client::client::ClientProperties;
use ringlog_config::{decode_properties, properties};

use super::fields::{Fields, integer};
use crate::base::input_file;

const FILE_SIZE_MAX: u64 = 64 << 10;

const FIELDS: [&str; 8] = [
    "name",
    "driverClass",
    "replicationFactor",
    "topicConfig",
    "commonConfig",
    "producerConfig",
    "consumerConfig",
    "reset",
];

#[derive(Clone, Debug)]
pub(crate) struct DriverFile {
    pub(crate) replication_factor: u16,
    pub(crate) topic_configs: BTreeMap<String, String>,
    /// For producers and consumers alike.
    pub(crate) properties: ClientProperties,
}

impl DriverFile {
    pub(crate) fn read(path: &Path) -> Result<DriverFile> {
        let bytes = input_file::read(path, FILE_SIZE_MAX)?;
        let yaml = decode_properties(&bytes).map_err(anyhow::Error::msg)?;
        let fields = Fields::parse(&yaml, &FIELDS)?;
        fields.warn_if_set("reset", path);
        fields.get("driverClass", |class| {
            let is_known = ["KafkaBenchmarkDriver", "RedpandaBenchmarkDriver"]
                .iter()
                .any(|it| class.ends_with(it));
            is_known
                .then_some(())
                .ok_or("expected the Kafka driver".to_owned())
        })?;
        let factor = fields.require("replicationFactor", integer(1..=i16::MAX as usize))?;
        Ok(DriverFile {
            replication_factor: factor as u16,
            topic_configs: pairs(&fields, "topicConfig")?,
            properties: client_properties(&fields, path)?,
        })
    }
}

/// Parses a field that holds Java properties.
fn pairs(fields: &Fields, name: &str) -> Result<BTreeMap<String, String>> {
    let parsed = properties::parse(fields.text(name).unwrap_or_default());
    let parsed = parsed.map_err(|error| anyhow!("line {} of `{name}`: {error}", error.line))?;
    Ok(parsed
        .into_iter()
        .map(|it| (it.key, it.value.trim().to_owned()))
        .collect())
}

fn client_properties(fields: &Fields, path: &Path) -> Result<ClientProperties> {
    let (mut properties, mut earlier) = (ClientProperties::default(), BTreeMap::new());
    for name in ["commonConfig", "consumerConfig", "producerConfig"] {
        let origin = format!("{}: {name}", path.display());
        for (key, value) in pairs(fields, name)? {
            if earlier
                .insert(key.clone(), value.clone())
                .is_some_and(|it| it != value)
            {
                tracing::warn!("{origin} overrides {key:?} for both producers and consumers");
            }
        }
        let text = fields.text(name).unwrap_or_default();
        properties
            .add_file(&origin, text.as_bytes())
            .context(name)?;
    }
    Ok(properties)
}
