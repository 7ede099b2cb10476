//! Alert rules.

use askama::Template;
use axum::response::Response;
use axum::routing::{get, post};
use serde::{Deserialize, Serialize};

use super::forms::{self, Deletion};
use crate::alerts::{Rule, RuleKind, Setting};
use crate::web::{Context, Error, Input, Result, Routes, format};

const FOR_SECONDS_MAX: u32 = 86_400;

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/alerts/rules", get(list).post(save))
        .route("/alerts/rules/new", get(form))
        .route("/alerts/rules/{id}", get(form).post(save))
        .route("/alerts/rules/{id}/delete", post(delete))
}

#[derive(Template, Serialize)]
#[template(path = "alerts/rules.html")]
struct RulesPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    rules: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    rule: Rule,
    condition: String,
    channel_names: Vec<String>,
    firing: usize,
}

async fn list(cx: Context) -> Result<Response> {
    let (settings, firing) = (
        forms::visible_settings(&cx),
        cx.app.alerts.firing(cx.alert_filter()),
    );
    let row = |rule: &Rule| {
        let key = format!("alerts.condition_{}", rule.kind.name());
        let channels = rule
            .channels
            .iter()
            .filter_map(|id| settings.channels.get(id));
        Row {
            rule: rule.clone(),
            condition: cx.t1(&key, rule.kind.show(rule.threshold)),
            channel_names: channels.map(|channel| channel.name.clone()).collect(),
            firing: firing.iter().filter(|it| it.rule_id == rule.id).count(),
        }
    };
    let rules = settings.rules.values().map(row).collect();
    cx.render(&RulesPage { cx: &cx, rules })
}

#[derive(Template, Serialize)]
#[template(path = "alerts/rule.html")]
struct RulePage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    /// Its ID is 0 if it is new.
    rule: Rule,
    /// Only admins may see more of a channel.
    channels: Vec<Choice>,
}

#[derive(Serialize)]
struct Choice {
    id: i64,
    name: String,
    kind: &'static str,
    is_chosen: bool,
}

async fn form(cx: Context) -> Result<Response> {
    let settings = forms::visible_settings(&cx);
    let rule = match cx.path_param("id") {
        "" => Rule {
            for_seconds: 60,
            ..Rule::default()
        },
        _ => forms::existing(&cx, &settings.rules)?,
    };
    let channels = settings.channels.values().map(|channel| Choice {
        id: channel.id,
        name: channel.name.clone(),
        kind: channel.kind.name(),
        is_chosen: rule.channels.contains(&channel.id),
    });
    let channels = channels.collect();
    cx.render(&RulePage {
        cx: &cx,
        rule,
        channels,
    })
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RuleForm {
    name: String,
    kind: RuleKind,
    cluster: String,
    pattern: String,
    threshold: Option<f64>,
    for_seconds: u32,
    channels: String,
    is_paused: bool,
}

async fn save(cx: Context, Input(form): Input<RuleForm>) -> Result<Response> {
    let settings = cx.app.alerts.settings();
    let (id, old) = forms::existing_or_new(&cx, &settings.rules)?;
    if old.id == id {
        forms::require_change(&cx, &old.cluster).await?;
    }
    let others = settings.rules.values().filter(|it| it.id != id);
    let name = forms::checked_name(&form.name, others.map(|it| &it.name))?;
    forms::check_cluster(&cx, &form.cluster).await?;
    forms::check_lengths(&[&form.pattern])?;
    let threshold = match (form.kind, form.threshold) {
        (kind, _) if !kind.has_threshold() => 0.0,
        (RuleKind::Disk, Some(percent @ 0.0..100.0)) => percent,
        (RuleKind::Disk, _) => return Err(Error::invalid("alerts.percent_rule")),
        (_, Some(threshold @ 0.0..1e18)) => threshold,
        _ => return Err(Error::invalid("alerts.threshold_rule")),
    };
    let mut watched =
        (cx.app.clusters.iter()).filter(|it| form.cluster.is_empty() || it.name() == form.cluster);
    if matches!(form.kind, RuleKind::Latency | RuleKind::Delay)
        && watched.all(|it| cx.app.history(it).nodes().is_empty())
    {
        return Err(Error::invalid("alerts.latency_rule"));
    }
    if form.for_seconds > FOR_SECONDS_MAX {
        return Err(Error::invalid("alerts.for_rule").with(FOR_SECONDS_MAX));
    }
    let mut channels = Vec::new();
    for text in form.channels.split_terminator(',').map(str::trim) {
        let id = text
            .parse()
            .ok()
            .filter(|id| settings.channels.contains_key(id));
        channels.push(id.ok_or_else(|| Error::invalid("alerts.no_such_channel").with(text))?);
    }
    channels.sort_unstable();
    channels.dedup();
    let rule = Rule {
        id,
        name: name.clone(),
        kind: form.kind,
        cluster: form.cluster,
        pattern: form.pattern,
        threshold,
        for_seconds: form.for_seconds,
        channels,
        is_paused: form.is_paused,
    };
    let detail = format!(
        "kind={} threshold={threshold} for_seconds={} cluster={} pattern={} channels={} paused={}",
        rule.kind.name(),
        rule.for_seconds,
        rule.cluster,
        rule.pattern,
        rule.channels.len(),
        rule.is_paused,
    );
    forms::save(&cx, "rule", (&name, &detail), Setting::Rule(rule)).await
}

async fn delete(cx: Context, Input(deletion): Input<Deletion>) -> Result<Response> {
    let rule = forms::existing(&cx, &cx.app.alerts.settings().rules)?;
    forms::require_change(&cx, &rule.cluster).await?;
    cx.confirm(&deletion.confirm, &rule.name)?;
    forms::delete(&cx, "rule", rule.id, &rule.name).await
}
