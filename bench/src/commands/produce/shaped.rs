//! What `--shape` changes in a run: its size, its settings, its verification and its report.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use ringlog_client::client::ClientProperties;
use ringlog_node_cli::units::{binary_size, plural, thousands};

use super::{ReadBack, Run};
use crate::base::console;
use crate::load::producer::topics::TopicProduced;
use crate::load::producer::{self, Produced, shaped::REPLACED_PROPERTIES};
use crate::load::sizing::Request;
use crate::options::topic::TopicArgs;
use crate::options::{CLIENT_COUNT_MAX, ProduceArgs};
use crate::output::report::shape::{ShapeFigures, ShapeReport, ShapeSettings, TopicReport};
use crate::output::report::{ProduceReport, ProduceSettings};
use crate::records::{payload, shaped};
use crate::shape::model::{Flow, ProducerKind, Shape};
use crate::shape::replay::{Replay, ReplayRequest};

/// The default of `max.message.bytes`, rounded down.
const MESSAGE_SIZE_DEFAULT: usize = 1 << 20;
/// Padding below this share of the values' bytes gets no warning.
const PADDING_SHARE_MIN: f64 = 0.01;

/// Plans the replay of `--shape`, if there is one, and sizes the load for it.
pub(super) fn plan(
    args: &ProduceArgs,
    read_back: ReadBack,
    properties: &ClientProperties,
    request: &mut Request,
) -> Result<Option<Replay>> {
    let Some(file) = &args.load.shape else {
        return Ok(None);
    };
    ensure!(args.seconds() > 0.0, "--seconds must be above 0");
    ensure!(
        !args.keep || request.local.is_none() || file.shape.topics.len() == 1,
        "--keep needs an external broker for a shape with several topics"
    );
    let is_stamped = read_back.is_concurrent();
    let linger_ms = producer::options(properties)?.linger.as_millis() as u64;
    let members = *request.consumers.get_or_insert(1);
    let groups = file.shape.topics.iter().map(|it| it.groups.unwrap_or(0));
    let consumers = members * groups.sum::<usize>().max(file.shape.topics.len());
    ensure!(
        consumers <= CLIENT_COUNT_MAX,
        "the shape's groups need {consumers} consumers, but at most {CLIENT_COUNT_MAX} are \
         supported; lower --consumers, or `groups` in the file"
    );
    let wanted = ReplayRequest {
        scale: args.scale.unwrap_or(1.0),
        seconds: args.seconds(),
        warmup_s: args.load.warmup_seconds(),
        unknown_producers: args.producers.unwrap_or(1),
        linger_ms: properties.get("linger.ms").map(|_| linger_ms),
        has_consumers: is_stamped,
        value_size_min: payload::head_size(is_stamped),
        producer_count_max: CLIENT_COUNT_MAX,
    };
    let mut replay = Replay::new(&file.shape, &wanted);
    for (team, flow) in replay.teams.iter_mut().zip(file.shape.flows()) {
        team.random_share = shaped::calibrate(flow, is_stamped);
    }
    request.producers = Some(replay.producer_count());
    request.partitions = file.shape.topics.iter().map(|it| it.partitions).max();
    Ok(Some(replay))
}

fn largest_batch_size(replay: &Replay) -> usize {
    let sizes = replay.shape.flows().map(|it| replay.batch_size(it));
    sizes.max().unwrap_or(0)
}

/// Lets the topics accept batches beyond the default limit, as the recorded ones did.
pub(super) fn allow_large_batches(replay: &Replay, topic: &mut TopicArgs) {
    let size = largest_batch_size(replay);
    if size > MESSAGE_SIZE_DEFAULT {
        topic.add_default("max.message.bytes", size as u64);
    }
}

fn is_plain(flow: &Flow) -> bool {
    flow.kind == ProducerKind::Plain
}

/// Returns a report for each topic with load, or none if an older agent has left out its records.
/// `named` is the shape with its names.
fn topic_reports(named: &Shape, replay: &Replay, produced: &Produced) -> Vec<TopicReport> {
    if produced.topics.values().map(|it| it.records).sum::<u64>() != produced.records {
        return Vec::new();
    }
    let (idle, mut reports) = (TopicProduced::default(), Vec::new());
    for (index, topic) in named.topics.iter().enumerate() {
        let offered = replay.offered_by(topic.flows.iter());
        let own = produced.topics.get(&index).unwrap_or(&idle);
        let totals = [own.records, own.batches, own.batch_bytes];
        if offered.records > 0.0 {
            reports.push(TopicReport {
                index,
                name: topic.name.clone(),
                batches: own.batches,
                recorded: ShapeFigures::recorded(offered, replay.window.length_s),
                replayed: ShapeFigures::replayed(totals, produced.elapsed.as_secs_f64()),
                record_p50_us: own.latency_us(0.5),
                record_p99_us: own.latency_us(0.99),
            });
        }
    }
    reports
}

