//! Notifications to mocks that apply the rules of Slack, WeCom and Feishu.
//!
//! - Slack: "Sending messages using incoming webhooks", "Changes to errors for incoming webhooks"
//!   and "Rate limits", at docs.slack.dev.
//! - WeCom: the group robot's guide (document 91770 at developer.work.weixin.qq.com). It lists no
//!   error codes, so those are from published responses.
//! - Feishu: "Custom bot usage guide" at open.feishu.cn. Code 19001 is from published responses.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, UNIX_EPOCH};

use aws_lc_rs::hmac;
use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use crate::alerts::add_channel;
use crate::harness::{Site, Visitor};

const SLACK: &str = "/services/T0/B0/";
const WECOM: &str = "/cgi-bin/webhook/send?key=";
const FEISHU: &str = "/open-apis/bot/v2/hook/";
const FEISHU_SECRET: &str = "robot secret";
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// The token at the end of a URL selects the state of the robot.
#[derive(Default)]
struct Services {
    /// The texts that have reached a chat.
    posted: Vec<String>,
    slack_limit_ends: Option<Instant>,
}

impl Services {
    fn respond(&mut self, target: &str, headers: &HeaderMap, body: &str) -> Response {
        let content_type = headers["content-type"].to_str().unwrap();
        let json = serde_json::from_str(body).ok();
        let json = json.filter(|_| content_type.starts_with("application/json"));
        let json = json.unwrap_or(Value::Null);
        if let Some(token) = target.strip_prefix(SLACK) {
            self.slack(token, &json)
        } else if let Some(key) = target.strip_prefix(WECOM) {
            let (code, message) = self.wecom(key, &json);
            axum::Json(json!({ "errcode": code, "errmsg": message })).into_response()
        } else {
            let token = target.strip_prefix(FEISHU).unwrap();
            let (code, message) = self.feishu(token, &json, body.len());
            let status = StatusCode::from_u16(if code == 9499 { 400 } else { 200 }).unwrap();
            (status, axum::Json(json!({ "code": code, "msg": message }))).into_response()
        }
    }

    fn slack(&mut self, token: &str, body: &Value) -> Response {
        if token == "limited" {
            let now = Instant::now();
            if now < *self.slack_limit_ends.get_or_insert(now + RETRY_AFTER) {
                let header = [("retry-after", RETRY_AFTER.as_secs().to_string())];
                return (StatusCode::TOO_MANY_REQUESTS, header, "rate_limited").into_response();
            }
        }
        let (status, word) = match (token, body["text"].as_str()) {
            ("prohibited", _) => (403, "action_prohibited"),
            ("archived", _) => (410, "channel_is_archived"),
            ("failing", _) => (500, "rollup_error"),
            _ if !["valid", "limited"].contains(&token) => (404, "no_service"),
            _ if !body.is_object() => (400, "invalid_payload"),
            (_, None) => (400, "no_text"),
            (_, Some(text)) => {
                self.posted.push(text.to_owned());
                (200, "ok")
            }
        };
        (StatusCode::from_u16(status).unwrap(), word).into_response()
    }

    fn wecom(&mut self, key: &str, body: &Value) -> (u32, &'static str) {
        let text = body["text"]["content"].as_str();
        match (key, text.filter(|_| body["msgtype"] == "text")) {
            ("limited", _) => (45009, "api freq out of limit"),
            _ if key != "valid" => (93000, "invalid webhook url"),
            (_, None) => (40008, "invalid message type"),
            (_, Some(text)) if text.len() > 2048 => (40058, "content exceed max length"),
            (_, Some(text)) => {
                self.posted.push(text.to_owned());
                (0, "ok")
            }
        }
    }

    fn feishu(&mut self, token: &str, body: &Value, size: usize) -> (u32, &'static str) {
        let text = body["content"]["text"].as_str();
        let Some(text) = text.filter(|_| body["msg_type"] == "text" && size <= 20_000) else {
            return (9499, "Bad Request");
        };
        match token {
            "limited" => (11232, "frequency limited"),
            "allowlist" => (19022, "Ip Not Allowed"),
            "other-keyword" => (19024, "Key Words Not Found"),
            "valid" if !text.contains("Ringlog") => (19024, "Key Words Not Found"),
            "valid" if is_signed_for_feishu(body) != Some(true) => (19021, "sign match fail"),
            "valid" => {
                self.posted.push(text.to_owned());
                (0, "success")
            }
            _ => (19001, "incoming webhook access token invalid"),
        }
    }
}

/// The key is the timestamp, a line break and the secret, and the signed text is empty. The
/// timestamp is a string of seconds within an hour of the server's time.
fn is_signed_for_feishu(body: &Value) -> Option<bool> {
    let timestamp = body["timestamp"].as_str()?;
    let now_s = UNIX_EPOCH.elapsed().unwrap().as_secs();
    let key = format!("{timestamp}\n{FEISHU_SECRET}");
    let key = hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes());
    let signature = BASE64_STANDARD.decode(body["sign"].as_str()?).ok()?;
    let is_recent = now_s.abs_diff(timestamp.parse().ok()?) <= 3600;
    Some(is_recent && hmac::verify(&key, b"", &signature).is_ok())
}

