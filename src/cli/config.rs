//! `ringlog config`: describe, alter, and the table of keys as a document.

use std::io::Write;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use ringlog_client::client::{Admin, ClientRole, ConfigEdit, ConfigEntry, ConfigTarget};
use ringlog_config::ConfigSource;
use ringlog_node_cli::terminal::output::Output;
use ringlog_node_cli::time_options::setting_value;
use serde_json::{Value, json};

use super::client::properties::WithProperties;
use super::client::session::{self, ServerArgs, Session};
use super::topic::suggestion::with_suggestion;

/// The arguments of `ringlog config`.
#[derive(Args, Clone, Debug)]
pub(super) struct ConfigCommand {
    #[command(flatten)]
    server: ServerArgs,
    #[command(subcommand)]
    action: WithProperties<Action>,
}

#[derive(Subcommand, Clone, Debug)]
enum Action {
    /// Show each configured key with its value and source
    Describe(DescribeArgs),
    /// Alter a configuration; either all changes apply or none does
    Alter(AlterArgs),
}

/// Whose settings.
#[derive(Args, Clone, Debug)]
#[group(required = true, multiple = false)]
struct TargetArgs {
    /// Name of a topic
    #[arg(short, long)]
    topic: Option<String>,
    /// ID of a broker, or `default` for the cluster-wide broker defaults
    #[arg(long, value_name = "ID", value_parser = parse_broker)]
    broker: Option<ConfigTarget>,
    /// ID of a consumer group
    #[arg(short, long)]
    group: Option<String>,
}

#[derive(Args, Clone, Debug)]
struct DescribeArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Also show keys that have their default value
    #[arg(short, long)]
    all: bool,
    /// Print one JSON object per key, with its synonyms and documentation
    #[arg(long)]
    json: bool,
    /// Show only these keys, even if they have their default value
    keys: Vec<String>,
}

#[derive(Args, Clone, Debug)]
struct AlterArgs {
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    edits: EditArgs,
}

/// What is changed.
#[derive(Args, Clone, Debug)]
pub(super) struct EditArgs {
    /// Set a key; a time may have a unit, such as retention.ms=7d (repeatable)
    #[arg(
        short,
        long = "set",
        visible_alias = "config",
        value_name = "KEY=VALUE"
    )]
    set: Vec<String>,
    /// Reset a key to its default (repeatable)
    #[arg(short, long, value_name = "KEY")]
    delete: Vec<String>,
    /// Append items to a list value
    #[arg(long, value_name = "KEY=ITEM,...")]
    append: Vec<String>,
    /// Remove items from a list value
    #[arg(long, value_name = "KEY=ITEM,...")]
    subtract: Vec<String>,
    /// Validate the changes without applying them
    #[arg(long)]
    validate_only: bool,
    /// Print the changes as one JSON object
    #[arg(long)]
    json: bool,
}

fn parse_broker(text: &str) -> Result<ConfigTarget, String> {
    match text {
        "default" => Ok(ConfigTarget::AllBrokers),
        text => match text.parse() {
            Ok(id) => Ok(ConfigTarget::Broker(id)),
            Err(_) => Err("expected a broker ID, or `default` for all brokers".to_owned()),
        },
    }
}

impl TargetArgs {
    fn target(&self) -> ConfigTarget {
        match (&self.topic, &self.broker, &self.group) {
            (Some(topic), ..) => ConfigTarget::Topic(topic.clone()),
            (_, Some(broker), _) => broker.clone(),
            (.., Some(group)) => ConfigTarget::Group(group.clone()),
            (None, None, None) => unreachable!("clap wants one of them"),
        }
    }
}

pub(super) fn run(command: &ConfigCommand) -> Result<()> {
    let properties = command.server.load(&command.action.properties, &[])?;
    let action = command.action.action.clone();
    session::run(&properties, ClientRole::Admin, move |session| {
        let action = action.clone();
        async move {
            let result = act(&session, &action).await;
            let topic = match &action {
                Action::Describe(args) => &args.target.topic,
                Action::Alter(args) => &args.target.topic,
            };
            with_suggestion(&Admin::new(&session.client), topic.as_slice(), result).await
        }
    })
}

async fn act(session: &Session, action: &Action) -> Result<()> {
    let admin = Admin::new(&session.client);
    let mut out = Output::new();
    match action {
        Action::Describe(args) => describe(&admin, args, &mut out).await?,
        Action::Alter(args) => {
            let target = args.target.target();
            args.edits.apply(&admin, &target, &mut out).await?;
        }
    }
    out.flush()?;
    Ok(())
}

