//! `ringlog mirror promote`. It keeps no state, so it can be interrupted and repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use clap::Args;
use futures_lite::future::or;
use ringlog_client::client::{Admin, MirrorPromotion};
use ringlog_node_cli::terminal::escapes::escape_control;
use ringlog_node_cli::terminal::output::Output;
use ringlog_node_cli::terminal::prompt::ask_to_proceed;
use ringlog_node_cli::time_options::parse_milliseconds;
use ringlog_protocol::mirror::{MirrorAction, MirrorQuery, MirrorView};
use ringlog_protocol::types::{Offset, PartitionIndex};

use super::status::{describe, faults, group_count, listed, name_of, write_mirror};
use crate::client::session::Session;
use crate::cluster::{counted, print_status};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Args, Clone, Debug)]
pub(super) struct PromoteArgs {
    /// Name of the mirror
    name: String,
    /// How long the source must have had no new records: milliseconds, or a duration such as 1m
    #[arg(long, value_name = "MS", default_value = "5s", value_parser = parse_milliseconds)]
    quiet_ms: u64,
    /// Promote although this group would skip records that it has not read at the source
    /// (repeatable)
    #[arg(long, value_name = "GROUP", conflicts_with = "force")]
    waive_group: Vec<String>,
    /// For a source that is gone: show what may be missing, and promote what has been copied
    #[arg(long, conflicts_with = "quiet_ms")]
    force: bool,
    /// Force the promotion without asking
    #[arg(short, long, requires = "force")]
    yes: bool,
}

pub(super) async fn run(session: &Session, admin: &Admin, args: &PromoteArgs) -> Result<()> {
    let mut promotion = Promotion {
        session,
        admin,
        name: &args.name,
        shown: Vec::new(),
    };
    let promoted = async {
        if args.force {
            promotion.force(args.yes).await?;
        } else {
            promotion.start(args).await?;
        }
        promotion.follow(args.force).await
    };
    let stopped = async {
        session.reactor.stopped(&session.stop).await;
        let rest = "but a promotion that has started continues; repeat the command to finish";
        (session.signal.stopped(rest.to_owned())).map_or(Ok(()), |it| Err(it.into()))
    };
    or(stopped, promoted).await
}

struct Promotion<'a> {
    session: &'a Session,
    admin: &'a Admin,
    name: &'a str,
    /// The latest progress, which is not printed again.
    shown: Vec<String>,
}

