//! The page of mirrors.

use ringlog_client::client::Admin;
use ringlog_protocol::MirrorSpec;
use serde_json::Value;

use crate::harness::Site;
use crate::pages::with_client;
use crate::permissions::reconfigure;

const PAGE: &str = "/clusters/test/brokers/mirrors";
const TOPICS: &str = "/clusters/test/topics";

#[tokio::test]
async fn the_page_shows_the_lag_and_the_stops_of_permitted_topics() {
    let (source, mut site) = (Site::start().await, Site::start().await);
    let (owner, admin) = (source.admin().await, site.admin().await);
    assert!(admin.html(PAGE).await.contains("has no mirrors"));
    for name in ["orders", "salaries"] {
        owner
            .change(TOPICS, &[("name", name), ("partitions", "1")])
            .await;
    }
    let spec = MirrorSpec::new(source.bootstrap_server(), "orders|salaries");
    with_client(&site, move |client| {
        let spec = spec.clone();
        async move {
            Admin::new(&client)
                .create_mirror("old", &spec)
                .await
                .unwrap()
        }
    });
    let is_copied =
        |it: &Value| it["partitions"]["total"] == 2 && it["mirrors"][0]["lag_records"] == 0;
    admin.json_when(PAGE, is_copied).await;
    let topic = format!("{TOPICS}/orders");
    admin
        .json_when(TOPICS, |it| it.to_string().contains("orders"))
        .await;
    assert!(admin.html(&topic).await.contains("is read-only until"));
    assert!(!owner.html(&topic).await.contains("is read-only until"));

    owner
        .change(
            &format!("{TOPICS}/salaries/delete"),
            &[("confirm", "salaries")],
        )
        .await;
    admin
        .json_when(PAGE, |it| it["partitions"]["rows"][0]["state"] == "stopped")
        .await;
    assert!(admin.html(PAGE).await.contains("delete the topic here too"));
    let names_mirror = |it: &Value| it["problems"].to_string().contains(PAGE);
    assert_ne!(
        admin.json_when("/clusters/test", names_mirror).await["health"],
        "healthy"
    );

    let viewer = site.user("viewer").await;
    let text = "[[permissions]]\nto = 'user:viewer'\ntopics = 'orders'\nallow = 'describe'";
    reconfigure(&mut site, text).await;
    for shown in [viewer.html(PAGE).await, viewer.json(PAGE).await.to_string()] {
        assert!(
            shown.contains("orders") && !shown.contains("salaries"),
            "{shown}"
        );
    }
}
