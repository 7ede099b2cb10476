//! The subcommands of `ringlog mirror`.

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use ringlog_client::client::{Admin, ClientRole};
use ringlog_protocol::mirror::MirrorAction;

use super::create::{self, CreateArgs};
use super::promote::{self, PromoteArgs};
use super::resume::{self, ResumeArgs};
use super::status::{self, StatusArgs, unknown};
use crate::client::properties::WithProperties;
use crate::client::session::{self, ServerArgs, Session};
use crate::cluster::print_status;

/// The arguments of `ringlog mirror`.
#[derive(Args, Clone, Debug)]
pub(crate) struct MirrorArgs {
    #[command(flatten)]
    server: ServerArgs,
    #[command(subcommand)]
    action: WithProperties<Action>,
}

#[derive(Subcommand, Clone, Debug)]
enum Action {
    /// Start to copy topics and group offsets from another cluster; the copies are read-only
    ///
    /// To change a mirror, repeat the command with the same name and source cluster. An option
    /// that you leave out returns to its default.
    Create(CreateArgs),
    /// Show the lag of mirrors, their faults and the remedies
    Status(StatusArgs),
    /// Stop reading from the source; the topics stay read-only
    Pause {
        /// Name of the mirror
        name: String,
    },
    /// End a pause, and check stopped partitions again
    Resume(ResumeArgs),
    /// Move some topics to a new mirror with the same options, to promote them before the others
    Split {
        /// Name of the mirror
        name: String,
        /// Name of the new mirror
        new_name: String,
        /// Regular expression that matches the whole name of each topic to move
        #[arg(long, value_name = "PATTERN")]
        topics: String,
    },
    /// Wait until everything is copied, then make the topics writable; this cannot be undone
    Promote(PromoteArgs),
    /// Remove a mirror that is promoted or has no topics; no records are deleted
    Delete {
        /// Name of the mirror
        name: String,
    },
}

pub(crate) fn run(args: &MirrorArgs) -> Result<()> {
    let properties = args.server.load(&args.action.properties, &[])?;
    let action = args.action.action.clone();
    session::run(&properties, ClientRole::Admin, move |session| {
        let action = action.clone();
        async move { act(&session, &action).await }
    })
}

async fn act(session: &Session, action: &Action) -> Result<()> {
    let admin = Admin::new(&session.client);
    match action {
        Action::Create(args) => create::run(&admin, args, session.reactor.wall_clock()).await?,
        Action::Status(args) => status::run(&admin, args).await?,
        Action::Promote(args) => promote::run(session, &admin, args).await?,
        Action::Pause { name } => {
            admin.pause_mirror(name).await?;
            print_status(&format!("Paused mirror `{name}`."));
        }
        Action::Resume(args) => resume::run(&admin, args).await?,
        Action::Split {
            name,
            new_name,
            topics,
        } => {
            let action = MirrorAction::Split {
                into: new_name.clone(),
                topics: topics.clone(),
            };
            admin.change_mirror(name, action).await?;
            let moved = status::describe(&admin, new_name).await?.spec.topics;
            print_status(&format!("Mirror `{new_name}` now copies {moved}."));
        }
        Action::Delete { name } => {
            ensure!(admin.delete_mirror(name).await?, unknown(name));
            print_status(&format!("Deleted mirror `{name}`."));
        }
    }
    Ok(())
}