impl Promotion<'_> {
    /// Starts the promotion once the source has been quiet and the broker has verified the copy.
    async fn start(&mut self, args: &PromoteArgs) -> Result<()> {
        let quiet_time = Duration::from_millis(args.quiet_ms);
        let action = if args.waive_group.is_empty() {
            MirrorAction::Promote { is_forced: false }
        } else {
            MirrorAction::PromoteWaiving(args.waive_group.iter().cloned().collect())
        };
        let reactor = &self.session.reactor;
        let (mut ends, mut changed_at) = (Ends::new(), reactor.now());
        let (mut written, mut named) = (BTreeSet::new(), None);
        loop {
            let view = describe(self.admin, self.name).await?;
            if matches!(view.phase.as_str(), "promoting" | "promoted") {
                return Ok(());
            }
            check_can_catch_up(&view)?;
            let latest = Ends::from_iter(
                view.partitions
                    .iter()
                    .map(|it| ((it.topic.clone(), it.partition), it.source_end_offset)),
            );
            written.extend(grown_topics(&ends, &latest));
            if latest != ends {
                (ends, changed_at) = (latest, reactor.now());
            }
            let mut lines = warnings(&view);
            if !written.is_empty() {
                lines.push(format!(
                    "The source has had new records in {}. Stop their producers, or take the \
                     topics out with `mirror split`.",
                    listed(&Vec::from_iter(written.iter().cloned()))
                ));
            }
            // They are named at once, while the operator can still interrupt, and after a change.
            let is_quiet = reactor.now().since(changed_at) >= quiet_time;
            let obstacle = obstacle(&view);
            if obstacle.is_none()
                && named
                    .as_ref()
                    .is_none_or(|(at, _)| is_quiet && *at < changed_at)
            {
                named = Some((changed_at, self.transactions(&view).await));
            }
            lines.extend(named.iter().flat_map(|it| it.1.clone()));
            if let Some(obstacle) = obstacle {
                lines.push(format!("Waiting: {obstacle}"));
            } else if !is_quiet {
                lines.push(format!(
                    "Waiting until the source has had no new records for {quiet_time:?}."
                ));
            } else {
                self.show_more(&lines);
                match self
                    .admin
                    .request_promotion(self.name, action.clone())
                    .await?
                {
                    MirrorPromotion::NotReady(reason) => lines.push(format!("Waiting: {reason}")),
                    MirrorPromotion::Started => return Ok(()),
                    other => bail!("unexpected outcome {other:?}"),
                }
            }
            self.show(lines);
            reactor.sleep(POLL_INTERVAL).await;
        }
    }

    async fn force(&self, is_confirmed: bool) -> Result<()> {
        let view = describe(self.admin, self.name).await?;
        if view.phase == "promoted" {
            return Ok(());
        }
        let mut out = Output::new();
        let written = write_losses(&mut out, &view).and_then(|()| out.flush());
        // A closed pipe would otherwise end the command as a success.
        if let Err(error) = written {
            bail!("cannot print what may be missing, so nothing was changed: {error}");
        }
        for line in self.open_transactions(&view).await {
            print_status(&line);
        }
        if !is_confirmed {
            ask_to_proceed(&self.session.signal)?;
        }
        match self.admin.promote_mirror(self.name, true).await? {
            MirrorPromotion::Started => Ok(()),
            MirrorPromotion::NotReady(reason) => bail!("{reason}; repeat the command"),
            other => bail!("unexpected outcome {other:?}"),
        }
    }

    /// Prints the progress until the topics are writable.
    async fn follow(&mut self, is_forced: bool) -> Result<()> {
        let name = self.name;
        print_status("The promotion has started.");
        loop {
            let view = describe(self.admin, name).await?;
            if view.phase == "promoted" {
                print_status(&format!(
                    "Mirror `{name}` is promoted, and its topics are writable."
                ));
                return Ok(());
            }
            ensure!(
                is_forced || !view.needs_force,
                "the topics stay read-only until `ringlog mirror promote {name} --force`: {}",
                listed(&view.problems)
            );
            self.show(
                view.problems
                    .iter()
                    .map(|it| format!("Waiting: {it}"))
                    .collect(),
            );
            self.session.reactor.sleep(POLL_INTERVAL).await;
        }
    }

    /// Names the open transactions, and those whose commits cannot be repeated here.
    async fn transactions(&self, view: &MirrorView) -> Vec<String> {
        let query = MirrorQuery::UnrepeatableCommits(self.name.to_owned());
        [
            self.open_transactions(view).await,
            self.sentences(query).await,
        ]
        .concat()
    }

    /// Names the transactions that the promotion would abort. It can do without their names.
    async fn open_transactions(&self, view: &MirrorView) -> Vec<String> {
        if view
            .partitions
            .iter()
            .all(|it| it.open_transaction_count == 0)
        {
            return Vec::new();
        }
        let query = MirrorQuery::OpenTransactions(self.name.to_owned());
        self.sentences(query).await
    }

    async fn sentences(&self, query: MirrorQuery) -> Vec<String> {
        match self.admin.query_mirrors::<Vec<String>>(query).await {
            Ok(lines) => lines.unwrap_or_default(),
            Err(error) => vec![format!("The transactions cannot be named: {error}")],
        }
    }

    fn show(&mut self, lines: Vec<String>) {
        self.show_more(&lines);
        self.shown = lines;
    }

    fn show_more(&mut self, lines: &[String]) {
        for line in lines {
            if !self.shown.contains(line) {
                print_status(line);
                self.shown.push(line.clone());
            }
        }
    }
}

