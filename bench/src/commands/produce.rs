//! `bench produce` and `bench e2e`: from the arguments to the report.

mod consumed;
mod loaded;
mod search;
mod shaped;
mod summary;
mod verification;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use ringlog_client::client::{Acks, ClientProperties};
use ringlog_node_cli::units::{binary_size, plural};
use ringlog_protocol::Api;
use serde_json::json;

use self::loaded::{Clients, Loaded};
use self::summary::settings;
use crate::agents::{self, Remote};
use crate::base::console;
use crate::base::interrupt::Interrupt;
use crate::base::progress::Phase;
use crate::clients::{self, CreatedTopic};
use crate::commands::consume;
use crate::commands::group_consume;
use crate::commands::sweep::sustainable_rate;
use crate::environment::host::{self, CpuMeter};
use crate::environment::local_cluster::{self, Cluster};
use crate::environment::machine::{Machine, on_cpus};
use crate::environment::target::{Target, inspect_host};
use crate::environment::workspace::{self, Bases, Manifest, Workspace};
use crate::limits::appends::AppendPlan;
use crate::limits::disk_baselines::DiskBaselines;
use crate::limits::raw;
use crate::load::backlog::Backlog;
use crate::load::client_threads::ClientThreads;
use crate::load::end_to_end::Group;
use crate::load::producer::ProducePlan;
use crate::load::retention::{self, RetentionWatch, SpaceLimit};
use crate::load::sizing::{BYTES_MAX, LocalBroker, Request, Sizing};
use crate::load::{LoadPlan, LoadState, watch};
use crate::measurement::counts::CountMeter;
use crate::measurement::disk_bytes::DiskMeter;
use crate::measurement::nodes::{self, Capacity, NodeMeter};
use crate::measurement::profiler::Profiler;
use crate::measurement::stages;
use crate::options::ignored::{self, Roles};
use crate::options::rate::Rate;
use crate::options::read_back::ReadBack;
use crate::options::topic::TopicArgs;
use crate::options::workload;
use crate::options::{AckClass, CLIENT_COUNT_MAX, EndToEndCommand, LoadArgs, ProduceArgs, Verify};
use crate::output::baseline::{self, Baseline};
use crate::output::outputs::Outputs;
use crate::output::report::{ProduceReport, ProduceSettings};
use crate::output::validity;
use crate::records::payload_pool::PayloadPool;
use crate::shape::replay::Replay;

pub(crate) fn run_end_to_end(mut command: EndToEndCommand) -> Result<()> {
    command.run.backlog_size = command.backlog;
    command.run.groups = command.groups;
    let read_back = match &command.workload {
        Some(path) => workload::apply(path, &mut command.run)?,
        None => ReadBack::Concurrently(command.consumers),
    };
    run(&command.run, read_back)
}

pub(crate) fn run(args: &ProduceArgs, read_back: ReadBack) -> Result<()> {
    read_back.check_record_size(args.record_size)?;
    let properties = args.properties()?;
    let saved = Baseline::load(&args.baseline)?;
    let outputs = Outputs::open(&args.report.format, args.hdr_log.as_deref())?;
    let outputs = outputs.with_flame(args.flame.as_deref())?;
    outputs.ensure_spared(args.load.shape.as_ref())?;
    let (mut args, interrupt) = (args.clone(), Interrupt::install()?);
    if args.workload.as_ref().is_some_and(|it| it.is_rate_searched) {
        let rate = sustainable_rate(&args, read_back, &properties, &interrupt)?;
        args.rate = Some(Rate::Records(rate));
    }
    let mut report = if args.find_producers {
        search::measure_best(&args, read_back, &properties, &interrupt)?
    } else {
        measure_like(&saved, &args, read_back, &properties, &interrupt)?
    };
    let compared = saved.compare(&report).map(|it| report.baseline = it);
    outputs.write(&report)?;
    report.verified.as_ref().map_or(Ok(()), consume::verdict)?;
    compared.and(baseline::verdict(&report.baseline))
}

/// Runs the load once, on a new topic.
pub(crate) fn measure(
    args: &ProduceArgs,
    read_back: ReadBack,
    properties: &ClientProperties,
    interrupt: &Interrupt,
) -> Result<ProduceReport> {
    measure_like(&Baseline::default(), args, read_back, properties, interrupt)
}

