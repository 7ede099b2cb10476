//! `--command-config` and `-X`: Kafka client properties for the client commands and `bench`.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::error::ErrorKind;
use clap::{ArgMatches, Args, Command, FromArgMatches, Subcommand};
use ringlog_client::client::ClientProperties;

use crate::terminal::escapes::escape_control;

/// The largest properties file that is read, in bytes.
const FILE_SIZE_MAX: u64 = 1 << 20;

/// Names the file to read if there is no `--command-config`.
pub const FILE_VARIABLE: &str = "RINGLOG_COMMAND_CONFIG";

// Not a doc comment, because clap would use it as the description of each subcommand.
#[derive(Args, Clone, Debug, Default)]
pub struct PropertyArgs {
    /// File of Kafka client properties, including those for TLS and SASL (repeatable)
    #[arg(long, value_name = "FILE", aliases = ["producer.config", "consumer.config"])]
    command_config: Vec<PathBuf>,
    /// Kafka client property; overrides the file, and is overridden by specific options
    /// (repeatable)
    #[arg(short = 'X', long, value_name = "KEY=VALUE")]
    #[arg(aliases = ["producer-property", "consumer-property"])]
    command_property: Vec<String>,
    #[arg(skip)]
    is_file_from_variable: bool,
}

impl PropertyArgs {
    /// Reads the files, then `-X`, then `options`, validates the result and logs its warnings.
    pub fn load(&self, options: &[PropertyOption]) -> Result<ClientProperties> {
        self.load_over(ClientProperties::default(), options)
    }

    /// As [`PropertyArgs::load`], but starts from `properties`, which everything else overrides.
    pub fn load_over(
        &self,
        mut properties: ClientProperties,
        options: &[PropertyOption],
    ) -> Result<ClientProperties> {
        for path in &self.command_config {
            let name = path.display().to_string();
            let contents = read(path).with_context(|| {
                if self.is_file_from_variable {
                    format!("cannot read {FILE_VARIABLE}={name}")
                } else {
                    format!("cannot read --command-config {name}")
                }
            });
            properties.add_file(&name, &contents?)?;
        }
        for assignment in &self.command_property {
            properties.add_assignment("-X", assignment)?;
        }
        for option in options {
            if let Some(value) = &option.value {
                properties.set(option.flag, option.key, value);
            }
        }
        properties.add_jaas_login()?;
        for warning in properties.check()? {
            logging::warn!("{}", escape_control(&warning));
        }
        Ok(properties)
    }

    /// Uses the file in [`FILE_VARIABLE`] if no file is given. `bench` does not call this, because
    /// the file's `bootstrap.servers` would silently direct its load at that cluster.
    pub fn with_default_file(mut self) -> PropertyArgs {
        let file = std::env::var_os(FILE_VARIABLE).filter(|file| !file.is_empty());
        if let Some(file) = file.filter(|_| self.command_config.is_empty()) {
            self.command_config.push(file.into());
            self.is_file_from_variable = true;
        }
        self
    }

    pub fn is_empty(&self) -> bool {
        self.command_config.is_empty() && self.command_property.is_empty()
    }

    /// Returns these arguments followed by `later`.
    pub fn followed_by(&self, later: &PropertyArgs) -> PropertyArgs {
        let mut all = self.clone();
        all.command_config.extend_from_slice(&later.command_config);
        all.command_property
            .extend_from_slice(&later.command_property);
        all
    }
}

fn read(path: &Path) -> Result<Vec<u8>> {
    let mut contents = Vec::new();
    File::open(path)?
        .take(FILE_SIZE_MAX + 1)
        .read_to_end(&mut contents)?;
    if contents.len() as u64 > FILE_SIZE_MAX {
        bail!("the file is larger than {FILE_SIZE_MAX} bytes; specify a client properties file");
    }
    Ok(contents)
}

/// A command-line option that stands for a client property.
#[derive(Clone, Debug)]
pub struct PropertyOption {
    flag: &'static str,
    key: &'static str,
    value: Option<String>,
}

impl PropertyOption {
    /// Maps `flag` to the property `key`. `value` is `None` if the flag was not given.
    pub fn new(flag: &'static str, key: &'static str, value: Option<impl ToString>) -> Self {
        let value = value.map(|value| value.to_string());
        PropertyOption { flag, key, value }
    }
}

/// Subcommands that each accept [`PropertyArgs`].
///
/// A clap `global` option would not do: its values after the subcommand silently replace those
/// before it.
#[derive(Clone, Debug)]
pub struct WithProperties<A> {
    pub action: A,
    pub properties: PropertyArgs,
}

impl<A: Subcommand> FromArgMatches for WithProperties<A> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let Some((_, inner)) = matches.subcommand() else {
            return Err(clap::Error::new(ErrorKind::MissingSubcommand));
        };
        Ok(WithProperties {
            properties: PropertyArgs::from_arg_matches(inner)?,
            action: A::from_arg_matches(matches)?,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl<A: Subcommand> Subcommand for WithProperties<A> {
    fn augment_subcommands(command: Command) -> Command {
        A::augment_subcommands(command).mut_subcommands(PropertyArgs::augment_args)
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        A::has_subcommand(name)
    }
}
