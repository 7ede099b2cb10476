//! Topics with tiered storage in a directory store.

use serde_json::Value;

use crate::harness::{Site, Visitor, eventually};

const TOPICS: &str = "/clusters/test/topics";
const TIERED: &str = "/clusters/test/topics/tiered";
const MESSAGES: &str = "/clusters/test/messages?topic=tiered";
const RECORD_COUNT: usize = 20;

fn partition(page: &Value) -> &Value {
    &page["partitions"]["rows"][0]
}

/// Starts a site whose topic `tiered` has all its records in the store only.
async fn site_with_remote_records(store: &std::path::Path) -> (Site, Visitor) {
    let settings = vec![
        "remote.log.storage.system.enable=true".to_owned(),
        format!("remote.log.storage.url=file://{}", store.display()),
        "remote.log.manager.task.interval.ms=20".to_owned(),
        "remote.log.manager.task.retry.backoff.ms=20".to_owned(),
        "remote.log.manager.task.retry.backoff.max.ms=100".to_owned(),
    ];
    let site = Site::start_with_broker(settings, |_| {}).await;
    let admin = site.admin().await;
    let tiering = "remote.storage.enable=true\nlocal.retention.ms=1";
    admin.change(TOPICS, &[("name", "plain")]).await;
    let form = [("name", "tiered"), ("configuration", tiering)];
    admin.change(TOPICS, &form).await;
    let has_both = |it: &Value| it["topics"]["total"] == 2;
    admin.json_when(TOPICS, has_both).await;
    let form = [("value", "v"), ("copies", &RECORD_COUNT.to_string())];
    admin.change(&format!("{TIERED}/records"), &form).await;
    let is_remote = |it: &Value| {
        let has_size = it["topic"]["remote_size"].as_u64() > Some(0);
        has_size && partition(it)["local_start_offset"] == RECORD_COUNT
    };
    admin.json_when(TIERED, is_remote).await;
    (site, admin)
}

#[tokio::test]
async fn only_tiered_topics_show_remote_figures_and_their_records_can_be_read() {
    let store = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (_site, admin) = site_with_remote_records(store.path()).await;
    let has_all = |it: &Value| it["topic"]["records"] == RECORD_COUNT;
    let page = admin.json_when(TIERED, has_all).await;
    assert_eq!(partition(&page)["start_offset"], 0);
    assert_eq!(
        partition(&page)["remote_size"],
        page["topic"]["remote_size"]
    );
    let plain = admin.html(&format!("{TOPICS}/plain")).await;
    let tiered = admin.html(TIERED).await;
    for text in ["Remote size", "Local start offset", "Tiered"] {
        assert!(tiered.contains(text) && !plain.contains(text), "{text}");
    }
    assert!(admin.html(TOPICS).await.contains("Remote size"));
    let found = admin.json(MESSAGES).await;
    assert_eq!(found["records"].as_array().unwrap().len(), RECORD_COUNT);
}

#[tokio::test]
async fn an_unreachable_store_is_shown_and_raises_an_alert() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (store, moved) = (directory.path().join("a"), directory.path().join("b"));
    let (mut site, admin) = site_with_remote_records(&store).await;
    let rule = [("name", "store"), ("kind", "remote_failing")];
    admin.change("/alerts/rules", &rule).await;
    site.stop_broker();
    std::fs::rename(&store, &moved).unwrap();
    std::fs::write(&store, "not a directory").unwrap();
    site.start_broker();
    site.restart_monitor().await;
    let is_polled = |it: &Value| it["topics"]["total"] == 2;
    admin.json_when(TOPICS, is_polled).await;
    let has_local = |it: &Value| !partition(it)["local_start_offset"].is_null();
    let page = admin.json_when(TIERED, has_local).await;
    assert_eq!(partition(&page)["start_offset"], Value::Null);
    assert_eq!(page["topic"]["remote_size"], Value::Null);
    assert!(admin.html(TIERED).await.contains("Remote data unavailable"));
    eventually("the alert", async || {
        let alerts = admin.json("/alerts").await.to_string();
        let summary = "Broker 1 has partitions that cannot use the remote store (1)";
        alerts.contains(summary).then_some(())
    })
    .await;

    std::fs::remove_file(&store).unwrap();
    std::fs::rename(&moved, &store).unwrap();
    let has_start = |it: &Value| partition(it)["start_offset"] == 0;
    admin.json_when(TIERED, has_start).await;
    let is_resolved = |it: &Value| it["alerts"]["total"] == 0;
    admin.json_when("/alerts", is_resolved).await;
}