/// The source's end offsets, by topic and partition.
type Ends = BTreeMap<(String, PartitionIndex), Option<Offset>>;

fn grown_topics(before: &Ends, after: &Ends) -> impl Iterator<Item = String> {
    let grown = after.iter().filter(|(key, end)| {
        before
            .get(key)
            .is_some_and(|old| old.is_some() && old < *end)
    });
    grown.map(|(key, _)| key.0.clone())
}

/// Fails if only the operator can make the copy complete.
fn check_can_catch_up(view: &MirrorView) -> Result<()> {
    let name = &view.name;
    ensure!(
        view.phase != "paused",
        "mirror `{name}` is paused; run `ringlog mirror resume {name}` first, or use --force"
    );
    match faults(view.partitions.iter().filter(|it| it.state == "stopped")).first() {
        Some(fault) => bail!("mirror `{name}` has {fault}"),
        None => Ok(()),
    }
}

fn obstacle(view: &MirrorView) -> Option<String> {
    if let Some(fault) = faults(view.partitions.iter()).first() {
        return Some(format!("{fault}. If the source is gone, use --force."));
    }
    let lag = known_lag(view);
    (lag > 0).then(|| format!("{} left to copy", counted(lag, "record")))
}

fn known_lag(view: &MirrorView) -> usize {
    let lags = view.partitions.iter().filter_map(|it| it.lag_records);
    lags.fold(0, u64::saturating_add) as usize
}

fn warnings(view: &MirrorView) -> Vec<String> {
    let open = view
        .partitions
        .iter()
        .filter(|it| it.open_transaction_count > 0);
    let (open, mut lines) = (Vec::from_iter(open.map(name_of)), Vec::new());
    if !open.is_empty() {
        lines.push(format!(
            "The open transactions in {} will be aborted.",
            listed(&open)
        ));
    }
    lines.extend(group_count(view).map(|it| format!("The source shows {it}.")));
    if !view.skipping_groups.is_empty() {
        let names = listed(&view.skipping_groups);
        lines.push(format!("These groups would skip records: {names}."));
    }
    if !view.active_source_groups.is_empty() {
        lines.push(format!(
            "These groups have members at the source, whose later commits will not be copied: {}.",
            listed(&view.active_source_groups)
        ));
    }
    if !view.active_local_groups.is_empty() {
        let names = listed(&view.active_local_groups);
        lines.push(format!(
            "These groups are in use here, and keep their own offsets of what they read: {names}."
        ));
    }
    lines
}

fn write_losses(out: &mut impl Write, view: &MirrorView) -> std::io::Result<()> {
    write_mirror(out, view, false)?;
    let mut losses = Vec::new();
    if let lag @ 1.. = known_lag(view) {
        losses.push(format!(
            "{} that the source is known to have",
            counted(lag, "record")
        ));
    }
    let unknown = view.partitions.iter().filter(|it| it.lag_records.is_none());
    let unknown = Vec::from_iter(unknown.map(name_of));
    if !unknown.is_empty() {
        losses.push(format!(
            "an unknown number of records of {}",
            listed(&unknown)
        ));
    }
    losses.push("records and topics that the source received after it was last read".to_owned());
    losses.push("the groups' latest commits, so consumers may read records again".to_owned());
    losses.push("parts of transactions that span partitions".to_owned());
    losses.push("the transaction commits that Flink repeats from a savepoint".to_owned());
    writeln!(
        out,
        "\nA forced promotion cannot be undone. This may be missing:"
    )?;
    for line in losses
        .iter()
        .map(|it| format!("  - {it}"))
        .chain(warnings(view))
    {
        writeln!(out, "{}", escape_control(&line))?;
    }
    Ok(())
}
