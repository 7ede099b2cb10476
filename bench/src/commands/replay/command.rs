//! `bench replay`: from the arguments to the report.

use anyhow::{Context, Result, ensure};
use ringlog_client::client::{Admin, ClientProperties, ClientRole, OffsetSpec};

use super::load::Load;
use super::report::{LEAVES_OUT, ReplayReport};
use super::requests::{Acknowledged, Batch, Leaders, Prepared};
use crate::base::interrupt::Interrupt;
use crate::base::progress::Phase;
use crate::clients;
use crate::environment::host;
use crate::environment::target::{Target, inspect_host};
use crate::environment::workspace::{Base, Workspace};
use crate::load::sizing::BYTES_MAX;
use crate::options::ignored::{self, Roles};
use crate::options::replay::ReplayArgs;
use crate::output::report;
use crate::output::validity::{self, Judged};

pub(crate) fn run(args: &ReplayArgs) -> Result<()> {
    let properties = args.properties()?;
    let batch = Batch::new(&args.load)?;
    let interrupt = &Interrupt::install()?;
    let measure = |target: &Target, bytes_max: u64| {
        on_new_topic(
            &Load {
                args,
                target,
                interrupt,
                bytes_max,
            },
            &batch,
        )
    };
    let mut judged = match Target::external(&args.broker, args.dir.as_deref(), &properties)? {
        Some(target) => measure(&target, args.max_bytes.unwrap_or(BYTES_MAX))?,
        None => {
            let base = Base::create(args.dir.as_deref())?;
            let bytes_max = args.max_bytes.unwrap_or(base.free_size()? / 2);
            let workspace = Workspace::create(base.path(), bytes_max)?;
            // The connections use so little CPU time that the broker keeps its default polling.
            let target = Target::embedded(&args.broker, &properties, &workspace.data(), 0)?;
            let (measured, stopped) = (measure(&target, bytes_max), target.stop());
            let mut judged = measured?;
            stopped?;
            let mode = judged.figures.mode;
            let (host, mut warnings) = inspect_host(&args.broker.overrides, workspace.path(), mode);
            warnings.extend(workspace.durability_warning());
            warnings.extend(ignored::with_own_broker(&args.broker, &properties));
            judged.figures.host = host;
            judged.warnings.extend(warnings);
            judged
        }
    };
    judged
        .warnings
        .extend(Roles::default().warnings(&properties));
    report::print(&judged, args.json)
}

fn on_new_topic(load: &Load<'_>, batch: &Batch) -> Result<Judged<ReplayReport>> {
    let _phase = Phase::start("producing");
    let (args, properties) = (load.args, load.target.properties());
    let topic = format!("ringlog-bench-replay-{}", std::process::id());
    let created =
        clients::create_topic_with(properties, &topic, args.load.partitions, &args.topic)?;
    clients::delete_topic_after(produce(load, batch, &topic, created), properties, &topic)
}

fn produce(
    load: &Load<'_>,
    batch: &Batch,
    topic: &str,
    created: clients::CreatedTopic,
) -> Result<Judged<ReplayReport>> {
    let (args, target) = (load.args, load.target);
    let leaders = describe(target.properties(), topic, args.load.partitions)?.leaders;
    let prepared = Prepared::new(topic, &leaders, batch, args.load.request_size)?;
    let (measured, acknowledged) = load.run(&prepared)?;
    let after = describe(target.properties(), topic, args.load.partitions)?;
    check_end_offsets(&acknowledged, &after.end_offsets)?;
    let mut invalid = Vec::from_iter(validity::steal(measured.cpu.processes.steal_percent));
    if !after.is_in_sync {
        invalid.push("a replica is out of sync, so acknowledgements did not wait for it".into());
    }
    let report = ReplayReport {
        broker: target.describe(),
        mode: created.mode_name(),
        settings: args.load,
        replication_factor: created.replication_factor,
        topic_config: args.topic.configs(),
        leaders: leaders.len(),
        records_per_batch: batch.record_count,
        measured,
        stored_records: acknowledged.iter().map(|it| it.record_count).sum(),
        leaves_out: LEAVES_OUT,
        host: host::facts(None),
    };
    Ok(Judged::new(
        report,
        invalid,
        Vec::from_iter(created.warning()),
    ))
}

struct TopicState {
    leaders: Leaders,
    /// By partition.
    end_offsets: Vec<Option<i64>>,
    is_in_sync: bool,
}

fn describe(properties: &ClientProperties, topic: &str, count: usize) -> Result<TopicState> {
    let (properties, topic) = (properties.clone(), topic.to_owned());
    clients::run(move |reactor| {
        let (properties, topic) = (properties.clone(), topic.clone());
        async move {
            let client = clients::connect(&reactor, &properties, ClientRole::Admin).await?;
            let admin = Admin::new(&client);
            let partitions = client.created_topic(&topic).await?.partitions;
            ensure!(
                partitions.len() == count,
                "topic `{topic}` does not have {count} partitions"
            );
            let brokers = admin.describe_cluster().await?.brokers;
            let (mut leaders, mut specs) = (Leaders::new(), Vec::new());
            for (index, partition) in (0_i32..).zip(&partitions) {
                let leader = partition.leader.and_then(|id| brokers.get(&id));
                let leader = leader.with_context(|| format!("partition {index} has no leader"))?;
                leaders.entry(leader.clone()).or_default().push(index);
                specs.push((index, OffsetSpec::Latest));
            }
            Ok(TopicState {
                leaders,
                end_offsets: admin.list_offsets(&topic, &specs).await?,
                is_in_sync: partitions
                    .iter()
                    .all(|it| it.isr.len() == it.replicas.len()),
            })
        }
    })
}

/// Fails unless each partition ends exactly after its acknowledged records.
pub(super) fn check_end_offsets(acknowledged: &[Acknowledged], ends: &[Option<i64>]) -> Result<()> {
    for (index, own) in acknowledged.iter().enumerate() {
        let end = ends.get(index).copied().flatten();
        let end = end.with_context(|| format!("partition {index} has no end offset"))?;
        ensure!(
            end == own.end_offset && end == own.record_count.cast_signed(),
            "partition {index} ends at offset {end}, but acknowledged {} records that end at {}",
            own.record_count,
            own.end_offset
        );
    }
    Ok(())
}
