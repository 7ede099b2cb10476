//! `ringlog cluster features` and `finalize`: the state of an upgrade, and its last step.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use ringlog_client::client::{Admin, ClientRole, FeatureView};
use ringlog_node_cli::format::level_name;
use ringlog_node_cli::terminal::output::Output;
use ringlog_node_cli::terminal::prompt::ask_to_proceed;
use ringlog_node_cli::terminal::text::{write_json, write_table};
use ringlog_protocol::types::{NodeId, Release};
use ringlog_protocol::{METADATA_VERSION, RINGLOG_VERSION};
use serde_json::{Value, json};

use crate::client::properties::PropertyArgs;
use crate::client::session::{self, ServerArgs, Session};

/// The wait for each broker's features.
const BROKER_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args, Clone, Debug)]
pub(super) struct FeaturesArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Args, Clone, Debug)]
pub(super) struct FinalizeArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Finalize without asking
    #[arg(short, long)]
    yes: bool,
    /// Only check that the upgrade can be finalized
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
}

pub(super) fn show(args: &FeaturesArgs) -> Result<()> {
    let properties = args.server.load(&PropertyArgs::default(), &[])?;
    let is_json = args.json;
    session::run(&properties, ClientRole::Admin, move |session| async move {
        let (levels, mut out) = (Levels::read(&session).await?, Output::new());
        if is_json {
            write_json(&mut out, &levels.json())?;
        } else {
            levels.write(&mut out)?;
        }
        Ok(out.flush()?)
    })
}

pub(super) fn finalize(args: &FinalizeArgs) -> Result<()> {
    let properties = args.server.load(&PropertyArgs::default(), &[])?;
    let (is_confirmed, is_dry_run) = (args.yes, args.dry_run);
    session::run(&properties, ClientRole::Admin, move |session| async move {
        let (levels, mut out) = (Levels::read(&session).await?, Output::new());
        let (admin, pending) = (Admin::new(&session.client), levels.pending());
        if pending.is_empty() {
            let newest = levels.brokers[&levels.newest];
            ensure!(
                newest.map(|(metadata, own)| Release::with_levels(metadata, own))
                    == Some(Release::CURRENT),
                "every reachable broker runs an older release; upgrade all nodes first"
            );
            writeln!(out, "the upgrade is already finalized")?;
            return Ok(out.flush()?);
        }
        admin
            .upgrade_features(levels.newest, &pending, true)
            .await?;
        let rows = pending.iter().map(|it| {
            let text = |level| level_text(&it.name, level);
            [
                it.name.clone(),
                text(it.finalized_level),
                text(it.level_max),
            ]
        });
        write_table(&mut out, ["FEATURE", "FROM", "TO"], rows)?;
        writeln!(
            out,
            "after this change, no node can go back to an older release"
        )?;
        out.flush()?;
        if is_dry_run {
            return Ok(());
        }
        if !is_confirmed {
            ask_to_proceed(&session.signal)?;
        }
        admin
            .upgrade_features(levels.newest, &pending, false)
            .await?;
        writeln!(out, "finalized the upgrade")?;
        Ok(out.flush()?)
    })
}

struct Levels {
    /// The highest `metadata.version` and `ringlog.version` of each broker that has responded.
    brokers: BTreeMap<NodeId, Option<(i16, i16)>>,
    /// The broker with the newest release and metadata, and its features.
    newest: NodeId,
    features: Vec<FeatureView>,
}

impl Levels {
    async fn read(session: &Session) -> Result<Levels> {
        let admin = Admin::new(&session.client);
        let (mut brokers, mut reports) = (BTreeMap::new(), Vec::new());
        for broker in admin.describe_brokers().await? {
            let id = broker.node_id;
            brokers.insert(id, None);
            if broker.is_fenced {
                continue;
            }
            let described = session
                .reactor
                .timeout(BROKER_TIMEOUT, admin.describe_features(id));
            match described.await {
                Some(Ok(features)) => {
                    let levels = |level: fn(&FeatureView) -> i16| {
                        let of = |name| features.iter().find(|it| it.name == name).map_or(0, level);
                        (of(METADATA_VERSION), of(RINGLOG_VERSION))
                    };
                    let rank = (levels(|it| it.level_max), levels(|it| it.finalized_level));
                    brokers.insert(id, Some(rank.0));
                    reports.push((rank, id, features));
                }
                Some(Err(error)) => logging::warn!("cannot ask broker {id}: {error}"),
                None => logging::warn!("broker {id} did not respond"),
            }
        }
        let newest = reports.into_iter().max_by_key(|it| it.0);
        let (_, newest, features) = newest.context("no broker has reported its features")?;
        Ok(Levels {
            brokers,
            newest,
            features,
        })
    }

    /// The features that are below their highest level.
    fn pending(&self) -> Vec<FeatureView> {
        let features = self.features.iter();
        features
            .filter(|it| it.finalized_level < it.level_max)
            .cloned()
            .collect()
    }

    fn json(&self) -> Value {
        let features = self.features.iter().map(|it| {
            json!({
                "name": it.name,
                "finalized_level": it.finalized_level,
                "supported_min": it.level_min,
                "supported_max": it.level_max,
            })
        });
        let brokers = self.brokers.iter();
        let brokers = brokers.map(|(id, levels)| {
            let (metadata, own) = levels.unzip();
            json!({ "id": id, "metadata_version_max": metadata, "ringlog_version_max": own })
        });
        json!({
            "finalized": self.pending().is_empty(),
            "features": Vec::from_iter(features),
            "brokers": Vec::from_iter(brokers),
        })
    }

    fn write(&self, out: &mut impl Write) -> std::io::Result<()> {
        let rows = self.features.iter().map(|it| {
            let supported = format!("{}-{}", it.level_min, it.level_max);
            [
                it.name.clone(),
                level_text(&it.name, it.finalized_level),
                supported,
            ]
        });
        write_table(out, ["FEATURE", "FINALIZED", "SUPPORTED"], rows)?;
        writeln!(out)?;
        let rows = self.brokers.iter().map(|(id, levels)| match levels {
            Some((metadata, own)) => [
                id.to_string(),
                level_text(METADATA_VERSION, *metadata),
                own.to_string(),
            ],
            None => [id.to_string(), "unknown".to_owned(), "unknown".to_owned()],
        });
        let header = [
            "BROKER",
            "HIGHEST METADATA VERSION",
            "HIGHEST RINGLOG VERSION",
        ];
        write_table(out, header, rows)?;
        if !self.pending().is_empty() {
            writeln!(
                out,
                "\nwhen every node is upgraded, run `ringlog cluster finalize`"
            )?;
        }
        Ok(())
    }
}

fn level_text(feature: &str, level: i16) -> String {
    match level_name(feature, level) {
        Some(name) => format!("{level} ({name})"),
        None => level.to_string(),
    }
}