/// As [`measure`], but fails before the load if the `saved` runs had another one.
fn measure_like(
    saved: &Baseline,
    args: &ProduceArgs,
    read_back: ReadBack,
    properties: &ClientProperties,
    interrupt: &Interrupt,
) -> Result<ProduceReport> {
    ensure!(
        args.load.dir.len() <= 1 || (args.load.brokers.is_none() && !args.keep),
        "--brokers and --keep take only one --dir"
    );
    let directory = args.load.dir.first().map(PathBuf::as_path);
    let external = Target::external(&args.load.broker, directory, properties)?;
    let machine = Machine::detect();
    let mut report = match external.filter(|_| args.load.brokers.is_none()) {
        Some(target) => {
            size_and_run_external(saved, args, read_back, &target, &machine, interrupt)?
        }
        None if !args.load.driver.agents.is_empty() => {
            bail!("--agents needs a cluster that they can reach; specify --bootstrap-server")
        }
        None if args.broker_dir.is_some() => {
            bail!("--broker-dir applies to an external broker; specify --bootstrap-server")
        }
        None => run_embedded(saved, args, read_back, properties, &machine, interrupt)?,
    };
    let roles = Roles {
        has_producers: true,
        has_transactions: args.has_transactions(),
        reader: read_back.reader(),
    };
    report.warnings.extend(roles.warnings(properties));
    if !report.is_external {
        report
            .warnings
            .extend(ignored::with_own_broker(&args.load.broker, properties));
    }
    (report.is_searched, report.is_detailed) = (args.find_producers, args.details);
    report.invalid = validity::of_produce(&report);
    report.warnings.extend_from_slice(&report.invalid);
    report.name_limit();
    Ok(report)
}

/// Sizes `--steady` and `--find-producers` by the brokers' metrics, or warns that it cannot.
fn size_and_run_external(
    saved: &Baseline,
    args: &ProduceArgs,
    read_back: ReadBack,
    target: &Target,
    machine: &Machine,
    interrupt: &Interrupt,
) -> Result<ProduceReport> {
    let needs_memory = args.steady == Some(None) && !target.is_local();
    let is_needed = needs_memory || args.find_producers;
    let cluster = is_needed.then(|| nodes::capacity(target)).flatten();
    let mut args = args.clone();
    if needs_memory {
        args.steady = Some(cluster.map(Capacity::steady_size));
    }
    let run = Run::new(
        &args,
        read_back,
        target.properties(),
        machine,
        None,
        cluster,
    )?;
    run.check_load(saved)?;
    let mut report = run_external(saved, &run, target, interrupt)?;
    let needs_shards = args.find_producers && args.partitions.is_none();
    for (is_needed, option) in [(needs_memory, "--steady"), (needs_shards, "--partitions")] {
        if is_needed && cluster.is_none() {
            report.warnings.push(format!(
                "the brokers' size is unknown, so {option} follows the load machine; give it a \
                 value"
            ));
        }
    }
    Ok(report)
}

fn run_external(
    saved: &Baseline,
    run: &Run<'_>,
    target: &Target,
    interrupt: &Interrupt,
) -> Result<ProduceReport> {
    let args = run.args;
    ensure!(
        args.flame.is_none() || !target.metrics_urls().is_empty(),
        "--flame found no metrics listener of a Ringlog broker; specify --metrics-url"
    );
    let created = run.create_topics(target, interrupt)?;
    let outcome = check_topic(saved, &args.load.topic, target, created)
        .and_then(|()| run.load(target, args.broker_dir.as_deref(), interrupt))
        .and_then(|loaded| {
            let verified = run.verify(target, &loaded, false, interrupt)?;
            Ok((loaded, verified))
        });
    let idle = Vec::from_iter(run.idle_topics().into_iter().map(|(name, _)| name));
    let outcome = delete_topics_after(outcome, target, &idle);
    let (loaded, verified) = if args.keep {
        outcome.with_context(|| match &run.topics[..] {
            [topic] => format!("the run failed; topic `{topic}` is kept"),
            topics => format!("the run failed; topics {} are kept", topics.join(", ")),
        })?
    } else {
        delete_topics_after(outcome, target, &run.topics)?
    };
    let mut report = run.report(target, created, loaded);
    report.replication_factor = Some(created.replication_factor);
    report.is_external = true;
    report.verified = report.verified.or(verified);
    if report.agents.is_empty() {
        report.raw.loopback_mb_per_s = run.loopback_rate()?;
    }
    report.host = host::facts(args.broker_dir.as_deref());
    let (suffix, names) = (plural(run.topics.len() == 1), run.topics.join(", "));
    report.kept = args.keep.then(|| format!("topic{suffix} {names}"));
    run.add_shape_warnings(&mut report, target.properties());
    if run.read_back == ReadBack::Afterwards(Verify::Cold) {
        let warning = "--verify cold cannot restart an external broker, so the read was hot";
        report.warnings.push(warning.to_owned());
    }
    Ok(report)
}