/// Returns the base URL of the mocks.
async fn serve() -> (String, Arc<Mutex<Services>>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let services = Arc::new(Mutex::new(Services::default()));
    let shared = services.clone();
    let respond = move |uri: Uri, headers: HeaderMap, body: String| async move {
        let mut services = shared.lock().unwrap();
        services.respond(&uri.to_string(), &headers, &body)
    };
    tokio::spawn(axum::serve(listener, Router::new().fallback(respond)).into_future());
    (url, services)
}

async fn add_robot(admin: &Visitor, kind: &str, url: &str, secret: &str) -> String {
    let fields = [("url", url), ("secret", secret), ("language", "zh")];
    add_channel(admin, kind, &fields).await
}

#[tokio::test]
async fn each_rejection_is_reported_with_the_cause_that_the_service_gives() {
    let site = Site::start().await;
    let (base, services) = serve().await;
    let admin = site.admin().await;
    for (kind, path, token, expected) in [
        ("slack", SLACK, "revoked", "404 Not Found no_service"),
        ("slack", SLACK, "prohibited", "action_prohibited"),
        ("slack", SLACK, "archived", "channel_is_archived"),
        ("slack", SLACK, "failing", "rollup_error"),
        ("slack", SLACK, "limited", "HTTP 429"),
        ("wecom", WECOM, "revoked", "error 93000"),
        ("wecom", WECOM, "limited", "error 45009"),
        ("feishu", FEISHU, "revoked", "error 19001"),
        ("feishu", FEISHU, "valid", "error 19021"),
        ("feishu", FEISHU, "allowlist", "error 19022"),
        ("feishu", FEISHU, "other-keyword", "error 19024"),
        ("feishu", FEISHU, "limited", "error 11232"),
        // The URL of another service.
        ("slack", WECOM, "valid", "error 40008"),
        ("wecom", FEISHU, "valid", "error 9499"),
        ("feishu", SLACK, "valid", "no_text"),
    ] {
        let id = add_robot(&admin, kind, &format!("{base}{path}{token}"), "wrong").await;
        let test = format!("/alerts/channels/{id}/test");
        let (status, body) = admin.try_change(&test, &[]).await;
        assert!(
            status == 502 && body.to_string().contains(expected),
            "{kind} {token}: {body}"
        );
    }
    assert_eq!(services.lock().unwrap().posted, [""; 0]);
}

#[tokio::test]
async fn a_large_alert_fits_each_service_and_obeys_its_limits() {
    const TOPIC_COUNT: usize = 10;
    let site = Site::start().await;
    let (base, services) = serve().await;
    let admin = site.admin().await;
    let is_up = |page: &Value| page["totals"]["brokers_up"] == 1;
    admin.json_when("/clusters/test", is_up).await;
    for number in 0..TOPIC_COUNT {
        let name = format!("{number}{}", "t".repeat(240));
        let topic = [("name", name.as_str()), ("partitions", "1")];
        admin.change("/clusters/test/topics", &topic).await;
    }
    let mut rule = vec![
        ("name", "<!channel>"),
        ("kind", "silent"),
        ("threshold", "0"),
    ];
    admin.change("/alerts/rules", &rule).await;
    let all_fire = |page: &Value| page["alerts"]["total"] == TOPIC_COUNT;
    let page = admin.json_when("/alerts", all_fire).await;

    let mut ids = Vec::new();
    for (kind, path, token) in [
        ("slack", SLACK, "limited"),
        ("slack", SLACK, "archived"),
        ("wecom", WECOM, "valid"),
        ("feishu", FEISHU, "valid"),
    ] {
        let url = format!("{base}{path}{token}");
        ids.push(add_robot(&admin, kind, &url, FEISHU_SECRET).await);
    }
    rule.extend(ids.iter().map(|id| ("channels", id.as_str())));
    let path = format!("/alerts/rules/{}", page["alerts"]["rows"][0]["rule_id"]);
    admin.change(&path, &rule).await;

    let outcomes = |page: &Value| {
        let deliveries = page["alerts"]["rows"][0]["deliveries"].as_array().unwrap();
        let outcome = |it: &Value| json!([it["progress"], it["attempts"]]);
        Value::from_iter(deliveries.iter().map(outcome))
    };
    let has_ended = |page: &Value| {
        let text = outcomes(page).to_string();
        text.contains("sent") && !text.contains("pending")
    };
    let page = admin.json_when("/alerts", has_ended).await;
    let expected = json!([["sent", 2], ["failed", 1], ["sent", 1], ["sent", 1]]);
    assert_eq!(outcomes(&page), expected);
    let posted = services.lock().unwrap().posted.clone();
    assert_eq!(posted.len(), 3);
    for text in posted {
        let listed = text.lines().filter(|line| line.starts_with("- ")).count();
        let rest = format!("另有 {} 条", TOPIC_COUNT - listed);
        assert!(
            listed > 0 && text.contains(&rest) && !text.contains('<'),
            "{text}"
        );
    }
}
