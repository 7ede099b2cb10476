//! Notification channels. The guard admits only admins to these paths.

use askama::Template;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};
use ringlog_node_cli::names;
use serde::{Deserialize, Serialize};

use super::forms::{self, Deletion};
use crate::alerts::{Channel, ChannelKind, Notification, Security, Setting, parse_mailboxes, send};
use crate::config::http_url;
use crate::pages::version::{check_version, version_of};
use crate::web::{Context, Error, Input, Language, Result, Routes};

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/alerts/channels", get(list).post(save))
        .route("/alerts/channels/new", get(form))
        .route("/alerts/channels/{id}", get(form).post(save))
        .route("/alerts/channels/{id}/test", post(test))
        .route("/alerts/channels/{id}/delete", post(delete))
}

#[derive(Template, Serialize)]
#[template(path = "alerts/channels.html")]
struct ChannelsPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    channels: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    id: i64,
    name: String,
    kind: &'static str,
    target: String,
    rules: usize,
}

/// Returns the recipients, or the URL without its path and query, which hold the token.
fn target(channel: &Channel) -> String {
    let origin = http_url(&channel.url).map(|url| url.origin().ascii_serialization());
    origin.unwrap_or_else(|| channel.to.clone())
}

async fn list(cx: Context) -> Result<Response> {
    let settings = cx.app.alerts.settings();
    let rows = settings.channels.values().map(|channel| Row {
        id: channel.id,
        name: channel.name.clone(),
        kind: channel.kind.name(),
        target: target(channel),
        rules: (settings
            .rules
            .values()
            .filter(|it| it.channels.contains(&channel.id)))
        .count(),
    });
    let channels = rows.collect();
    cx.render(&ChannelsPage { cx: &cx, channels })
}

#[derive(Template, Serialize)]
#[template(path = "alerts/channel.html")]
struct ChannelPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    /// Without its secret. Its ID is 0 if it is new.
    channel: Channel,
    has_secret: bool,
    version: String,
}

async fn form(cx: Context) -> Result<Response> {
    let mut channel = match cx.path_param("id") {
        "" => Channel {
            language: cx.language,
            ..Channel::default()
        },
        _ => forms::existing(&cx, &cx.app.alerts.settings().channels)?,
    };
    let version = version_of(&channel);
    let has_secret = !std::mem::take(&mut channel.secret).is_empty();
    cx.render(&ChannelPage {
        cx: &cx,
        channel,
        has_secret,
        version,
    })
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ChannelForm {
    name: String,
    kind: ChannelKind,
    language: Language,
    url: String,
    /// If it is absent, the channel keeps its secret.
    #[serde(alias = "password")]
    secret: Option<String>,
    remove_secret: bool,
    host: String,
    port: Option<u16>,
    security: Security,
    username: String,
    from: String,
    to: String,
    version: Option<String>,
}

impl ChannelForm {
    /// Returns the fields that the kind of channel uses, other than the secret.
    fn destination(&self) -> Result<Channel> {
        let url = names::trim(&self.url);
        let host = names::trim(&self.host);
        if self.kind != ChannelKind::Mail {
            let url = http_url(url)
                .ok_or(Error::invalid("alerts.url_rule").at("url"))?
                .into();
            return Ok(Channel {
                url,
                ..Channel::default()
            });
        }
        let is_host = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
        let is_host = host.chars().all(is_host) || host.parse::<std::net::IpAddr>().is_ok();
        if host.is_empty() || !is_host || self.port == Some(0) {
            return Err(Error::invalid("alerts.host_rule").at("host"));
        }
        let invalid = |text: &str| Error::invalid("alerts.address_rule").with(text);
        let from = names::trim(&self.from);
        let to = names::list(&self.to).collect::<Vec<_>>().join(", ");
        if parse_mailboxes(from).is_none_or(|it| it.len() > 1) {
            return Err(invalid(from).at("from"));
        }
        if parse_mailboxes(&to).is_none() {
            return Err(invalid(&to).at("to"));
        }
        Ok(Channel {
            host: host.to_owned(),
            port: self.port,
            security: self.security,
            username: names::trim(&self.username).to_owned(),
            from: from.to_owned(),
            to,
            ..Channel::default()
        })
    }
}

async fn save(cx: Context, Input(form): Input<ChannelForm>) -> Result<Response> {
    let _exclusive = cx.app.alerts.changes.lock().await;
    let settings = cx.app.alerts.settings();
    let (id, old) = forms::existing_or_new(&cx, &settings.channels)?;
    if old.id == id {
        check_version(form.version.as_deref(), &old)?;
    }
    let others = settings.channels.values().filter(|it| it.id != id);
    let name = forms::checked_name(&form.name, others.map(|it| &it.name))?;
    let kept = (!form.remove_secret).then_some(old.secret);
    let secret = form.secret.clone().or(kept).unwrap_or_default();
    forms::check_lengths(&[
        ("url", &form.url),
        ("secret", &secret),
        ("host", &form.host),
        ("username", &form.username),
        ("from", &form.from),
        ("to", &form.to),
    ])?;
    let channel = Channel {
        id,
        name: name.clone(),
        kind: form.kind,
        language: form.language,
        secret,
        ..form.destination()?
    };
    let detail = format!("{} {}", channel.kind.name(), target(&channel));
    forms::save(&cx, "channel", (&name, &detail), Setting::Channel(channel)).await
}

async fn test(cx: Context) -> Result<Response> {
    let channel = forms::existing(&cx, &cx.app.alerts.settings().channels)?;
    let notification = Notification {
        event: None,
        alerts: &[],
        link: cx.app.alerts.link(),
    };
    let attempt = async {
        let failed = Error::new(StatusCode::BAD_GATEWAY, "alerts.test_failed").with(&channel.name);
        (send(&channel, &notification, &[]).await).map_err(|it| failed.with(it.cause))
    };
    cx.audited("channel.test", &channel.name, "", attempt)
        .await?;
    cx.done("/alerts/channels", cx.t1("alerts.test_sent", &channel.name))
}

async fn delete(cx: Context, Input(deletion): Input<Deletion>) -> Result<Response> {
    let _exclusive = cx.app.alerts.changes.lock().await;
    let channel = forms::existing(&cx, &cx.app.alerts.settings().channels)?;
    cx.confirm(&deletion.confirm, &channel.name)?;
    forms::delete(&cx, "channel", channel.id, &channel.name).await
}