fn delete_topics_after<T>(outcome: Result<T>, target: &Target, topics: &[String]) -> Result<T> {
    let delete =
        |outcome, topic: &String| clients::delete_topic_after(outcome, target.properties(), topic);
    topics.iter().fold(outcome, delete)
}

fn local_broker(args: &LoadArgs, free_size: u64, copies: u64) -> LocalBroker {
    let node_count = args.brokers.map_or(1, usize::from);
    let mut keys = args
        .broker
        .overrides
        .iter()
        .filter_map(|it| it.split_once('='));
    LocalBroker {
        shard_count: args
            .broker
            .shards
            .map(|count| count.saturating_mul(node_count)),
        is_placed: keys.any(|(key, _)| matches!(key.trim(), "shards" | "shard.cpus")),
        free_size,
        copies,
    }
}

/// Returns `None` without `--brokers`.
fn local_replication_factor(args: &LoadArgs) -> Result<Option<u16>> {
    let Some(count) = args.brokers else {
        return Ok(None);
    };
    let default = local_cluster::replication_factor(count, &args.broker)?;
    Ok(Some(args.topic.replication_factor().unwrap_or(default)))
}

fn run_embedded(
    saved: &Baseline,
    args: &ProduceArgs,
    read_back: ReadBack,
    properties: &ClientProperties,
    machine: &Machine,
    interrupt: &Interrupt,
) -> Result<ProduceReport> {
    let bases = Bases::create(&args.load.dir)?;
    let free_size = bases.free_size()?;
    let factor = local_replication_factor(&args.load)?;
    let copies = factor.map_or(1, u64::from);
    let local = local_broker(&args.load, free_size, copies);
    let run = Run::new(args, read_back, properties, machine, Some(local), None)?;
    run.check_load(saved)?;
    let probe_duration = args
        .report
        .baseline_duration()
        .filter(|_| bases.is_one_disk());
    let probe_size = probe_duration.map_or(0, |_| raw::file_size(free_size));
    let needed = run
        .space_needed()
        .saturating_mul(copies)
        .saturating_add(probe_size);
    let mut workspaces = bases.workspaces(needed)?;
    let (data, workspace) = (workspace::log_dirs(&workspaces), &workspaces[0]);
    let start = || run.start_brokers(properties, &data, interrupt);

    let mut target = start()?;
    let mut baselines = None;
    if let Some((duration, class)) = probe_duration.zip(target.class(args.load.topic.mode())) {
        let spare_size = free_size.saturating_sub(needed);
        let file_count = run.settings.partitions * run.topics.len();
        let plan = AppendPlan::new(class, file_count, duration, spare_size);
        baselines = Some(DiskBaselines::start(
            workspace.path(),
            probe_size,
            duration,
            plan,
        )?);
    }
    let created = run.create_topics(&target, interrupt)?;
    check_topic(saved, &args.load.topic, &target, created)?;
    let loaded = run.load(&target, Some(workspace.path()), interrupt)?;
    let is_cold = read_back == ReadBack::Afterwards(Verify::Cold);
    if is_cold {
        target.stop()?;
        target = start()?;
    }
    let verified = run.verify(&target, &loaded, is_cold, interrupt)?;
    let written = loaded.written.clone();
    let mut report = run.report(&target, created, loaded);
    report.replication_factor = factor;
    run.add_shape_warnings(&mut report, properties);
    target.stop()?;

    run.add_baselines(&mut report, baselines)?;
    let in_memory = workspaces.iter().filter_map(Workspace::durability_warning);
    report.warnings.extend(in_memory.chain(bases.warning()));
    let (host, warnings) = inspect_host(&args.load.broker.overrides, workspace.path(), report.mode);
    report.host = host;
    report.warnings.extend(warnings);
    report.verified = report.verified.or(verified);
    if args.keep {
        let topic = run.topics[0].clone();
        report.kept = Some(workspace.path().display().to_string());
        workspaces[0].keep(&Manifest { topic, written })?;
    }
    Ok(report)
}

