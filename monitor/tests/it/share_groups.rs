//! Share groups on the Consumers pages.

use std::time::Duration;

use ringlog_client::client::{
    AcknowledgeType, AcknowledgementMode, Admin, Client, ConfigEdit, ShareConsumer,
    ShareConsumerOptions, ShareRecord,
};
use serde_json::{Value, json};

use crate::harness::{Site, eventually};
use crate::pages::with_client;

const GROUP: &str = "/clusters/test/consumers/group?id=job%20workers";

async fn receive(consumer: &ShareConsumer, count: usize) -> Vec<ShareRecord> {
    let mut records = Vec::new();
    for _ in 0..120 {
        records.extend(consumer.poll(Duration::from_millis(500)).await.unwrap());
        if records.len() >= count {
            return records;
        }
    }
    panic!("received {} of {count} records", records.len());
}

/// Of four records, accepts the first, rejects the last, and leaves the others unfinished.
async fn work(client: Client) {
    let earliest = ConfigEdit::Set("earliest".to_owned());
    let (admin, edits) = (
        Admin::new(&client),
        [("share.auto.offset.reset".to_owned(), earliest)],
    );
    admin
        .alter_group_configs("job workers", &edits, false)
        .await
        .unwrap();
    let mut options = ShareConsumerOptions::for_group("job workers");
    options.acknowledgement_mode = AcknowledgementMode::Explicit;
    let consumer = ShareConsumer::new(&client, options).unwrap();
    consumer.subscribe(&["jobs"]).unwrap();
    let records = receive(&consumer, 4).await;
    consumer
        .acknowledge(&records[0], AcknowledgeType::Accept)
        .unwrap();
    consumer
        .acknowledge(&records[1], AcknowledgeType::Release)
        .unwrap();
    consumer
        .acknowledge(&records[3], AcknowledgeType::Reject)
        .unwrap();
    consumer.commit().await.unwrap();
    assert_eq!(receive(&consumer, 1).await[0].offset, 1);
    consumer.close().await.unwrap();
}

#[tokio::test]
async fn a_share_group_shows_its_lag_and_with_metrics_its_deliveries() {
    let settings = vec!["share.coordinator.state.topic.num.partitions=1".to_owned()];
    let mut site = Site::start_with_broker(settings, |_| {}).await;
    let admin = site.admin().await;
    let topics = "/clusters/test/topics";
    admin
        .change(topics, &[("name", "jobs"), ("partitions", "1")])
        .await;
    admin
        .json_when(topics, |it| it["topics"]["total"] == 1)
        .await;
    let records = [("value", "job"), ("copies", "4")];
    admin
        .change(&format!("{topics}/jobs/records"), &records)
        .await;
    with_client(&site, work);

    let list = "/clusters/test/consumers";
    admin
        .json_when(list, |it| it["groups"]["rows"][0]["lag"] == 3)
        .await;
    assert!(admin.html(list).await.contains("Share group"));
    let is_reported = |page: &Value| page["deliveries"][0]["in_flight"] == 0;
    let page = admin.json_when(GROUP, is_reported).await;
    let counts = [
        "backlog",
        "redelivered",
        "rejected",
        "delivery_limit_reached",
    ];
    assert_eq!(
        json!(counts.map(|name| &page["deliveries"][0][name])),
        json!([2, 1, 1, 0])
    );
    // Each page reads the broker's metrics again, and shows the lag if that times out.
    let has_backlog = |html: &String| html.contains("Backlog</span><strong>2<");
    let probe = async || Some(admin.html(GROUP).await).filter(has_backlog);
    let html = eventually("the reported backlog", probe).await;
    assert!(!html.contains("Reset offsets"));
    let reset = GROUP.replace("/group", "/reset");
    assert_eq!(admin.get(&reset).await.status(), 400);

    site.config.clusters[0].metrics_urls.clear();
    site.disable_metrics_listener();
    site.restart_monitor().await;
    admin
        .json_when(list, |it| it["groups"]["rows"][0]["state"] == "Empty")
        .await;
    let probe = async || Some(admin.html(GROUP).await).filter(has_backlog);
    let html = eventually("the coordinator's backlog", probe).await;
    assert!(html.contains("Not reported"));
    let delete = GROUP.replace("/group", "/delete");
    admin.change(&delete, &[("confirm", "job workers")]).await;
    admin.json_when(list, |it| it["groups"]["total"] == 0).await;
}
