//! The message format and the transport of each kind of channel.

use std::fmt::Write;

use anyhow::Result;
use aws_lc_rs::hmac;
use base64::prelude::{BASE64_STANDARD, Engine};
use reqwest::StatusCode;
use ringlog_node_cli::escape_control;
use serde_json::{Value, json};
use url::Url;

use super::mail::send_mail;
use super::{Alert, Channel, ChannelKind, Event};
use crate::clock::now_ms;
use crate::outbound::{self, Reply};
use crate::web::{Language, format};

/// WeCom's limit for the text of a message, which is the lowest among the chat services.
const CHAT_TEXT_SIZE_MAX: usize = 2048;
const RESPONSE_SIZE_MAX: usize = 1 << 20;
const ERROR_LENGTH_MAX: usize = 200;

/// An attempt that did not reach every recipient.
#[derive(Default)]
pub(crate) struct Failure {
    /// A short text without the channel's URL.
    pub(crate) cause: String,
    /// The mail recipients that have the message.
    pub(crate) reached: Vec<String>,
    /// Whether the rejection is permanent.
    pub(crate) is_final: bool,
    /// The pause that the server has asked for.
    pub(crate) retry_after_ms: i64,
}

pub(crate) struct Notification<'a> {
    /// `None` for a test, which has no alerts.
    pub(crate) event: Option<Event>,
    /// All of one rule and one cluster.
    pub(crate) alerts: &'a [Alert],
    /// The address of the alerts page, or empty.
    pub(crate) link: &'a str,
}

impl Notification<'_> {
    /// One line, without control characters.
    pub(super) fn title(&self, language: Language) -> String {
        let key = match self.event {
            Some(Event::Firing) => "alerts.title_firing",
            Some(Event::Resolved) => "alerts.title_resolved",
            None => "alerts.title_test",
        };
        let names = self
            .alerts
            .first()
            .map(|it| [it.rule_title(language), it.cluster.clone()]);
        escape_control(&language.format(key, &names.unwrap_or_default()))
    }

    /// Lists as many alerts as fit into `size_max` bytes after `escape`, and counts the rest.
    pub(super) fn text(
        &self,
        language: Language,
        size_max: usize,
        escape: fn(&str) -> String,
    ) -> String {
        let mut text = escape(&self.title(language));
        let link = escape(self.link);
        let room = size_max.saturating_sub(link.len() + 64);
        for (index, alert) in self.alerts.iter().enumerate() {
            let key = match self.event {
                Some(Event::Resolved) => "alerts.line_resolved",
                _ => "alerts.line_firing",
            };
            let line = language.format(key, &[escape_control(&alert.summary(language))]);
            let line = escape(&line);
            if text.len() + line.len() >= room {
                let rest = (self.alerts.len() - index).to_string();
                let _ = write!(text, "\n{}", language.format("alerts.more", &[rest]));
                break;
            }
            let _ = write!(text, "\n{line}");
        }
        format!("{text}\n{link}").trim_end().to_owned()
    }

    fn webhook_body(&self, language: Language) -> Value {
        let alert = |it: &Alert| {
            json!({
                "id": it.id, "kind": it.kind, "subject": it.subject,
                "value": it.value, "threshold": it.threshold, "summary": it.summary(language),
                "is_partial": it.is_partial,
                "started_at": format::iso_time(it.started_ms),
                "resolved_at": it.resolved_ms.map(format::iso_time),
            })
        };
        json!({
            "status": self.event.map_or(json!("test"), |event| json!(event)),
            "rule": self.alerts.first().map(|it| &it.rule),
            "cluster": self.alerts.first().map(|it| &it.cluster),
            "title": self.title(language),
            "link": self.link,
            "alerts": self.alerts.iter().map(alert).collect::<Vec<_>>(),
        })
    }

    pub(super) fn body(&self, channel: &Channel) -> Value {
        let text = |escape| self.text(channel.language, CHAT_TEXT_SIZE_MAX, escape);
        match channel.kind {
            ChannelKind::Slack => json!({ "text": text(escape_slack), "mrkdwn": false }),
            ChannelKind::DingTalk | ChannelKind::WeCom => {
                json!({ "msgtype": "text", "text": { "content": text(replace_brackets) } })
            }
            ChannelKind::Feishu => {
                json!({ "msg_type": "text", "content": { "text": text(replace_brackets) } })
            }
            ChannelKind::Webhook | ChannelKind::Mail => self.webhook_body(channel.language),
        }
    }
}

/// Keeps a name such as `<!channel>` from becoming a mention or a link.
fn escape_slack(text: &str) -> String {
    (text.replace('&', "&amp;").replace('<', "&lt;")).replace('>', "&gt;")
}

/// WeCom reads `<@user>` in plain text as a mention, and Feishu `<at>`. Neither has an escape.
fn replace_brackets(text: &str) -> String {
    text.replace('<', "‹").replace('>', "›")
}