/// Adds the topic settings that `--steady` or a shape needs.
fn topic_args(args: &ProduceArgs, sizing: &Sizing, replay: Option<&Replay>) -> Result<TopicArgs> {
    let mut topic = args.load.topic.clone();
    if let Some(size) = retention::fill_size(args)? {
        let partition_count = sizing.partitions * args.topic_count();
        for (key, value) in retention::steady_settings(size, partition_count) {
            topic.add_default(key, value);
        }
    }
    if let Some(replay) = replay {
        shaped::allow_large_batches(replay, &mut topic);
    }
    Ok(topic)
}

/// One run's constants.
struct Run<'a> {
    args: &'a ProduceArgs,
    read_back: ReadBack,
    settings: ProduceSettings,
    number: u32,
    /// Only a workload file or a shape makes several.
    topics: Vec<String>,
    sizing: Sizing,
    /// With the settings of `--steady`.
    topic: TopicArgs,
    pool: Option<Arc<PayloadPool>>,
    replay: Option<Replay>,
}

impl<'a> Run<'a> {
    fn new(
        args: &'a ProduceArgs,
        read_back: ReadBack,
        properties: &ClientProperties,
        machine: &Machine,
        local: Option<LocalBroker>,
        cluster: Option<Capacity>,
    ) -> Result<Self> {
        let mut request = Request {
            producers: args.producers,
            consumers: match read_back {
                ReadBack::Concurrently(count) => count,
                ReadBack::Never | ReadBack::Afterwards(_) => Some(0),
            },
            partitions: args.partitions.map(|count| count as usize),
            max_bytes: args.load.max_bytes,
            rate: args.records_per_s(),
            record_size: args.record_size,
            is_workload: args.workload.is_some(),
            has_retention: args.has_retention(),
            local,
        };
        if let Some(cluster) = cluster.filter(|_| args.find_producers) {
            request.for_cluster(cluster);
        }
        let replay = shaped::plan(args, read_back, properties, &mut request)?;
        let driver = &args.load.driver;
        if !driver.agents.is_empty() {
            request.for_agents(driver.agents.len(), agents::check(driver)?);
        }
        let sizing = Sizing::derive(machine, &request);
        let topic = topic_args(args, &sizing, replay.as_ref())?;
        let content = args.workload.as_ref().map(|it| it.content.clone());
        let content = content.or(args.load.payload.content());
        let pool =
            content.map(|it| PayloadPool::new(&it, args.record_size, read_back.is_concurrent()));
        let pool = pool.transpose()?.map(Arc::new);
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        // Enough to tell runs apart that write to one topic.
        let number = now.as_nanos() as u32 ^ std::process::id();
        let name = |index| match args.topic_count() {
            1 => format!("ringlog-bench-{number:08x}"),
            _ => format!("ringlog-bench-{number:08x}-{index}"),
        };
        let mut run = Run {
            args,
            read_back,
            settings: settings(args, &topic, properties, &sizing, pool.as_deref())?,
            number,
            topics: (0..args.topic_count()).map(name).collect(),
            topic,
            sizing,
            pool,
            replay,
        };
        ensure!(
            run.group_count() * run.sizing.consumers <= CLIENT_COUNT_MAX,
            "--groups times --consumers must be at most {CLIENT_COUNT_MAX}"
        );
        run.adopt_shape(properties)?;
        run.warn_of_early_end();
        Ok(run)
    }

    /// Fails if the `saved` runs had other settings or consumers.
    fn check_load(&self, saved: &Baseline) -> Result<()> {
        let has_consumers = self.read_back.is_concurrent();
        saved.check_load(&json!({
            "settings": self.settings,
            "consumers": has_consumers.then_some(self.sizing.consumers),
            "groups": has_consumers.then_some(self.group_count()),
        }))
    }

