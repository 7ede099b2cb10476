//! `--demo`: a temporary cluster with the traffic of a small shop.

mod schemas;

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use fastrand::Rng;
use ringlog_client::client::{
    Admin, AutoOffsetReset, Client, ClientOptions, Consumer, ConsumerOptions, NewTopic, Producer,
    ProducerOptions, ProducerRecord,
};
use ringlog_io::{Reactor, ReactorOptions, StopSignal};
use ringlog_node_cli::{LocalCluster, LocalOptions};
use ringlog_protocol::batch::Header;
use serde_json::json;
use tempfile::TempDir;

use crate::alerts::{Rule, RuleKind, Setting};
use crate::store::new_id;
use crate::{ClusterConfig, Monitor, SchemaRegistryConfig};

const TICK: Duration = Duration::from_millis(500);

/// Small segments and a size limit keep a forgotten demo below 2 GB.
const BROKER_SETTINGS: &[&str] = &[
    "shards=2",
    "shard.cpus=none",
    "shard.spin.before.park.us=0",
    "memory.total.bytes=536870912",
    "log.segment.bytes=4194304",
    "log.retention.bytes=16777216",
    "offsets.topic.num.partitions=3",
    "offsets.topic.segment.bytes=4194304",
    "group.initial.rebalance.delay.ms=500",
];

/// The name, the partitions and the mean records per second.
const TOPICS: &[(&str, i32, f64)] = &[
    ("orders", 6, 120.0),
    ("payments", 3, 80.0),
    ("page-views", 6, 350.0),
    ("inventory", 3, 25.0),
    ("shipments", 3, 10.0),
    ("reviews", 1, 8.0),
    ("refunds", 1, 4.0),
];

/// The group, its topic, and the most records that this member takes per tick.
const MEMBERS: &[(&str, &str, usize)] = &[
    ("billing", "orders", 500),
    ("billing", "orders", 500),
    ("fraud-detection", "payments", 500),
    ("warehouse", "inventory", 500),
    // Too slow for its topic, so its lag grows.
    ("analytics", "page-views", 100),
];

/// Three brokers in child processes, with producers and consumers. Dropping it removes them.
pub struct Demo {
    stop: StopSignal,
    registry: schemas::Registry,
    // Dropped before the directory.
    brokers: LocalCluster,
    directory: TempDir,
}

impl Demo {
    /// The program must act as `ringlog` when it is run under that name.
    pub fn start() -> Result<Demo> {
        // `/tmp` is often in memory.
        let parent = std::env::var_os("TMPDIR").unwrap_or("/var/tmp".into());
        let directory = TempDir::with_prefix_in("ringlog-demo-", &parent);
        let directory = directory.with_context(|| format!("cannot write to {parent:?}"))?;
        let options = LocalOptions {
            directory: directory.path().to_owned(),
            node_count: Some(3),
            node_ids: Vec::new(),
            first_port: Some(0),
            overrides: BROKER_SETTINGS.iter().map(|&it| it.to_owned()).collect(),
            is_secure: false,
        };
        let brokers = LocalCluster::start(&options, || false)?;
        let (stop, servers) = (StopSignal::new(), brokers.bootstrap_servers());
        let options = ReactorOptions {
            name: "demo".to_owned(),
            spin_before_park: Duration::ZERO,
            directory_count: 0,
            ..ReactorOptions::default()
        };
        let signal = stop.clone();
        let body = move |reactor| run(reactor, servers.clone(), signal.clone());
        drop(ringlog_io::start(options, body)?);
        Ok(Demo {
            stop,
            registry: schemas::Registry::start()?,
            brokers,
            directory,
        })
    }

    pub fn cluster(&self) -> ClusterConfig {
        ClusterConfig {
            schema_registry: Some(SchemaRegistryConfig::new(&self.registry.url)),
            ..ClusterConfig::new("demo", &self.brokers.bootstrap_servers())
        }
    }

    /// Returns the URL of a database that is removed with the cluster.
    pub fn database(&self) -> String {
        format!("sqlite:{}/monitor.db", self.directory.path().display())
    }

    pub async fn add_alert_rules(monitor: &Monitor) -> Result<()> {
        for (name, kind, threshold) in [
            ("Consumer lag", RuleKind::Lag, 2000.0),
            ("Stalled consumer", RuleKind::Stalled, 60.0),
            ("Broker down", RuleKind::BrokerDown, 0.0),
            ("Under-replicated topic", RuleKind::UnderReplicated, 0.0),
        ] {
            let rule = Setting::Rule(Rule {
                id: new_id(),
                name: name.to_owned(),
                kind,
                threshold,
                for_seconds: 10,
                ..Rule::default()
            });
            monitor.app.alerts.save(&monitor.app.store, rule).await?;
        }
        Ok(())
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        self.stop.set();
    }
}

