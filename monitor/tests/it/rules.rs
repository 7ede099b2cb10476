//! The forms of rules, silences and channels: what they understand, reject and leave unchanged.

use reqwest::Method;
use serde_json::{Value, json};

use crate::alerts::{add_broker_rule, add_channel};
use crate::harness::Site;
use crate::receivers::Inbox;
use crate::security::form;

#[tokio::test]
async fn patterns_are_stored_as_understood_or_rejected_at_their_field() {
    let site = Site::start().await;
    let admin = site.admin().await;
    let typed = "name=a&kind=lag&threshold=1&minutes=5&cluster=test&pattern=billing，shop* ；";
    for list in ["rules", "silences"] {
        let path = format!("/alerts/{list}");
        admin.change(&path, &form(typed)).await;
        let page = admin.json(&path).await;
        assert_eq!(page[list][0]["pattern"], "billing, shop*");
    }
    let has_no_match = |page: &Value| page["rules"][0]["state"] == "no_match";
    let page = admin.json_when("/alerts/rules", has_no_match).await;
    assert_eq!(page["rules"][0]["unmatched"], json!(["billing", "shop*"]));
    add_broker_rule(&admin, "").await;
    let broker_rule = &admin.json("/alerts/rules").await["rules"][1]["id"];
    let silence = format!("minutes=5&rule={broker_rule}&pattern=orders");
    for (path, fields, field) in [
        (
            "rules",
            "name=b&kind=under_replicated&pattern=a b",
            "pattern",
        ),
        (
            "rules",
            "name=b&kind=broker_down&pattern=broker-1",
            "pattern",
        ),
        (
            "rules",
            "name=b&kind=disk&threshold=9&pattern=/data",
            "pattern",
        ),
        ("rules", "name=b&kind=disk&threshold=100", "threshold"),
        ("silences", &silence, "pattern"),
    ] {
        let path = format!("/alerts/{path}");
        let (status, body) = admin.try_change(&path, &form(fields)).await;
        assert_eq!((status, &body["field"]), (400, &json!(field)), "{fields}");
    }
}

#[tokio::test]
async fn a_stale_form_saves_nothing() {
    let site = Site::start().await;
    let admin = site.admin().await;
    let channel = add_channel(&admin, "webhook", &[("url", "http://127.0.0.1:1/")]).await;
    add_broker_rule(&admin, &channel).await;
    let rule = &admin.json("/alerts/rules").await["rules"][0]["id"];
    for (path, object, fields) in [
        (format!("/alerts/rules/{rule}"), "rule", "kind=broker_down"),
        (
            format!("/alerts/channels/{channel}"),
            "channel",
            "url=http://127.0.0.1:1/",
        ),
    ] {
        let version = admin.json(&path).await["version"].take();
        let version = version.as_str().unwrap_or_default();
        for (name, status) in [("first", 200), ("second", 409)] {
            let fields = format!("{fields}&name={name}&version={version}");
            assert_eq!(admin.try_change(&path, &form(&fields)).await.0, status);
        }
        assert_eq!(admin.json(&path).await[object]["name"], "first");
    }
}

#[tokio::test]
async fn a_channel_keeps_its_secret_and_leaves_its_rules_when_deleted() {
    let mut site = Site::start().await;
    let inbox = Inbox::default();
    let admin = site.admin().await;
    let url = inbox.serve_http().await;
    let id = add_channel(&admin, "dingtalk", &[("url", &url), ("secret", "key")]).await;
    let path = format!("/alerts/channels/{id}");
    let changed = [("name", "c"), ("kind", "webhook"), ("url", &url)];
    admin.change(&path, &changed).await;
    admin.change(&format!("{path}/test"), &[]).await;
    let headers = inbox.take("/").await.headers;
    assert!(headers.contains_key("x-ringlog-signature"));

    add_broker_rule(&admin, &id).await;
    let delete = format!("{path}/delete");
    admin.change(&delete, &[("confirm", "c")]).await;
    let rule = async || admin.json("/alerts/rules").await["rules"][0].take();
    assert_eq!(rule().await["channels"], json!([]));
    site.restart_monitor().await;
    let rule = rule().await;
    let request = admin.request(Method::POST, &format!("/api/alerts/rules/{}", rule["id"]));
    let request = request.header("content-type", "application/json");
    let request = request.header("x-csrf-token", &admin.csrf);
    let response = request.body(rule.to_string()).send().await.unwrap();
    assert_eq!(response.status(), 200);
}

#[tokio::test]
async fn the_rules_of_a_renamed_cluster_warn_and_stay_with_it() {
    let mut site = Site::start().await;
    let admin = site.admin().await;
    let rule = form("name=a&kind=broker_down&cluster=test");
    admin.change("/alerts/rules", &rule).await;
    site.config.clusters[0].name = "renamed".to_owned();
    site.restart_monitor().await;
    let listed = admin.json("/alerts/rules").await["rules"][0].take();
    assert_eq!(listed["state"], "no_cluster");
    assert!(
        admin
            .html("/alerts")
            .await
            .contains("renamed or removed: 1")
    );
    let path = format!("/alerts/rules/{}", listed["id"]);
    assert!(admin.html(&path).await.contains(r#"value="test" selected"#));
    assert_eq!(admin.try_change(&path, &rule).await.1["field"], "cluster");
}

#[tokio::test]
async fn default_names_are_translated_and_stored_in_english() {
    let site = Site::start_with(|config| config.default_alert_rules = true).await;
    let mut admin = site.admin().await;
    admin.cookie += "; ringlog_language=zh";
    let page = admin.html("/alerts/rules").await;
    assert!(page.contains("磁盘即将写满") && !page.contains("Disk almost full"));
    let disk = async || admin.json("/alerts/rules").await["rules"][2].take();
    let path = format!("/alerts/rules/{}", disk().await["id"]);
    let saved = form("name=磁盘即将写满&kind=disk&threshold=80");
    admin.change(&path, &saved).await;
    assert_eq!(disk().await["name"], "Disk almost full");
    let delete = format!("{path}/delete");
    admin.change(&delete, &[("confirm", "磁盘即将写满")]).await;
}
