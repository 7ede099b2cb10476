//! Measures what each shard does during one interval, on demand.
//!
//! A shard copies its counters, waits, and subtracts. It keeps no state and no timer between
//! measurements, so several readers do not disturb each other.

use ringlog_protocol::Api;
use ringlog_protocol::metrics::{
    ACTIVITY_INTERVAL, Activity, ConnectionActivity, PartitionActivity, ShardActivity, Snapshot,
    StageActivity, keep_busiest,
};

use super::calls::ShardMoves;
use super::core::{Core, Shard};

/// Ends a measurement of the shard's connections, and returns the busiest.
pub(crate) type ConnectionSample = Box<dyn FnOnce() -> Vec<ConnectionActivity>>;

/// Starts a measurement of the connections, which the shard's server part owns.
pub(in crate::shard) type ConnectionSampler = Box<dyn Fn() -> ConnectionSample>;

/// One shard's part of an [`Activity`].
pub(in crate::shard) struct Sample {
    shard: ShardActivity,
    recorded: Snapshot,
    partitions: Vec<PartitionActivity>,
    connections: Vec<ConnectionActivity>,
}

impl Core {
    pub(in crate::shard) async fn sample_activity(&self) -> Sample {
        self.read_thread_usage();
        let (started, before) = (self.reactor.now(), self.metrics.snapshot());
        let baseline = self.replicas.traffic_baseline();
        let connections = self.connection_sampler.get().map(|start| start());
        self.reactor.sleep(ACTIVITY_INTERVAL).await;
        // After a stall, the shard's own overdue timer must record its delay first.
        self.reactor.yield_now().await;
        self.set_gauges();
        let interval = self.reactor.now().since(started);
        let recorded = self.metrics.snapshot().since(&before);
        let image = self.image();
        let partitions = self.replicas.busiest_since(baseline).into_iter();
        let partitions = partitions.filter_map(|(id, traffic)| {
            Some(PartitionActivity {
                topic: image.topic(id.topic_id)?.name.to_string(),
                partition: id.partition,
                shard: self.reactor.shard().index(),
                bytes_in: traffic.bytes_in,
                bytes_out: traffic.bytes_out,
                records_in: traffic.count,
            })
        });
        Sample {
            shard: ShardActivity::new(&recorded, interval),
            partitions: partitions.collect(),
            connections: connections.map(|end| end()).unwrap_or_default(),
            recorded,
        }
    }
}

impl Shard {
    /// Registers the server part's measurement of its connections.
    pub(crate) fn on_activity_sample(&self, sampler: ConnectionSampler) {
        self.core.connection_sampler.get_or_init(|| sampler);
    }

    /// Measures all shards for [`ACTIVITY_INTERVAL`], and leaves the fields that identify the node
    /// empty. Returns `None` when the broker stops.
    pub(crate) async fn measure_activity(&self) -> Option<Activity> {
        let core = &self.core;
        let (mut activity, mut recorded) = (Activity::default(), Snapshot::default());
        for reply in core.ask_all_while(ShardMoves::Continue, async |it| it.sample_activity().await)
        {
            let sample = reply.await?;
            recorded.merge(&sample.recorded);
            activity.shards.push(sample.shard);
            activity.partitions.extend(sample.partitions);
            activity.connections.extend(sample.connections);
            keep_busiest(&mut activity.partitions, PartitionActivity::traffic);
            keep_busiest(&mut activity.connections, ConnectionActivity::traffic);
            // Merging the histograms of many shards at once would delay this shard's clients.
            core.reactor.yield_now().await;
        }
        for api in recorded.apis.keys().filter_map(|&key| Api::from_code(key)) {
            let stages = StageActivity::of_api(&recorded, api.code(), api.name());
            activity.stages.extend(stages);
        }
        Some(activity)
    }
}
