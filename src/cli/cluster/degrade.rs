//! `ringlog cluster degrade`: keeps a broker out of the ISRs by hand, or lets it return.

use anyhow::{Result, ensure};
use clap::Args;
use ringlog_client::client::{Admin, ClientRole};
use ringlog_protocol::types::NodeId;

use super::mover::print_status;
use crate::client::properties::PropertyArgs;
use crate::client::session::{self, ServerArgs};

#[derive(Args, Clone, Debug)]
pub(super) struct DegradeArgs {
    /// ID of the broker
    #[arg(value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    node_id: NodeId,
    #[command(flatten)]
    server: ServerArgs,
    /// Let the broker rejoin its ISRs, also if the controller has degraded it
    #[arg(long)]
    cancel: bool,
}

pub(super) fn run(args: &DegradeArgs) -> Result<()> {
    let properties = args.server.load(&PropertyArgs::default(), &[])?;
    let (id, is_cancelled) = (args.node_id, args.cancel);
    session::run(&properties, ClientRole::Admin, move |session| async move {
        ensure!(
            Admin::new(&session.client)
                .degrade(id, is_cancelled)
                .await?,
            "this command needs a cluster whose nodes run Ringlog 0.8.0 or later"
        );
        if is_cancelled {
            print_status(&format!(
                "Broker {id} is not degraded. It rejoins each ISR once it has caught up."
            ));
        } else {
            print_status(&format!(
                "Broker {id} is degraded, and leaves the ISRs that can do without it. `ringlog \
                 cluster degrade {id} --cancel` ends that."
            ));
        }
        Ok(())
    })
}
