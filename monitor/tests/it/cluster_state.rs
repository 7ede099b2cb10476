//! Changes act on the cluster's current state, and unknown figures are not shown as zero.

use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use ringlog_client::client::{Admin, GroupOffset, Producer, ProducerOptions, ProducerRecord};
use ringlog_protocol::types::TopicPartition;
use serde_json::{Value, json};

use crate::database::values;
use crate::harness::{Site, Visitor};
use crate::pages::{create_topic, url, with_client};

/// Returns a site with topic `t`, whose monitor polls only after its own changes.
async fn rarely_polled(partitions: &str) -> (Site, Visitor) {
    let site = Site::start_with(|config| config.interval_seconds = 300.0).await;
    let admin = site.admin().await;
    create_topic(&admin, "t", partitions).await;
    (site, admin)
}

fn produce(site: &Site, topic: &'static str, partition: i32, count: usize) {
    with_client(site, move |client| async move {
        let producer = Producer::new(&client, ProducerOptions::default()).unwrap();
        let topic = producer.topic(topic).await.unwrap();
        let record = ProducerRecord {
            partition: Some(partition),
            value: Some(b"v".as_slice()),
            ..ProducerRecord::default()
        };
        for _ in 0..count {
            topic.send(&record).await.unwrap().wait().await.unwrap();
        }
    });
}

/// Commits an offset of partition 0.
fn commit(site: &Site, group: &'static str, topic: &'static str, offset: i64) {
    with_client(site, move |client| async move {
        let offsets = [(TopicPartition::new(topic, 0), GroupOffset::new(offset))].into();
        let admin = Admin::new(&client);
        let results = admin.alter_group_offsets(group, &offsets).await;
        assert!(results.unwrap().values().all(Result::is_ok));
    });
}

fn line_names(page: &Value, title: &str) -> Vec<String> {
    let mut charts = page["charts"].as_array().unwrap().iter();
    let chart = charts.find(|chart| chart["title"] == title).unwrap();
    let series = chart["series"].as_array().unwrap().iter();
    let names = series.map(|it| it["name"].as_str().unwrap().to_owned());
    names.collect()
}

#[tokio::test]
async fn deleting_records_covers_a_partition_that_the_last_poll_lacks() {
    let (site, admin) = rarely_polled("1").await;
    with_client(&site, |client| async move {
        let admin = Admin::new(&client);
        let results = admin.create_partitions(&[("t", 2)], false).await;
        assert!(results.unwrap()[0].result.is_ok());
    });
    produce(&site, "t", 1, 5);
    let topic = url("/topics/t", &[]);
    let contents = url("/topics/t/contents", &[]);
    let empty = url("/topics/t/empty", &[]);
    admin.change(&empty, &[("confirm", "t")]).await;
    let is_grown = |it: &Value| it["partitions"]["rows"][1]["end_offset"] == 5;
    let page = admin.json_when(&topic, is_grown).await;
    assert_eq!(page["topic"]["records"], 0);

    produce(&site, "t", 0, 3);
    assert_eq!(admin.json(&contents).await["records"], 3);
    let other_topic = [("confirm", "t"), ("id", "AAAAAAAAAAAAAAAAAAAAAQ")];
    for action in [empty, url("/topics/t/delete", &[])] {
        assert_eq!(admin.try_change(&action, &other_topic).await.0, 409);
    }
    assert_eq!(admin.json(&contents).await["records"], 3);
}

#[tokio::test]
async fn a_change_that_does_nothing_says_so_and_why() {
    let (_site, admin) = rarely_polled("1").await;
    let partition = [("topic", "t"), ("partition", "0"), ("replicas", "1")];
    for action in ["/reassign", "/reassign/cancel", "/elect"] {
        let path = url(&format!("/brokers{action}"), &[]);
        let result = admin.change(&path, &partition).await;
        let message = result["message"].as_str().unwrap();
        assert!(message.starts_with("Nothing changed"), "{action}: {result}");
        assert_eq!(result["has_changed"], false);
    }
    let current = admin.json(&url("/brokers/reassign", &partition)).await;
    assert_eq!(current["replicas"], json!([1]));

    let compacted = [("name", "c"), ("cleanup_policy", "compact")];
    admin.change(&url("/topics", &[]), &compacted).await;
    let empty = url("/topics/c/empty", &[]);
    let (status, body) = admin.try_change(&empty, &[("confirm", "c")]).await;
    assert_eq!(status, 400);
    assert!(body.to_string().contains("cleanup.policy"), "{body}");
}