    fn bytes_max(&self) -> u64 {
        self.sizing.max_bytes.unwrap_or(u64::MAX)
    }

    fn retained_size(&self) -> Option<u64> {
        retention::retained_size(
            &self.settings.topic_config,
            self.settings.partitions * self.topics.len(),
        )
    }

    /// Returns the free bytes that one copy of the topics needs for the run to start.
    fn space_needed(&self) -> u64 {
        if !self.args.has_retention() {
            return self.bytes_max();
        }
        self.args.steady.and(self.retained_size()).unwrap_or(0)
    }

    fn watch_retention(
        &self,
        plan: &Arc<ProducePlan>,
        directory: Option<&Path>,
    ) -> Result<Option<RetentionWatch>> {
        let args = self.args;
        if !args.has_retention() {
            return Ok(None);
        }
        let limit = match directory {
            Some(path) => SpaceLimit::Disk(path.to_owned()),
            None if args.load.max_bytes.is_some() || args.workload.is_some() => {
                SpaceLimit::Retained(u64::MAX)
            }
            None => {
                let count = if plan.state.is_remote() {
                    plan.producer_count
                } else {
                    1
                };
                let twice = self.retained_size().unwrap_or(0).saturating_mul(2);
                SpaceLimit::Retained(twice.saturating_add(BYTES_MAX * count as u64))
            }
        };
        RetentionWatch::start(plan, retention::fill_size(args)?, limit).map(Some)
    }

    /// Warns before a workload, which can take an hour, that it will not fit.
    fn warn_of_early_end(&self) {
        let args = self.args;
        let seconds = args.seconds() + args.load.warmup_seconds();
        let records = args.records_per_s().unwrap_or(0) as f64 * seconds;
        let backlog_size = args.backlog_size.unwrap_or(0) / args.group_count().max(1) as u64;
        let size = backlog_size.saturating_add((records * args.record_size as f64) as u64);
        if args.workload.is_some() && args.records.is_none() && size > self.bytes_max() {
            let [size, limit] = [size, self.bytes_max()].map(binary_size);
            console::note(format!(
                "the workload offers {size}, but the run ends after {limit} (--max-bytes)"
            ));
        }
    }

    /// Returns the number of consumer groups on all topics.
    fn group_count(&self) -> usize {
        if let Some(replay) = &self.replay {
            return replay.group_topics.len();
        }
        usize::from(self.read_back.is_concurrent()) * self.topics.len() * self.args.group_count()
    }

    fn thread_count(&self) -> usize {
        self.sizing.producers + self.group_count() * self.sizing.consumers
    }

    /// Starts the embedded broker or the local cluster, which size themselves by their CPUs.
    fn start_brokers(
        &self,
        properties: &ClientProperties,
        data: &Path,
        interrupt: &Interrupt,
    ) -> Result<Target> {
        let (mut load, cpus) = (self.args.load.clone(), &self.sizing.broker_cpus);
        if self.args.steady.is_some() {
            load.broker
                .overrides
                .insert(0, retention::CHECK_SETTING.to_owned());
        }
        on_cpus(cpus, || {
            if let Some(count) = load.brokers {
                let cluster = Cluster::start(count, &load, properties, data, interrupt)?;
                return Ok(Target::Cluster(Box::new(cluster)));
            }
            let mut broker = load.broker;
            if self.args.flame.is_some() {
                (broker.overrides).insert(0, "metrics.listener=127.0.0.1:0".to_owned());
            }
            let sharing_count = if cpus.is_empty() {
                self.thread_count()
            } else {
                0
            };
            Target::embedded(&broker, properties, data, sharing_count)
        })
    }

    fn idle_topics(&self) -> Vec<(String, usize)> {
        clients::idle_topics(&self.topics[0], self.args.load.idle_partitions.unwrap_or(0))
    }

