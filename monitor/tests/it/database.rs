//! History, an outage of the database, and the sample of its format.

use std::path::Path;

use serde_json::Value;

use crate::alerts::{add_broker_rule, add_channel};
use crate::harness::{Site, eventually};
use crate::receivers::Inbox;

fn connect(site: &Site) -> rusqlite::Connection {
    rusqlite::Connection::open(site.config.database.strip_prefix("sqlite:").unwrap()).unwrap()
}

/// Returns the values of the first line of a chart.
pub(crate) fn values(page: &Value, title: &str) -> Vec<f64> {
    let mut charts = page["charts"].as_array().unwrap().iter();
    let series = &charts.find(|chart| chart["title"] == title).unwrap()["series"][0];
    let values = series["values"].as_array().into_iter().flatten();
    values.filter_map(Value::as_f64).collect()
}

#[tokio::test]
async fn snapshots_and_broker_metrics_become_charts() {
    let mut site = Site::start().await;
    let admin = site.admin().await;
    let is_up = |page: &Value| values(page, "Brokers").contains(&1.0);
    let page = admin.json_when("/clusters/test/metrics", is_up).await;
    // All charts of a page cover the same snapshots.
    let idle = vec![0.0; values(&page, "Brokers").len()];
    assert_eq!(values(&page, "Records per second"), idle);
    let broker = admin.json("/clusters/test/brokers/1").await;
    assert_eq!(values(&broker, "Bytes per second")[0], 0.0);
    for query in [
        "range=15d",
        "range=99999999d",
        "from=5&to=1",
        "from=0&to=9223372036854775807",
    ] {
        admin.html(&format!("/clusters/test/metrics?{query}")).await;
    }

    let has_samples = |page: &Value| {
        !values(page, "Reactor stall, p99").is_empty()
            && page["apis"].to_string().contains("Metadata")
            && page["slow_requests"]["rows"][0].is_object()
    };
    let page = admin.json_when("/clusters/test/latency", has_samples).await;
    let mut apis = page["apis"].as_array().unwrap().iter();
    let metadata = apis.find(|api| api["name"] == "Metadata").unwrap();
    assert!(metadata["p99"].as_f64() >= metadata["p50"].as_f64());
    assert!(metadata["p50"].as_f64() > Some(0.0));
    assert_eq!(page["cores"][0]["broker"], "1");
    let dashboard = admin.json("/clusters/test").await;
    assert_eq!(dashboard["charts"][2]["title"], "Produce latency");
    let slowest = &page["slow_requests"]["rows"][0];
    assert_eq!(
        [&slowest["broker"], &slowest["client_id"]],
        ["1", "ringlog-monitor"]
    );
    assert!(
        admin
            .html("/clusters/test/latency?tab=slow")
            .await
            .contains("<rect class=\"c8 stage-")
    );

    site.stop_broker();
    admin
        .json_when("/clusters/test/latency", |it| it["failures"][0].is_object())
        .await;
    assert!(
        admin
            .html("/clusters/test/latency")
            .await
            .contains("cannot be read")
    );
}

#[tokio::test]
async fn a_metrics_listener_is_found_and_a_broker_without_one_is_named() {
    let mut site = Site::start_with(|it| it.clusters[0].metrics_urls.clear()).await;
    let (admin, path) = (site.admin().await, "/clusters/test/latency");
    admin
        .json_when(path, |it| it["cores"][0]["broker"] == "1")
        .await;
    site.disable_metrics_listener();
    site.restart_monitor().await;
    admin
        .json_when(path, |it| it["failures"][0]["broker"] == 1)
        .await;
    assert!(
        admin
            .html(path)
            .await
            .contains("metrics of broker 1 cannot be read")
    );
}

