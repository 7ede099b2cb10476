//! `ringlog cluster balance`, `drain` and `unpin`. The controller does the work.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use ringlog_client::client::{Admin, ClientRole, ConfigEdit, ConfigTarget};
use ringlog_node_cli::terminal::escapes::escape_control;
use ringlog_node_cli::terminal::output::Output;
use ringlog_node_cli::terminal::text::{or_dash, write_json, write_table};
use ringlog_protocol::balance::{BalanceView, MoveView, WithdrawalChange};
use ringlog_protocol::types::{NodeId, Withdrawal};

use super::catch_up::with_times;
use super::confirm::{counted, size_text};
use super::layout::id_list;
use super::mover::{print_status, until_stopped};
use crate::client::properties::PropertyArgs;
use crate::client::session::{self, ServerArgs, Session};

pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The moves that the table lists.
const ROWS_MAX: usize = 40;

/// The most requests of `unpin`, each for up to 1,000 partitions.
const UNPIN_REQUESTS_MAX: usize = 10_000;

const UNSUPPORTED: &str = "this command needs a cluster whose nodes run Ringlog 0.4.0 or later, \
                           and does not apply to a single node";

#[derive(Args, Clone, Debug)]
pub(super) struct BalanceArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Set cluster.balance.mode for the whole cluster instead
    #[arg(long, value_parser = ["off", "advise", "auto"], conflicts_with = "json")]
    mode: Option<String>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Args, Clone, Debug)]
pub(super) struct WithdrawArgs {
    /// ID of the broker; it may be running or stopped
    #[arg(value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    pub(super) node_id: NodeId,
    #[command(flatten)]
    pub(super) server: ServerArgs,
    /// Return the broker to normal service
    #[arg(long)]
    pub(super) cancel: bool,
    /// Exit at once instead of showing the progress
    #[arg(long, conflicts_with = "cancel")]
    pub(super) no_wait: bool,
}

#[derive(Args, Clone, Debug)]
pub(super) struct UnpinArgs {
    /// Topic whose partitions the balancer may move again
    #[arg(required_unless_present = "all")]
    topic: Option<String>,
    /// Unpin the partitions of all topics
    #[arg(long, conflicts_with = "topic")]
    all: bool,
    #[command(flatten)]
    server: ServerArgs,
}

pub(super) fn show(args: &BalanceArgs) -> Result<()> {
    let properties = args.server.load(&PropertyArgs::default(), &[])?;
    let args = args.clone();
    session::run(&properties, ClientRole::Admin, move |session| {
        let args = args.clone();
        async move {
            let (admin, mut out) = (Admin::new(&session.client), Output::new());
            let view = describe(&admin).await?;
            if let Some(mode) = &args.mode {
                set_mode(&admin, mode).await?;
            } else if args.json {
                write_json(&mut out, &serde_json::to_value(&view)?)?;
            } else {
                write_brokers(&mut out, &view)?;
                write_plan(&mut out, &view)?;
            }
            Ok(out.flush()?)
        }
    })
}

async fn describe(admin: &Admin) -> Result<BalanceView> {
    admin.describe_balance().await?.context(UNSUPPORTED)
}

async fn set_mode(admin: &Admin, mode: &str) -> Result<()> {
    let edit = (
        "cluster.balance.mode".to_owned(),
        ConfigEdit::Set(mode.to_owned()),
    );
    admin
        .alter_configs(&ConfigTarget::AllBrokers, &[edit], false)
        .await?;
    ensure!(
        describe(admin).await?.mode == mode,
        "the active controller has its own cluster.balance.mode; delete that with `ringlog config \
         alter --broker ID`"
    );
    print_status(&format!("The mode is {mode}."));
    Ok(())
}

fn write_brokers(out: &mut impl Write, view: &BalanceView) -> std::io::Result<()> {
    writeln!(out, "Mode: {}\n", escape_control(&view.mode))?;
    let rows = view.brokers.iter().map(|broker| {
        let state = if broker.is_up { "up" } else { "down" };
        let withdrawal = broker.withdrawal.as_ref();
        [
            broker.node_id.to_string(),
            or_dash(broker.rack.as_ref()),
            withdrawal.map_or(state.to_owned(), |it| format!("{state},{it}")),
            broker.replica_count.to_string(),
            broker.leader_count.to_string(),
            or_dash(broker.size_bytes.map(size_text)),
            or_dash(broker.bytes_per_second.map(|it| size_text(it) + "/s")),
            or_dash(broker.disk_percent.map(|it| format!("{it}%"))),
        ]
    });
    let titles = [
        "BROKER", "RACK", "STATE", "REPLICAS", "LEADERS", "SIZE", "TRAFFIC", "DISK",
    ];
    write_table(out, titles, rows)
}