async fn run(reactor: Reactor, servers: String, stop: StopSignal) {
    let mut tasks = Vec::new();
    for index in 0..TOPICS.len() + MEMBERS.len() {
        let (own, servers) = (reactor.clone(), servers.clone());
        tasks.push(reactor.spawn(async move {
            // Users may stop brokers and delete topics, so each client starts again after an error.
            loop {
                if let Err(error) = run_client(&own, &servers, index).await {
                    tracing::debug!("a demo client failed: {error:#}");
                }
                own.sleep(Duration::from_secs(2)).await;
            }
        }));
    }
    reactor.stopped(&stop).await;
}

async fn run_client(reactor: &Reactor, servers: &str, index: usize) -> Result<()> {
    let mut options = ClientOptions::new(servers);
    options.client_id = format!("shop-{index}");
    options.allow_auto_create_topics = false;
    let client = Client::connect(reactor, options).await?;
    match index.checked_sub(TOPICS.len()) {
        None => produce(&client, TOPICS[index]).await,
        Some(member) => consume(&client, MEMBERS[member]).await,
    }
}

async fn produce(client: &Client, (name, partitions, mean): (&str, i32, f64)) -> Result<()> {
    let topic = NewTopic {
        name: name.to_owned(),
        partition_count: Some(partitions),
        ..NewTopic::default()
    };
    // The topic exists already if this client has started again.
    Admin::new(client).create_topics(&[topic], false).await?;
    let producer = Producer::new(client, ProducerOptions::default())?;
    let (topic, mut random) = (producer.topic(name).await?, Rng::new());
    let headers = [Header {
        key: b"content-type",
        value: Some(b"application/json"),
    }];
    let generator = schemas::Generator::new(name)?;
    let mut phase = random.f64() * 6.0;
    let mut previous = Instant::now();
    loop {
        let seconds = std::mem::replace(&mut previous, Instant::now()).elapsed();
        let seconds = seconds.as_secs_f64().min(5.0);
        phase += seconds / 20.0;
        let wave = 1.0 + 0.3 * phase.sin() + 0.15 * (phase * 2.7).sin();
        let mut last = None;
        for _ in 0..(mean * wave * seconds + random.f64()) as usize {
            let (key, value) = match &generator {
                Some(generator) => generator.record(&mut random)?,
                None => record(name, &mut random),
            };
            let record = ProducerRecord {
                key: Some(&key),
                value: Some(&value),
                headers: if generator.is_some() { &[] } else { &headers },
                ..ProducerRecord::default()
            };
            last = Some(topic.send(&record).await?);
        }
        client.reactor().sleep(TICK).await;
        if let Some(delivery) = last {
            delivery.wait().await?;
        }
    }
}

fn record(topic: &str, random: &mut Rng) -> (Vec<u8>, Vec<u8>) {
    let customer = format!("customer-{}", random.u32(1..500));
    let (order, sku) = (random.u32(100_000..999_999), random.u32(1..200));
    let (amount, count) = (f64::from(random.u32(300..30_000)) / 100.0, random.u32(1..6));
    let mut pick = |choices: [&'static str; 4]| choices[random.usize(..4)];
    let country = pick(["CN", "DE", "US", "BR"]);
    let value = match topic {
        "orders" => json!({
            "order": order, "customer": customer, "country": country, "amount": amount,
            "items": [{ "sku": sku, "quantity": count }],
        }),
        "payments" => json!({
            "order": order, "amount": amount,
            "status": pick(["captured", "captured", "authorized", "declined"]),
        }),
        "page-views" => json!({
            "customer": customer, "country": country, "load_ms": sku * count,
            "path": pick(["/", "/search", "/cart", "/checkout"]),
        }),
        "inventory" => json!({ "sku": sku, "stock": count * 20 }),
        _ => json!({ "order": order, "country": country, "parcels": count }),
    };
    (customer.into(), value.to_string().into())
}

async fn consume(client: &Client, (group, topic, batch): (&str, &str, usize)) -> Result<()> {
    let mut options = ConsumerOptions::default();
    options.group_id = Some(group.to_owned());
    options.max_poll_records = batch;
    options.auto_commit_interval = Duration::from_secs(1);
    options.auto_offset_reset = AutoOffsetReset::Earliest;
    let consumer = Consumer::new(client, options)?;
    consumer.subscribe(&[topic])?;
    loop {
        consumer.poll(TICK).await?;
        client.reactor().sleep(TICK).await;
    }
}