fn sign(secret: &str, text: &str) -> hmac::Tag {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    hmac::sign(&key, text.as_bytes())
}

/// Signs as "Customize robot security settings" at help.dingtalk.io describes.
pub(super) fn sign_dingtalk_url(url: &mut Url, secret: &str, now_ms: i64) {
    let signature = BASE64_STANDARD.encode(sign(secret, &format!("{now_ms}\n{secret}")));
    let mut query = url.query_pairs_mut();
    query.append_pair("timestamp", &now_ms.to_string());
    query.append_pair("sign", &signature);
}

/// Feishu signs an empty text, with the time and the secret as the key.
pub(super) fn sign_feishu_body(body: &mut Value, secret: &str, now_ms: i64) {
    let timestamp = (now_ms / 1000).to_string();
    body["sign"] = BASE64_STANDARD
        .encode(sign(&format!("{timestamp}\n{secret}"), ""))
        .into();
    body["timestamp"] = timestamp.into();
}

/// Makes one attempt. It skips the mail recipients that earlier attempts have `reached`.
pub(crate) async fn send(
    channel: &Channel,
    notification: &Notification<'_>,
    reached: &[String],
) -> Result<(), Failure> {
    let result = match channel.kind {
        ChannelKind::Mail => send_mail(channel, notification, reached).await,
        _ => post(channel, notification).await,
    };
    let failure = result.unwrap_or_else(|error| {
        Some(Failure {
            cause: error.to_string(),
            ..Failure::default()
        })
    });
    failure.map_or(Ok(()), |failure| {
        let cause = escape_control(&failure.cause)
            .chars()
            .take(ERROR_LENGTH_MAX)
            .collect();
        Err(Failure { cause, ..failure })
    })
}

async fn post(channel: &Channel, notification: &Notification<'_>) -> Result<Option<Failure>> {
    let (mut url, mut body) = (Url::parse(&channel.url)?, notification.body(channel));
    let is_signed = !channel.secret.is_empty();
    if is_signed && channel.kind == ChannelKind::Feishu {
        sign_feishu_body(&mut body, &channel.secret, now_ms());
    }
    let body = body.to_string();
    if is_signed && channel.kind == ChannelKind::DingTalk {
        sign_dingtalk_url(&mut url, &channel.secret, now_ms());
    }
    let mut request = outbound::client(&url, true)?.post(url);
    if is_signed && channel.kind == ChannelKind::Webhook {
        let tag = sign(&channel.secret, &body);
        let hex: String = tag.as_ref().iter().map(|it| format!("{it:02x}")).collect();
        request = request.header("x-ringlog-signature", format!("sha256={hex}"));
    }
    let request = request.header("content-type", "application/json; charset=utf-8");
    let reply = outbound::exchange(request.body(body), RESPONSE_SIZE_MAX).await?;
    Ok(rejection(channel.kind, &reply).map(|cause| {
        let retry_after = reply.headers.get("retry-after");
        let seconds = retry_after.and_then(|it| it.to_str().ok()?.parse::<u32>().ok());
        let is_temporary = [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS];
        Failure {
            cause,
            reached: Vec::new(),
            // Slack's guide asks clients not to repeat these.
            is_final: channel.kind == ChannelKind::Slack
                && reply.status.is_client_error()
                && !is_temporary.contains(&reply.status),
            retry_after_ms: i64::from(seconds.unwrap_or(0)) * 1000,
        }
    }))
}

/// Returns why the server did not take the message. DingTalk, WeCom and Feishu report errors in
/// JSON, usually with status 200.
fn rejection(kind: ChannelKind, reply: &Reply) -> Option<String> {
    let Reply { status, text, .. } = reply;
    let json: Value = serde_json::from_str(text).unwrap_or_default();
    // Older Feishu servers have only `StatusCode`.
    let fields = [
        ("errcode", "errmsg"),
        ("code", "msg"),
        ("StatusCode", "StatusMessage"),
    ];
    let mut fields = fields.into_iter().filter(|_| kind != ChannelKind::Webhook);
    match fields.find_map(|(code, message)| Some((json.get(code)?, &json[message]))) {
        Some((code, message)) if *code != 0 && *code != "0" => {
            Some(format!("error {code}: {message}"))
        }
        _ if !status.is_success() => {
            // Slack names the cause in one word. Other error pages can repeat the URL's token.
            let is_word = text.bytes().all(|b| b.is_ascii_lowercase() || b == b'_');
            let cause = if is_word { text.as_str() } else { "" };
            Some(format!("HTTP {status} {cause}").trim_end().to_owned())
        }
        None if !matches!(kind, ChannelKind::Webhook | ChannelKind::Slack) => {
            Some("the response has no result code; check the URL and the channel's type".to_owned())
        }
        _ => None,
    }
}