    /// Creates all topics, or none. They all have the same settings.
    fn create_topics(&self, target: &Target, interrupt: &Interrupt) -> Result<CreatedTopic> {
        let _phase = Phase::start("creating the topic");
        let (partitions, topic) = (self.settings.partitions, &self.topic);
        let idle = self
            .idle_topics()
            .into_iter()
            .take_while(|_| !interrupt.is_set());
        let of_shape = self.settings.shape.as_ref();
        let count = |index: usize| of_shape.map_or(partitions, |it| it.partitions[index]);
        let loaded = self.topics.iter().cloned().zip((0..).map(count));
        let mut names = Vec::new();
        let mut created = CreatedTopic::default();
        // The idle topics come first, so that the followers have opened them before the load.
        for (name, count) in idle.chain(loaded) {
            created = match clients::create_topic_with(target.properties(), &name, count, topic) {
                Ok(created) => created,
                failed => return delete_topics_after(failed, target, &names),
            };
            names.push(name);
        }
        Ok(created)
    }

    fn add_baselines(&self, report: &mut ProduceReport, disk: Option<DiskBaselines>) -> Result<()> {
        if let Some(disk) = disk {
            report.raw = disk.finish(&mut report.warnings)?;
        }
        report.raw.loopback_mb_per_s = self.loopback_rate()?;
        report.compare_with_baselines();
        Ok(())
    }

    fn loopback_rate(&self) -> Result<Option<f64>> {
        let _phase = Phase::start("measuring the loopback interface");
        self.args
            .report
            .baseline_duration()
            .map(raw::loopback_rate)
            .transpose()
    }

    fn plan(&self, target: &Target) -> ProducePlan {
        let args = self.args;
        let peak_rate = self.replay.as_ref().map(|it| it.peak_rate().ceil() as u64);
        ProducePlan {
            properties: target.properties().clone(),
            batch_size: self.settings.batch_size,
            topics: self.topics.clone(),
            producer_count: self.sizing.producers,
            partition_count: self.settings.partitions,
            group_count: self.group_count(),
            group_prefix: group_consume::new_name(),
            member_count: self.sizing.consumers,
            record_size: self.settings.record_size,
            rate: peak_rate.or(args.records_per_s()),
            records: args.records,
            keys: args.load.keys,
            has_random_keys: args.has_random_keys(),
            is_spread: self.settings.spread,
            ignores_keys: self.settings.ignores_keys,
            commits_each_poll: args.load.topic.commits_each_poll(target.properties()),
            transaction_size: args.transaction_size(),
            replay: self.replay.clone(),
            pool: self.pool.clone(),
            run: self.number,
            warmup: Duration::from_secs_f64(args.load.warmup_seconds()),
            bytes_max: self.bytes_max() / self.sizing.producers as u64,
            state: Arc::new(if args.load.driver.agents.is_empty() {
                LoadState::default()
            } else {
                LoadState::remote()
            }),
        }
    }

    fn load_plan(&self, plan: &ProducePlan, thread_count: usize) -> LoadPlan {
        let args = self.args;
        LoadPlan {
            what: "producing",
            thread_count,
            backlog: Backlog::of(args),
            warmup: plan.warmup,
            duration: Some(Duration::from_secs_f64(args.seconds())),
            bytes_expected: args
                .records
                .map(|count| count.saturating_mul(args.record_size as u64)),
        }
    }

