//! `ringlog cluster lift-hold`, and what other commands say about tiered storage's copy hold.

use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use ringlog_client::client::{Admin, ClientError, ClientRole};
use ringlog_node_cli::terminal::prompt::ask_to_proceed;
use ringlog_protocol::types::{KafkaErrorCode, NodeId};

use super::mover::{POLL_INTERVAL, print_status, until_stopped};
use crate::client::properties::PropertyArgs;
use crate::client::session::{self, ServerArgs, Session};

pub(super) const HOLD_NOTICE: &str = "Tiered storage is on a copy hold and deletes nothing, \
    because a node's log directories were copied or moved. If the other copy will not run again, \
    run `ringlog cluster lift-hold`.";

/// Twice the longest time between the renewals of a lease, at which a broker reads the hold.
const LIFT_TIME_MAX: Duration = Duration::from_secs(120);

#[derive(Args, Clone, Debug)]
pub(super) struct LiftHoldArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Confirm that no other copy of the cluster will use the store again
    #[arg(short, long)]
    yes: bool,
}

pub(super) fn lift(args: &LiftHoldArgs) -> Result<()> {
    let (properties, is_confirmed) = (args.server.load(&PropertyArgs::default(), &[])?, args.yes);
    session::run(&properties, ClientRole::Admin, move |session| async move {
        let admin = Admin::new(&session.client);
        let Some(id) = held_broker(&admin).await? else {
            print_status("No broker reports a copy hold. Release 0.4.0 shows one only in its log.");
            return Ok(());
        };
        if !is_confirmed {
            print_status(
                "Any other copy of this cluster will lose the objects that this one deletes.",
            );
            ask_to_proceed(&session.signal)?;
        }
        admin.lift_copy_hold(id).await?;
        until_stopped(&session, "but the hold is lifted", await_brokers(&session)).await
    })
}

async fn await_brokers(session: &Session) -> Result<()> {
    let waiting = async {
        while held_broker(&Admin::new(&session.client)).await?.is_some() {
            session.reactor.sleep(POLL_INTERVAL).await;
        }
        print_status("Lifted the copy hold.");
        Ok(())
    };
    let waited = session.reactor.timeout(LIFT_TIME_MAX, waiting).await;
    waited.context("a broker cannot read the store, or has placed a new hold; see its log")?
}

async fn held_broker(admin: &Admin) -> Result<Option<NodeId>, ClientError> {
    for broker in admin.describe_brokers().await? {
        if !broker.is_fenced && admin.broker_flags(broker.node_id).await?.has_copy_hold {
            return Ok(Some(broker.node_id));
        }
    }
    Ok(None)
}

/// Prints the cause of an error that a hold may explain. DeleteRecords returns only a code.
pub(crate) async fn explain_hold(admin: &Admin, error: ClientError) -> anyhow::Error {
    let may_be_held = error.broker_code() == Some(KafkaErrorCode::POLICY_VIOLATION);
    if may_be_held && matches!(held_broker(admin).await, Ok(Some(_))) {
        print_status(HOLD_NOTICE);
    }
    error.into()
}