impl Run<'_> {
    /// Applies the byte cap to the replay, and replaces the settings that the shape decides.
    pub(super) fn adopt_shape(&mut self, properties: &ClientProperties) -> Result<()> {
        let bytes_max = self.bytes_max();
        let Some(replay) = &mut self.replay else {
            return Ok(());
        };
        replay.limit_to(bytes_max);
        if replay.share_max.is_some() {
            let [size, limit] = [replay.total_bytes() as u64, bytes_max].map(binary_size);
            console::note(format!(
                "the shape offers {size}, but the run ends after {limit} (--max-bytes)"
            ));
        }
        let (shape, offered) = (&replay.shape, replay.offered());
        let codecs = BTreeSet::from_iter(shape.flows().map(|it| it.codec.name()));
        let only_codec = codecs.first().copied().filter(|_| codecs.len() == 1);
        let has_plain = shape.flows().any(is_plain);
        if !has_plain {
            "all".clone_into(&mut self.settings.acks);
        }
        self.settings = ProduceSettings {
            record_size: (offered.value_bytes / offered.records).round() as usize,
            batch_size: largest_batch_size(replay),
            linger_ms: 0,
            compression: only_codec.unwrap_or("several codecs"),
            idempotent: !has_plain,
            rate: Some((offered.records / replay.window.length_s).round().max(1.0) as u64),
            spread: false,
            shape: Some(ShapeSettings {
                checksum: format!("{:08x}", crc32c::crc32c(&serde_json::to_vec(shape)?)),
                scale: replay.scale,
                start_s: replay.window.start_s(),
                length_s: replay.window.length_s,
                partitions: shape.topics.iter().map(|it| it.partitions).collect(),
                linger_ms: (properties.get("linger.ms")).map(|_| self.settings.linger_ms),
            }),
            ..self.settings.clone()
        };
        Ok(())
    }

    pub(super) fn shape_report(&self, produced: &Produced) -> Option<ShapeReport> {
        let (replay, file) = self.replay.as_ref().zip(self.args.load.shape.as_ref())?;
        let (offered, length_s) = (replay.offered(), replay.window.length_s);
        let elapsed_s = produced.elapsed.as_secs_f64();
        let totals = [produced.records, produced.batches, produced.batch_bytes];
        let unsent_share = produced.unsent_records as f64
            / (produced.records + produced.unsent_records).max(1) as f64;
        Some(ShapeReport {
            file: file.name(),
            recording_s: replay.shape.length_s(),
            recorded: ShapeFigures::recorded(offered, length_s),
            replayed: ShapeFigures::replayed(totals, elapsed_s),
            achieved_share: (1.0 - unsent_share) * (length_s / elapsed_s).min(1.0),
            assumed: self.assumptions(replay),
            topics: topic_reports(&file.shape, replay, produced),
        })
    }

    /// Says what the replay assumes in place of what a recording cannot show.
    fn assumptions(&self, replay: &Replay) -> Vec<String> {
        let (plain, idempotent): (Vec<_>, Vec<_>) =
            (replay.teams.iter()).partition(|it| is_plain(replay.flow(it)));
        let requests = |linger_ms: f64| {
            if linger_ms == 0.0 {
                "a request for each batch, like librdkafka (--linger-ms)".to_owned()
            } else {
                format!("a request for up to {linger_ms} ms of batches, like Java (--linger-ms)")
            }
        };
        let plain = plain.first().map(|team| {
            let (count, acks) = (team.recorded_count, &self.settings.acks);
            format!(
                "without idempotence: {count} producer{} for each topic and codec (--producers), \
                 acks={acks} (--acks), {}",
                plural(count == 1),
                requests(team.linger_ms)
            )
        });
        let linger_ms = idempotent.iter().map(|it| it.linger_ms).reduce(f64::max);
        let idempotent = linger_ms.map(|it| format!("with idempotence: {}", requests(it)));
        plain.into_iter().chain(idempotent).collect()
    }

    /// Adds a warning for each way in which a finished replay differs from its shape.
    pub(super) fn add_shape_warnings(&self, report: &mut ProduceReport, given: &ClientProperties) {
        let Some(replay) = &self.replay else {
            return;
        };
        let mut warnings = report.shape_deviations();
        warnings.extend(self.ignored_options(replay, given));
        let (count, wanted) = (replay.producer_count(), replay.wanted_producer_count);
        if count < wanted {
            let [count, wanted] = [count, wanted].map(|it| thousands(it as u64));
            warnings.push(format!("{count} producers sent the load of {wanted}"));
        }
        let (used, named) = (report.agents.len(), self.args.load.driver.agents.len());
        if used < named {
            warnings.push(format!(
                "the shape has clients for only {used} of {named} agents"
            ));
        }
        let unpadded = replay.window.of_shape(&replay.shape, 0).value_bytes * replay.scale;
        if replay.offered().value_bytes > unpadded * (1.0 + PADDING_SHARE_MIN) {
            let size = replay.value_size_min;
            warnings.push(format!("small values were padded to {size} bytes"));
        }
        if replay.shape.flows().any(|it| it.aborted_transactions > 0) {
            warnings
                .push("the shape has aborted transactions, but a replay commits all".to_owned());
        }
        if self.read_back.is_concurrent() && !replay.shape.has_groups() {
            warnings.push("the shape has no groups, so each topic got one".to_owned());
        }
        let own = report.replication_factor.unwrap_or(1);
        let mut factors = replay.shape.topics.iter().map(|it| it.replication_factor);
        if let Some(recorded) = factors.find(|it| *it != own) {
            warnings.push(format!(
                "the replication factor is {own}, but the recorded one was {recorded}"
            ));
        }
        report.warnings.extend(warnings);
    }

    fn ignored_options(&self, replay: &Replay, given: &ClientProperties) -> Option<String> {
        let mut names = Vec::from(REPLACED_PROPERTIES);
        names.retain(|key| given.get(key).is_some());
        let is_all = |acks: &str| acks == "-1" || acks.eq_ignore_ascii_case("all");
        if !replay.shape.flows().any(is_plain) && !given.get("acks").is_none_or(is_all) {
            names.push("acks");
        }
        let are_counted = replay.shape.flows().all(|it| it.producers.is_some());
        if are_counted && self.args.producers.is_some_and(|count| count > 1) {
            names.push("--producers");
        }
        (!names.is_empty()).then(|| format!("the shape overrides {}", names.join(", ")))
    }
}