    /// Runs the clients. `directory` is on the broker's disk.
    fn load(
        &self,
        target: &Target,
        directory: Option<&Path>,
        interrupt: &Interrupt,
    ) -> Result<Loaded> {
        let args = self.args;
        let disk = DiskMeter::start(&args.disk)?;
        let mut meter = CpuMeter::new(target.cpu());
        let plan = Arc::new(self.plan(target));
        let state = Arc::clone(&plan.state);
        let (groups, members) = (Group::all(&plan), plan.member_count);
        let before = target.snapshot();
        // Preparing the profiler can take seconds, and agents do not wait once they are ready.
        let mut profiler = Profiler::new(target).sampling(args.flame.is_some());
        let mut counter = args.counts.then(|| CountMeter::new(target, directory));
        let retention = self.watch_retention(&plan, directory)?;
        let (clients, thread_count) = if state.is_remote() {
            let remote = Remote::start(&args.load.driver, &plan)?;
            let agent_count = remote.agent_count();
            (Clients::Remote(remote), agent_count)
        } else {
            let all = Vec::from_iter(0..plan.client_count());
            let start = || ClientThreads::start(&plan, &groups, &all);
            let threads = on_cpus(&self.sizing.client_cpus, start)?;
            (Clients::Local(threads), all.len())
        };
        let load = self.load_plan(&plan, thread_count);
        let mut nodes = None;
        let on_warm = || {
            profiler.begin(load.length());
            nodes = NodeMeter::begin(target);
            counter.iter_mut().for_each(CountMeter::begin);
        };
        let watched = watch(&state, load, &mut meter, on_warm, interrupt);
        let mut warnings = Vec::new();
        let counts = counter.map(|it| it.finish(watched.bytes, &mut warnings));
        let usage = nodes.map(NodeMeter::finish);
        let profiled = profiler.finish(&[Api::Produce, Api::Fetch][..1 + members.min(1)]);
        let mut loaded = Loaded {
            measured_from: state.started_unix() + state.fill_time() + load.warmup,
            counts,
            warnings,
            profiled,
            ..clients.join(&plan, watched, &groups)?
        };
        if let Some(usage) = usage {
            loaded.add_usage(usage);
        }
        if let Some(watch) = retention {
            loaded.retention = watch.join()?;
        }
        if loaded.produced.records == 0 && loaded.produced.is_full {
            bail!(
                "nothing was measured, because all records were written during the {} s warm-up; \
                 increase --records or --max-bytes, or use --warmup-seconds 0",
                args.load.warmup_seconds()
            );
        }
        if let (Some(before), Some(after)) = (before, target.snapshot()) {
            loaded.stages = stages::of(&after.since(&before), Api::Produce);
        }
        let bytes = state.bytes();
        loaded.disk = disk.map(|it| it.finish(bytes, interrupt)).transpose()?;
        Ok(loaded)
    }
}

/// Fails if the `saved` runs had another durability mode or replication factor.
pub(crate) fn check_topic(
    saved: &Baseline,
    args: &TopicArgs,
    target: &Target,
    created: CreatedTopic,
) -> Result<()> {
    saved.check_load(&json!({
        "broker": target.describe(),
        "class": class_text(args.mode(), target),
        "mode": created.mode_name(),
        "replication_factor": (!target.is_embedded()).then_some(created.replication_factor),
    }))
}

/// Returns the value of the JSON field `class`.
pub(crate) fn class_text(requested: Option<AckClass>, target: &Target) -> String {
    match (requested, target.class(None)) {
        (Some(class), _) => format!("{class:?}"),
        (None, Some(class)) => format!("{class:?} (the broker's default)"),
        (None, None) => "not known (the broker's default)".to_owned(),
    }
}

pub(crate) fn acks_text(acks: Acks) -> &'static str {
    match acks {
        Acks::None => "0",
        Acks::Leader => "1",
        Acks::All => "all",
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::commands::cli::{Cli, Command};

    #[test]
    fn a_large_machine_gives_the_broker_and_the_clients_their_own_cpus() {
        // Eight cores, of which the broker's six are all the same real CPU.
        let cpus = ringlog_io::available_cpus();
        let (first, last) = (cpus[0], cpus[cpus.len() - 1]);
        let machine = Machine {
            cores: [vec![vec![first]; 6], vec![vec![last]; 2]].concat(),
            has_quota: false,
        };
        let directory = tempfile::tempdir().unwrap();
        let line = "bench produce --records 101 --partitions 2 --warmup-seconds 0 --raw-seconds 0 \
                    --max-bytes 1M";
        let Command::Produce(mut command) = Cli::parse_from(line.split(' ')).command else {
            panic!("not produce");
        };
        command.run.load.dir = vec![directory.path().to_owned()];
        let (args, read_back) = (&command.run, ReadBack::Afterwards(Verify::Hot));
        let (properties, interrupt) = (args.properties().unwrap(), Interrupt::install().unwrap());
        let saved = Baseline::default();
        let report =
            run_embedded(&saved, args, read_back, &properties, &machine, &interrupt).unwrap();
        let driver = report.host.io_driver.as_deref().unwrap();
        assert_eq!(report.broker, format!("embedded, 1 shards on {driver}"));
        assert_eq!(report.settings.producers, 2);
        let verified = report.verified.unwrap();
        assert_eq!((verified.rate.records, verified.faults.count()), (101, 0));
        assert_eq!(ringlog_io::available_cpus(), cpus);
    }
}