#[tokio::test]
async fn a_reset_covers_whole_topics_applies_once_and_is_not_consumption() {
    let site = Site::start().await;
    let admin = site.admin().await;
    create_topic(&admin, "t", "3").await;
    produce(&site, "t", 0, 9);
    commit(&site, "g", "t", 1);
    let id = ("id", "g");
    let groups = url("/consumers", &[]);
    let has_rate = |it: &Value| it["groups"]["rows"][0]["consumed_per_second"] == 0.0;
    admin.json_when(&groups, has_rate).await;

    let reset = url("/consumers/reset", &[id, ("to", "offset"), ("offset", "4")]);
    let preview = admin.json(&reset).await;
    assert_eq!(preview["offsets"], "t:0:4,t:1:0,t:2:0");
    let field = |name| (name, preview[name].as_str().unwrap());
    let form = [field("offsets"), field("version"), ("confirm", "g")];
    admin.change(&reset, &form).await;
    let is_reset = |it: &Value| it["groups"]["rows"][0]["lag"] == 5;
    assert!(has_rate(&admin.json_when(&groups, is_reset).await));
    commit(&site, "g", "t", 8);
    assert_eq!(admin.try_change(&reset, &form).await.0, 409);

    for (to, text) in [("time", "yesterday"), ("offset", "x")] {
        let path = url("/consumers/reset", &[id, ("to", to), (to, text)]);
        let response = admin.get(&path).await;
        assert_eq!(response.status(), 400);
        let html = response.text().await.unwrap();
        assert!(html.contains(&format!(r#"data-field="{to}""#)), "{html}");
        assert!(html.contains(&format!(r#"value="{text}""#)), "{html}");
    }
}

#[tokio::test]
async fn rankings_come_from_the_history_which_outlasts_an_outage_and_a_restart() {
    let mut site = Site::start().await;
    let admin = site.admin().await;
    let metrics = url("/metrics", &[]);
    for name in ["a", "b", "c", "d", "e", "f", "z"] {
        create_topic(&admin, name, "1").await;
    }
    produce(&site, "a", 0, 1);
    for group in ["g1", "g2", "g3", "g4", "g5", "g6"] {
        commit(&site, group, "a", 0);
    }
    produce(&site, "z", 0, 20);
    commit(&site, "recovered", "z", 0);
    let total = "Total lag, in records";
    let has_lag = |it: &Value| values(it, total).contains(&26.0);
    admin.json_when(&metrics, has_lag).await;
    commit(&site, "recovered", "z", 20);
    let has_recovered = |it: &Value| values(it, total).last() == Some(&6.0);
    let page = admin.json_when(&metrics, has_recovered).await;
    let groups = "Groups with the most lag, in records";
    assert!(line_names(&page, groups).contains(&"recovered".to_owned()));
    let latency = url("/latency", &[]);
    let stalls = "Reactor stall, p99";
    let has_stalls = |it: &Value| !values(it, stalls).is_empty();
    admin.json_when(&latency, has_stalls).await;

    site.stop_broker();
    site.config.clusters[0].metrics_urls.clear();
    site.restart_monitor().await;
    let is_down = |it: &Value| it["poll"]["error"].is_string();
    let page = admin.json_when(&metrics, is_down).await;
    assert!(line_names(&page, groups).contains(&"recovered".to_owned()));
    assert_eq!(line_names(&page, "Largest topics"), ["a", "z"]);
    assert_eq!(line_names(&page, "Use of the fullest disk"), ["Broker 1"]);
    assert!(has_stalls(&admin.json(&latency).await));
    let dashboard = admin.json("/clusters/test").await;
    assert_eq!(dashboard.get("totals"), Some(&Value::Null));
}

#[tokio::test]
async fn the_first_poll_has_no_rates() {
    let (mut site, admin) = rarely_polled("1").await;
    site.restart_monitor().await;
    let has_polled = |it: &Value| it["totals"]["topics"] == 1;
    let page = admin.json_when("/clusters/test", has_polled).await;
    assert_eq!(page["totals"]["records_per_second"], Value::Null);
    assert_eq!(page["totals"]["size"], 0);
}

#[tokio::test]
async fn a_disk_has_the_capacity_of_df_and_is_critical_once_it_rejects_records() {
    let reserve = vec![format!("log.disk.reserve.bytes={}", 1_u64 << 60)];
    let site = Site::start_with_broker(reserve, |_| {}).await;
    let admin = site.admin().await;
    let is_critical = |it: &Value| it["health"] == "critical";
    let page = admin.json_when("/clusters/test", is_critical).await;
    assert!(page["problems"].to_string().contains("a disk is full"));

    // Unlike the used and the available bytes, their sum does not change while other tests write.
    let disk = &page["brokers"][0]["disks"][0];
    let mut df = Command::new("df");
    df.args(["-B1", "--output=used,avail", disk["path"].as_str().unwrap()]);
    let output = String::from_utf8(df.output().unwrap().stdout).unwrap();
    let numbers = output
        .split_whitespace()
        .filter_map(|it| it.parse::<f64>().ok());
    let bytes = |name: &str| disk[name].as_f64().unwrap();
    let ratio = (bytes("total_bytes") - bytes("reserved_bytes")) / numbers.sum::<f64>();
    assert!((ratio - 1.0).abs() < 0.01, "{disk} {output}");
}

/// Serves the metrics of a broker that fails its second scrape, and then reports that one of 1,000
/// requests has waited for 50 s since its arrival.
async fn serve_paused_broker(cluster_id: Arc<Mutex<Value>>) -> String {
    let status = move || {
        let id = cluster_id.lock().unwrap().clone();
        async move { json!({"cluster_id": id, "node_id": 1, "shards": []}).to_string() }
    };
    let scrapes = Arc::new(AtomicUsize::new(0));
    let metrics = move || {
        let (status, fast, all) = match scrapes.fetch_add(1, Ordering::Relaxed) {
            0 => (StatusCode::OK, 1, 1),
            1 => (StatusCode::SERVICE_UNAVAILABLE, 0, 0),
            _ => (StatusCode::OK, 1000, 1001),
        };
        let buckets = [("0.01", fast), ("49", fast), ("50", all), ("+Inf", all)];
        let name = "ringlog_request_latency_seconds_bucket";
        let lines =
            buckets.map(|(le, count)| format!("{name}{{api=\"Produce\",le=\"{le}\"}} {count}\n"));
        async move { (status, lines.concat()) }
    };
    let router = Router::new().route("/status", get(status));
    let router = router.route("/metrics", get(metrics));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async { axum::serve(listener, router).await });
    url
}

#[tokio::test]
async fn a_pause_that_also_fails_the_scrapes_is_a_spike_in_the_latency_chart() {
    let cluster_id = Arc::new(Mutex::new(Value::Null));
    let metrics_url = serve_paused_broker(cluster_id.clone()).await;
    let site = Site::start_with(|it| it.clusters[0].metrics_urls = vec![metrics_url]).await;
    let admin = site.admin().await;
    let has_id = |it: &Value| it["cluster_id"].is_string();
    let page = admin.json_when("/clusters/test", has_id).await;
    *cluster_id.lock().unwrap() = page["cluster_id"].clone();
    let has_spike = |it: &Value| {
        let longest = it["charts"][2]["series"][2]["values"].as_array();
        longest.is_some_and(|values| values.iter().any(|it| it.as_f64() > Some(49.0)))
    };
    admin.json_when("/clusters/test", has_spike).await;
}