#[tokio::test]
async fn pages_and_alerts_work_while_the_database_is_down() {
    let (mut site, inbox) = (Site::start().await, Inbox::default());
    let (admin, url) = (site.admin().await, inbox.serve_http().await);
    add_broker_rule(
        &admin,
        &add_channel(&admin, "webhook", &[("url", &url)]).await,
    )
    .await;
    let database = connect(&site);
    let rename = |from, to| {
        let statement = format!("ALTER TABLE monitor_schema RENAME COLUMN {from} TO {to}");
        database.execute_batch(&statement).unwrap();
    };
    let wait_for = async |status: u16| {
        let probe = async || (admin.get("/readyz").await.status() == status).then_some(());
        eventually("the readiness to change", probe).await;
    };
    rename("version", "broken");
    wait_for(503).await;
    assert!(
        admin
            .html("/clusters/test/metrics")
            .await
            .contains("database is unavailable")
    );
    assert_eq!(
        admin
            .try_change("/alerts/silences", &[("minutes", "1")])
            .await
            .0,
        503
    );
    site.stop_broker();
    assert_eq!(inbox.take("/").await.json()["status"], "firing");

    rename("broken", "version");
    wait_for(200).await;
    site.start_broker();
    admin
        .json_when("/alerts/history", |it| it["alerts"]["total"] == 1)
        .await;
    admin.change("/alerts/silences", &[("minutes", "1")]).await;
}

async fn check_sample(file: &Path) {
    let directory = tempfile::tempdir().unwrap();
    let copy = directory.path().join("monitor.db");
    std::fs::copy(file, &copy).unwrap();
    let site = Site::start_with(|config| {
        config.database = format!("sqlite:{}", copy.display());
        (config.history_days, config.audit_days) = (3650, 3650);
    });
    let site = site.await;
    assert_eq!(
        site.log_in("viewer").await.json("/account").await["role"],
        "viewer"
    );
    let admin = site.admin().await;
    let rule = &admin.json("/alerts/rules").await["rules"][0];
    assert_eq!(
        [&rule["kind"], &rule["channel_names"][0]],
        ["broker_down", "webhook 0"]
    );
    let alert = &admin.json("/alerts/history").await["alerts"]["rows"][0];
    assert_eq!(alert["summary"], "Broker 1 is down");
    assert_eq!(alert["deliveries"][1]["event"], "resolved");
    assert_eq!(
        admin.json("/audit?q=silence.create").await["entries"]["total"],
        1
    );
    let time = alert["started_ms"].as_i64().unwrap();
    let range = format!("from={}&to={time}", time - 180_000);
    let page = admin.json(&format!("/clusters/test/metrics?{range}")).await;
    // Once a sample has aged, its chart has means, which can include the broker's outage.
    let was_up = |count: &f64| *count > 0.0 && *count <= 1.0;
    assert!(values(&page, "Brokers").iter().any(was_up), "{page}");
}

#[tokio::test]
async fn the_sample_of_each_schema_opens() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    check_sample(&root.join("../tests/data/monitor-1.db")).await;
    check_sample(&root.join("../tests/data/monitor-2.db")).await;
    check_sample(&root.join("../tests/data/monitor-3.db")).await;
    check_sample(&root.join("../tests/data/monitor-4.db")).await;
}

/// With `RINGLOG_SAMPLE=FILE`, this keeps the database as a sample.
#[tokio::test]
async fn a_database_of_this_release_opens() {
    let (mut site, inbox) = (Site::start().await, Inbox::default());
    let (admin, url) = (site.admin().await, inbox.serve_http().await);
    site.user("viewer").await;
    add_broker_rule(
        &admin,
        &add_channel(&admin, "webhook", &[("url", &url)]).await,
    )
    .await;
    admin
        .change("/alerts/silences", &[("pattern", "none"), ("minutes", "1")])
        .await;
    admin
        .json_when("/clusters/test/metrics", |it| {
            values(it, "Brokers").contains(&1.0)
        })
        .await;
    site.stop_broker();
    inbox.take("/").await;
    site.start_broker();
    let all_sent = |page: &Value| page.to_string().matches(r#""sent""#).count() == 2;
    admin.json_when("/alerts/history", all_sent).await;

    let directory = tempfile::tempdir().unwrap();
    let file = std::env::var("RINGLOG_SAMPLE");
    let file = file.unwrap_or(format!("{}/sample.db", directory.path().display()));
    connect(&site).execute("VACUUM INTO ?", [&file]).unwrap();
    check_sample(Path::new(&file)).await;
}
