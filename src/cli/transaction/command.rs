//! The subcommands of `ringlog transaction`.

use std::io::Write;

use anyhow::Result;
use clap::{Args, Subcommand};
use ringlog_client::client::{Admin, ClientRole};
use ringlog_node_cli::terminal::output::Output;

use super::abort::{self, AbortArgs};
use super::describe::{self, DescribeArgs};
use super::list::{self, ListArgs};
use crate::client::properties::WithProperties;
use crate::client::session::{self, ServerArgs, Session};

/// The arguments of `ringlog transaction`.
#[derive(Args, Clone, Debug)]
pub(crate) struct TransactionArgs {
    #[command(flatten)]
    server: ServerArgs,
    #[command(subcommand)]
    action: WithProperties<Action>,
}

#[derive(Subcommand, Clone, Debug)]
enum Action {
    /// List transactional IDs, or the transactions that hang
    List(ListArgs),
    /// Show the producer, state, age and partitions of transactional IDs
    Describe(DescribeArgs),
    /// Fence a producer and abort its transaction, or abort a hanging transaction in a partition
    Abort(AbortArgs),
}

pub(crate) fn run(args: &TransactionArgs) -> Result<()> {
    let properties = args.server.load(&args.action.properties, &[])?;
    let action = args.action.action.clone();
    session::run(&properties, ClientRole::Admin, move |session| {
        let action = action.clone();
        async move { act(&session, &action).await }
    })
}

async fn act(session: &Session, action: &Action) -> Result<()> {
    let admin = Admin::new(&session.client);
    let mut out = Output::new();
    let result = match action {
        Action::List(args) => list::run(&admin, args, &mut out).await,
        Action::Describe(args) => describe::run(&admin, args, &session.reactor, &mut out).await,
        Action::Abort(args) => abort::run(&admin, args, &mut out).await,
    };
    let flushed = out.flush();
    result?;
    Ok(flushed?)
}
