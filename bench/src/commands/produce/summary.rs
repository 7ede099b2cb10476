//! Builds the report of a run from its settings and its load.

use anyhow::Result;
use ringlog_client::client::{ClientProperties, ClientRole};

use super::loaded::Loaded;
use super::{Run, acks_text, class_text, consumed};
use crate::clients::{self, CreatedTopic};
use crate::environment::target::Target;
use crate::load::sizing::Sizing;
use crate::load::transactions::Commits;
use crate::load::{producer, retention};
use crate::measurement::latencies::Latencies;
use crate::measurement::rate::RateReport;
use crate::measurement::timeline::{self, SlowestTenth};
use crate::options::topic::TopicArgs;
use crate::options::{ProduceArgs, ignored};
use crate::output::explanation::{ClientTail, Explanation};
use crate::output::report::{CpuReport, ProduceReport, ProduceSettings};
use crate::records::payload_pool::PayloadPool;

impl Run<'_> {
    fn ended_by(&self, loaded: &Loaded) -> Option<String> {
        if loaded.watched.is_interrupted {
            return Some("Ctrl-C".to_owned());
        }
        let size = (self.args.record_size + producer::RECORD_OVERHEAD) as u64;
        let is_capped = self
            .args
            .records
            .is_none_or(|count| count > self.bytes_max() / size);
        (loaded.produced.is_full && is_capped)
            .then(|| format!("--max-bytes {}", self.bytes_max()))
            .or(loaded.retention.ended_by.clone())
    }

    /// Warns if the page cache of a broker on this machine can hold a steady run's topic.
    fn cache_warning(&self, target: &Target, report: &ProduceReport) -> Option<String> {
        let applies = report.steady.is_some() && target.is_local();
        retention::cache_warning(self.retained_size().filter(|_| applies)?)
    }

    pub(super) fn report(
        &self,
        target: &Target,
        topic: CreatedTopic,
        loaded: Loaded,
    ) -> ProduceReport {
        let (watched, produced) = (&loaded.watched, &loaded.produced);
        let elapsed_s = produced.elapsed.as_secs_f64();
        let (records, bytes) = (produced.records, produced.bytes);
        let watched_s = watched.elapsed.as_secs_f64();
        let (size, polling) = (self.settings.record_size, &loaded.profiled.polling_shares);
        let (ended_by, shape) = (self.ended_by(&loaded), self.shape_report(produced));
        let mut latencies = Latencies::new(loaded.measured_from);
        latencies.add("batch", &produced.acknowledgement, produced.elapsed);
        latencies.add("record", &produced.record, produced.elapsed);
        // Later windows cover only the time in which the consumers caught up.
        let windows = &watched.windows[..watched.windows.len().min(elapsed_s as usize)];
        let mut report = ProduceReport {
            latencies,
            timeline: timeline::of_records(&produced.record, produced.elapsed, size),
            broker_profiles: loaded.profiled.profiles,
            warnings: [loaded.profiled.failures, loaded.warnings].concat(),
            counts: loaded.counts,
            steady: loaded.retention.fill,
            slowest_tenth: SlowestTenth::of(&produced.record, produced.elapsed, size),
            broker: target.describe(),
            class: class_text(self.args.load.topic.mode(), target),
            mode: topic.mode_name(),
            settings: self.settings.clone(),
            sizing: self.sizing.clone(),
            workload: self.args.workload.clone(),
            shape,
            stacks: loaded.profiled.stacks,
            busiest_threads: loaded.busiest.without_polling(watched, polling),
            shares_cores: self.sizing.client_cpus.is_empty()
                && loaded.agents.is_empty()
                && target.is_local(),
            agents: loaded.agents,
            nodes: loaded.nodes,
            mean_request: loaded.profiled.mean_request,
            gauges: loaded.profiled.gauges,
            backlog: watched.backlog,
            compression_ratio: (self.settings.compression != "none" && produced.batch_bytes > 0)
                .then(|| bytes as f64 / produced.batch_bytes as f64),
            rate: RateReport::new(records, bytes, elapsed_s, windows),
            batch_us: produced.acknowledgement.summary(),
            record_us: produced.record.summary(),
            records_per_batch: records as f64 / produced.batches.max(1) as f64,
            transactions: produced.commits.as_ref().map(Commits::report),
            // The bytes of the same interval as the CPU time.
            cpu: CpuReport::new(watched.cpu, watched.bytes, watched_s, watched.steal_percent)
                .with_polling(polling)
                .with_contention(watched.contention_with(target)),
            disk: loaded.disk,
            ended_by,
            broker_stages: loaded.stages,
            ..ProduceReport::default()
        };
        report.warnings.extend(topic.warning());
        if let Some(read) = loaded.consumed {
            consumed::add_to(&mut report, read, &self.topics[0]);
        }
        report.warnings.extend(self.cache_warning(target, &report));
        report.explanation = Explanation::new(
            ClientTail::of(&report),
            &report.broker_profiles,
            loaded.profiled.verdict,
        );
        report
    }
}

pub(super) fn settings(
    args: &ProduceArgs,
    topic: &TopicArgs,
    properties: &ClientProperties,
    sizing: &Sizing,
    pool: Option<&PayloadPool>,
) -> Result<ProduceSettings> {
    let producer = producer::options(properties)?;
    // Each value names its partition, so the load applies these properties instead of the client.
    let is_round_robin = ignored::selects_round_robin(properties);
    let ignores_keys =
        ignored::is_one_of(properties, "partitioner.ignore.keys", &["true", "t", "1"]);
    Ok(ProduceSettings {
        acks: acks_text(producer.acks).to_owned(),
        topics: Some(args.topic_count()).filter(|count| *count > 1),
        partitions: sizing.partitions,
        topic_config: topic.configs(),
        payload: pool.map(|it| it.description.clone()),
        record_size: args.record_size,
        batch_size: producer.batch_size,
        linger_ms: producer.linger.as_millis() as u64,
        compression: producer.compression.codec.name(),
        producers: sizing.producers,
        in_flight: clients::options(properties, ClientRole::Producer)?
            .0
            .in_flight_max,
        idempotent: producer.is_idempotent,
        rate: args.records_per_s(),
        keys: args.load.keys,
        spread: args.load.spread || is_round_robin,
        ignores_keys: args.load.keys.is_some() && (is_round_robin || ignores_keys),
        transaction_ms: args.transaction_ms,
        transaction_records: args.transaction_records,
        backlog_bytes: args.backlog_size.filter(|size| *size > 0),
        idle_partitions: args.load.idle_partitions.filter(|count| *count > 0),
        broker_rtt_ms: args.load.broker_rtt_ms,
        shape: None,
        warmup_s: args.load.warmup_seconds(),
    })
}