fn write_plan(out: &mut impl Write, view: &BalanceView) -> std::io::Result<()> {
    let Some(age_ms) = view.plan_age_ms else {
        return writeln!(out, "\nThe controller has no plan.");
    };
    let (moves, size) = (
        counted(view.move_count, "move"),
        size_text(view.remaining_bytes),
    );
    writeln!(
        out,
        "\nPlan of {} s ago: {moves}, {size} to copy.",
        age_ms / 1000
    )?;
    for note in &view.notes {
        writeln!(out, "{}", escape_control(note))?;
    }
    if view.moves.is_empty() {
        return Ok(());
    }
    let rows = view.moves.iter().take(ROWS_MAX).map(|one| {
        [
            format!("{}-{}", one.topic, one.partition),
            id_list(&one.from),
            id_list(&one.to),
            one.reason.clone(),
            size_text(one.total_bytes),
            status(one),
        ]
    });
    writeln!(out)?;
    write_table(
        out,
        ["PARTITION", "FROM", "TO", "REASON", "COPY", "STATUS"],
        rows,
    )?;
    if view.move_count > ROWS_MAX {
        writeln!(out, "and {} more", view.move_count - ROWS_MAX)?;
    }
    Ok(())
}

fn status(one: &MoveView) -> String {
    match &one.blocked_by {
        Some(cause) if one.is_running => {
            format!("stalled at {}: {cause}", size_text(one.copied_bytes))
        }
        Some(cause) => format!("waits: {cause}"),
        None => format!("running, {} copied", size_text(one.copied_bytes)),
    }
}

/// Describes a move for a line of progress, with the brokers that a stalled one may wait for.
pub(super) fn progress(view: &BalanceView, one: &MoveView) -> String {
    let line = format!("{}-{} {}", one.topic, one.partition, status(one));
    with_times(line, view, |id| one.is_stalled && one.to.contains(&id))
}

pub(super) fn unpin(args: &UnpinArgs) -> Result<()> {
    let properties = args.server.load(&PropertyArgs::default(), &[])?;
    let topic = args.topic.clone();
    session::run(&properties, ClientRole::Admin, move |session| {
        let topic = topic.clone();
        async move {
            let (admin, mut total) = (Admin::new(&session.client), 0_usize);
            for _ in 0..UNPIN_REQUESTS_MAX {
                match admin.unpin(topic.clone()).await?.context(UNSUPPORTED)? {
                    0 => break,
                    count => total = total.saturating_add(count),
                }
            }
            print_status(&format!("Unpinned {}.", counted(total, "partition")));
            Ok(())
        }
    })
}

pub(super) fn drain(args: &WithdrawArgs) -> Result<()> {
    let properties = args.server.load(&PropertyArgs::default(), &[])?;
    let args = args.clone();
    session::run(&properties, ClientRole::Admin, move |session| {
        let args = args.clone();
        async move {
            let following = async {
                if !args.no_wait {
                    follow(&session, args.node_id, Withdrawal::Drain).await?;
                }
                Ok(())
            };
            withdraw(&session, &args, Withdrawal::Drain, following).await
        }
    })
}

/// Ends a drain or maintenance, or starts it and then runs `following`.
pub(super) async fn withdraw(
    session: &Session,
    args: &WithdrawArgs,
    withdrawal: Withdrawal,
    following: impl Future<Output = Result<()>>,
) -> Result<()> {
    let (id, name) = (args.node_id, withdrawal.name());
    let change = WithdrawalChange {
        node_id: id,
        withdrawal,
        is_cancelled: args.cancel,
    };
    ensure!(
        Admin::new(&session.client).withdraw(change).await?,
        "{UNSUPPORTED}"
    );
    if args.cancel {
        print_status(&format!("Ended the {name} of broker {id}."));
        return Ok(());
    }
    print_status(&format!("Started the {name} of broker {id}."));
    let rest = format!("but the {name} continues; `ringlog cluster {name} {id} --cancel` ends it");
    until_stopped(session, &rest, following).await
}

/// Prints the progress until the broker has no replicas, or in maintenance no leaders.
pub(super) async fn follow(session: &Session, id: NodeId, withdrawal: Withdrawal) -> Result<()> {
    let (admin, name, mut last) = (
        Admin::new(&session.client),
        withdrawal.name(),
        String::new(),
    );
    loop {
        let view = describe(&admin).await?;
        let mut brokers = view.brokers.iter();
        let broker = brokers.find(|it| it.node_id == id && it.withdrawal.as_deref() == Some(name));
        let broker = broker.with_context(|| format!("another client has ended the {name}"))?;
        let (count, noun) = match withdrawal {
            Withdrawal::Drain => (broker.replica_count, "replica"),
            Withdrawal::Maintenance => (broker.leader_count, "leader"),
        };
        if count == 0 {
            print_status(&format!("Broker {id} has no {noun}s."));
            return Ok(());
        }
        let mut line = format!("{} left", counted(count, noun));
        let own = view.moves.iter().filter(|it| it.from.contains(&id));
        if withdrawal == Withdrawal::Maintenance {
            line += "; each moves once another broker has an in-sync replica";
            line = with_times(line, &view, |other| other != id);
        } else if let Some(one) = own.min_by_key(|it| !it.is_stalled) {
            line += &format!("; {}", progress(&view, one));
        }
        if line != last {
            print_status(&line);
            last = line;
        }
        session.reactor.sleep(POLL_INTERVAL).await;
    }
}