async fn describe(admin: &Admin, args: &DescribeArgs, out: &mut Output) -> Result<()> {
    let keys: Vec<&str> = args.keys.iter().map(String::as_str).collect();
    let asked = (!keys.is_empty()).then_some(&keys[..]);
    let target = args.target.target();
    let mut entries = admin.describe_configs(&target, asked).await?;
    for key in &keys {
        if !entries.iter().any(|entry| entry.name == *key) {
            bail!("{target} has no key `{key}`; list the keys with --all");
        }
    }
    if !args.all && asked.is_none() {
        entries.retain(|entry| entry.source != Some(ConfigSource::Default));
    }
    for entry in &entries {
        if args.json {
            writeln!(out, "{}", entry_json(entry))?
        } else {
            writeln!(out, "{}", line(&target, entry))?
        }
    }
    Ok(())
}

/// Formats `key=value`, its source and its other synonyms.
fn line(target: &ConfigTarget, entry: &ConfigEntry) -> String {
    let value = entry.value.as_deref().unwrap_or(if entry.is_sensitive {
        "(hidden)"
    } else {
        "(not set)"
    });
    let mut line = format!("{}={value}\t{}", entry.name, source_name(entry.source));
    let others = entry.synonyms.iter().skip(1).map(|synonym| {
        let value = synonym.value.as_deref().unwrap_or("(hidden)");
        format!("{}={value} {}", synonym.name, source_name(synonym.source))
    });
    let others: Vec<_> = others.collect();
    // Scripts rely on the two columns of a group's line.
    if !others.is_empty() && !matches!(target, ConfigTarget::Group(_)) {
        line.push_str(&format!("\t(overrides {})", others.join(", ")));
    }
    line
}

fn source_name(source: Option<ConfigSource>) -> &'static str {
    source.map_or("UNKNOWN", ConfigSource::name)
}

fn entry_json(entry: &ConfigEntry) -> Value {
    let synonyms = entry.synonyms.iter().map(|synonym| {
        json!({
            "name": synonym.name,
            "value": synonym.value,
            "source": source_name(synonym.source),
        })
    });
    json!({
        "name": entry.name,
        "value": entry.value,
        "source": source_name(entry.source),
        "read_only": entry.is_read_only,
        "sensitive": entry.is_sensitive,
        "synonyms": synonyms.collect::<Vec<_>>(),
        "documentation": entry.documentation,
    })
}

impl EditArgs {
    /// Changes the settings of `target`.
    pub(super) async fn apply(
        &self,
        admin: &Admin,
        target: &ConfigTarget,
        out: &mut Output,
    ) -> Result<()> {
        let edits = self.edits()?;
        let done = admin.alter_configs(target, &edits, self.validate_only);
        done.await?;
        if self.json {
            let changes = edits.iter().map(edit_json).collect::<Vec<_>>();
            let said = json!({
                "resource": target.to_string(),
                "validate_only": self.validate_only,
                "changes": changes,
            });
            writeln!(out, "{said}")?;
        }
        Ok(())
    }

    fn edits(&self) -> Result<Vec<(String, ConfigEdit)>> {
        let mut edits = Vec::new();
        let with_value: [(&[String], EditWithValue); 3] = [
            (&self.set, ConfigEdit::Set),
            (&self.append, ConfigEdit::Append),
            (&self.subtract, ConfigEdit::Subtract),
        ];
        for (settings, edit) in with_value {
            for setting in settings {
                let Some((key, value)) = setting.split_once('=') else {
                    bail!("invalid change `{setting}`; expected KEY=VALUE");
                };
                let value = setting_value(key, value.trim())?;
                edits.push((key.trim().to_owned(), edit(value)));
            }
        }
        let deleted = self.delete.iter();
        edits.extend(deleted.map(|key| (key.trim().to_owned(), ConfigEdit::Delete)));
        if edits.is_empty() {
            bail!("nothing to change; specify --set, --delete, --append or --subtract");
        }
        Ok(edits)
    }
}

/// Creates the edit that applies a value.
type EditWithValue = fn(String) -> ConfigEdit;

fn edit_json((name, edit): &(String, ConfigEdit)) -> Value {
    let (operation, value) = match edit {
        ConfigEdit::Set(value) => ("set", Some(value)),
        ConfigEdit::Delete => ("delete", None),
        ConfigEdit::Append(value) => ("append", Some(value)),
        ConfigEdit::Subtract(value) => ("subtract", Some(value)),
    };
    let is_secret = ringlog_config::StoreKey::parse(name).is_some_and(|it| it.key.is_sensitive());
    json!({ "name": name, "operation": operation, "value": value.filter(|_| !is_secret) })
}
