//! The options for the topics that a run creates.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Result, ensure};
use clap::{ArgAction, Args};
use ringlog_client::client::{ClientProperties, ConsumerOptions};
use ringlog_node_cli::convert_durations;

use super::AckClass;
use super::workload::DriverFile;

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct TopicArgs {
    /// Durability mode of the topic [default: the broker's]
    #[arg(long, value_name = "MODE", value_enum, ignore_case = true, action = ArgAction::Set)]
    // Only `sweep` accepts several, and it gives each run one.
    pub(crate) class: Vec<AckClass>,
    /// Replication factor of the topic [default: the broker's]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=32_767))]
    replication_factor: Option<u16>,
    /// Setting of the topic, such as min.insync.replicas=2 (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    topic_config: Vec<(String, String)>,
    /// Take the brokers, replication factor, topic settings and client properties from a Kafka
    /// driver file of the OpenMessaging Benchmark. Other options override it
    #[arg(long, value_name = "FILE", value_parser = driver_file, group = "external")]
    driver: Option<DriverFile>,
}

impl TopicArgs {
    pub(crate) fn of_class(class: Option<AckClass>) -> TopicArgs {
        TopicArgs {
            class: Vec::from_iter(class),
            ..TopicArgs::default()
        }
    }

    pub(crate) fn class(&self) -> Option<AckClass> {
        self.class.first().copied()
    }

    pub(crate) fn replication_factor(&self) -> Option<u16> {
        self.replication_factor
            .or(self.driver.as_ref().map(|it| it.replication_factor))
    }

    /// Returns the settings, except for the one that `--class` stands for.
    pub(crate) fn configs(&self) -> BTreeMap<String, String> {
        let of_file = self.driver.iter().flat_map(|it| it.topic_configs.clone());
        of_file.chain(self.topic_config.clone()).collect()
    }

    /// Adds a setting, unless an option or the driver file has it.
    pub(crate) fn add_default(&mut self, key: &str, value: u64) {
        if !self.configs().contains_key(key) {
            self.topic_config.push((key.to_owned(), value.to_string()));
        }
    }

    /// Returns the durability mode that the settings or `--class` select.
    pub(crate) fn mode(&self) -> Option<AckClass> {
        let configs = self.configs();
        let has = |key: &str, value| {
            configs
                .get(key)
                .is_some_and(|it| it.eq_ignore_ascii_case(value))
        };
        if has("flush.messages", "1") || has("flush.before.ack", "true") {
            return Some(AckClass::P);
        }
        has("flush.before.ack", "false")
            .then_some(AckClass::K)
            .or(self.class())
    }

    /// Returns whether consumers commit by themselves. Those of the OpenMessaging Benchmark do,
    /// which is why its driver files turn automatic commits off.
    pub(crate) fn commits_each_poll(&self, properties: &ClientProperties) -> bool {
        let options = properties.consumer_options(ConsumerOptions::default());
        self.driver.is_some() && options.is_ok_and(|it| !it.enable_auto_commit)
    }

    /// Validates the options, and returns the client properties of the driver file.
    pub(super) fn properties(&self) -> Result<ClientProperties> {
        let of_settings = TopicArgs {
            class: Vec::new(),
            ..self.clone()
        };
        ensure!(
            (of_settings.mode()).is_none_or(|mode| self.class.iter().all(|it| *it == mode)),
            "--class contradicts the topic's flush.messages or flush.before.ack; remove one of them"
        );
        Ok(self
            .driver
            .clone()
            .map(|it| it.properties)
            .unwrap_or_default())
    }
}

fn setting(text: &str) -> Result<(String, String), String> {
    let converted = convert_durations(&[text.to_owned()]).map_err(|error| error.to_string())?;
    let (key, value) = converted[0].split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

fn driver_file(path: &str) -> Result<DriverFile, String> {
    DriverFile::read(Path::new(path)).map_err(|error| format!("{error:#}"))
}
