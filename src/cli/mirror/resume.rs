//! `ringlog mirror resume`.

use anyhow::Result;
use clap::Args;
use ringlog_client::client::Admin;
use ringlog_protocol::mirror::{MirrorAction, ResumedPartitions};
use ringlog_protocol::types::PartitionIndex;

use crate::cluster::print_status;

#[derive(Args, Clone, Debug)]
pub(super) struct ResumeArgs {
    /// Name of the mirror
    name: String,
    /// Accept that compacted topics may keep keys that the source has deleted. Unless a partition
    /// is named, also trust every copy that the source could not confirm after a restore
    #[arg(long)]
    accept_gaps: bool,
    /// Give up the records that the source expired before they were copied, and continue at its log
    /// start (repeatable)
    #[arg(long, value_name = "TOPIC:PARTITION", value_parser = parse_partition)]
    skip_to_start: Vec<(String, PartitionIndex)>,
    /// After a restore: declare that a stopped partition has no records that were written here, so
    /// that it follows the source's log start again (repeatable)
    #[arg(long, value_name = "TOPIC:PARTITION", value_parser = parse_partition)]
    trust_copy: Vec<(String, PartitionIndex)>,
}

fn parse_partition(text: &str) -> Result<(String, PartitionIndex), &'static str> {
    let parts = text.rsplit_once(':');
    let parsed = parts.and_then(|(topic, index)| Some((topic.to_owned(), index.parse().ok()?)));
    parsed.ok_or("expected TOPIC:PARTITION, such as orders:0")
}

pub(super) async fn run(admin: &Admin, args: &ResumeArgs) -> Result<()> {
    if args.skip_to_start.is_empty() && args.trust_copy.is_empty() {
        admin.resume_mirror(&args.name, args.accept_gaps).await?;
    } else {
        let action = MirrorAction::ResumePartitions(ResumedPartitions {
            accepts_gaps: args.accept_gaps,
            trusted: args.trust_copy.clone(),
            skipped: args.skip_to_start.clone(),
        });
        for skip in admin.change_mirror(&args.name, action).await? {
            print_status(&skip);
        }
    }
    print_status(&format!("Resumed mirror `{}`.", args.name));
    Ok(())
}
