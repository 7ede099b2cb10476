//! The open alerts and their notifications. This state machine does no I/O and reads no clock.
//!
//! An alert is open until it has resolved and its last notification has ended. Each channel sends
//! its notifications in order, so a recovery notice never overtakes the alert that it ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::conditions::{ALL_BROKERS, Observation, Readings, read};
use super::{Channel, Failure, Rule, RuleKind, Settings};
use crate::pattern::Pattern;
use crate::store::new_id;
use crate::web::{Language, format};

/// Further violations wait until alerts close.
pub(crate) const OPEN_ALERTS_MAX: usize = 5000;
/// The pauses between attempts double from 1 s to 5 minutes, which makes about 19 minutes in all.
pub(super) const ATTEMPTS_MAX: u32 = 12;
const BACKOFF_MAX_MS: i64 = 300_000;
/// The longest pause that a server can ask for.
const RETRY_AFTER_MAX_MS: i64 = 3_600_000;
const ALERTS_PER_MESSAGE_MAX: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Event {
    Firing,
    Resolved,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Progress {
    Pending,
    Sent,
    Failed,
}

/// One notification of one alert to one channel.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Delivery {
    /// Orders the deliveries of a channel.
    pub(crate) id: i64,
    pub(crate) channel_id: i64,
    pub(crate) channel: String,
    pub(crate) event: Event,
    pub(crate) progress: Progress,
    pub(crate) attempts: u32,
    /// Of the latest attempt.
    pub(crate) error: Option<String>,
    /// The mail recipients that a retry skips.
    #[serde(skip)]
    reached: Vec<String>,
}

/// Its JSON form is part of the database format.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Alert {
    pub(crate) id: i64,
    pub(crate) rule_id: i64,
    pub(crate) rule: String,
    pub(crate) kind: RuleKind,
    pub(crate) cluster: String,
    /// A group, a topic, a broker's ID, or `ID:PATH` of a disk.
    pub(crate) subject: String,
    /// The latest value above the threshold.
    pub(crate) value: f64,
    /// Whether that value is a lag or an age that lacks some partitions.
    pub(crate) is_partial: bool,
    pub(crate) threshold: f64,
    pub(crate) started_ms: i64,
    pub(crate) resolved_ms: Option<i64>,
    /// Whether it ended because its rule changed, not because its condition did.
    pub(crate) is_cancelled: bool,
    pub(crate) deliveries: Vec<Delivery>,
}

impl Alert {
    pub(crate) fn is_open(&self) -> bool {
        let is_pending = |it: &Delivery| it.progress == Progress::Pending;
        self.resolved_ms.is_none() || self.deliveries.iter().any(is_pending)
    }

    pub(crate) fn rule_title(&self, language: Language) -> String {
        self.kind.title(&self.rule, language)
    }

    /// Returns the names by which a search finds the alert, in either language.
    pub(crate) fn search_text(&self) -> String {
        let translated = self.rule_title(Language::Chinese);
        [&*self.rule, &translated, &self.cluster, &self.subject].join("\n")
    }

    fn is_about_all_brokers(&self) -> bool {
        self.kind == RuleKind::BrokerDown && self.subject == ALL_BROKERS
    }

    /// Returns one sentence that says what is wrong.
    pub(crate) fn summary(&self, language: Language) -> String {
        if self.is_about_all_brokers() {
            return language.text("alerts.summary_unreachable").to_owned();
        }
        let subject = self.subject.chars().take(250).collect();
        let arguments = [
            subject,
            format::at_least(self.kind.show(self.value), self.is_partial),
            self.kind.show(self.threshold),
        ];
        language.format(&format!("alerts.summary_{}", self.kind.name()), &arguments)
    }

    fn delivery(&self, channel_id: i64, event: Event) -> Option<&Delivery> {
        (self.deliveries.iter()).find(|it| it.channel_id == channel_id && it.event == event)
    }

    /// Gives up the selected pending deliveries, and returns whether there were any.
    fn cancel_deliveries(&mut self, cause: &str, is_selected: impl Fn(&Delivery) -> bool) -> bool {
        let mut has_changed = false;
        for delivery in &mut self.deliveries {
            if delivery.progress == Progress::Pending && is_selected(delivery) {
                (delivery.progress, delivery.error) = (Progress::Failed, Some(cause.to_owned()));
                has_changed = true;
            }
        }
        has_changed
    }

    /// Ends the alert without a notice, because nothing has recovered.
    fn cancel(&mut self, now_ms: i64) {
        self.resolved_ms = Some(now_ms);
        self.is_cancelled = true;
        self.cancel_deliveries("the rule has changed", |_| true);
    }

    /// Takes back a notification that is still pending, and the recovery notice that would follow.
    fn withdraw_from(&mut self, channel_id: i64) {
        let mut own = self.deliveries.iter_mut();
        match own.find(|it| it.channel_id == channel_id && !it.reached.is_empty()) {
            // Some mail recipients have it, and will expect the notice.
            Some(partial) => partial.progress = Progress::Sent,
            None => self.deliveries.retain(|it| it.channel_id != channel_id),
        }
    }

    fn add_delivery(&mut self, channel: &Channel, event: Event) {
        self.deliveries.push(Delivery {
            id: new_id(),
            channel_id: channel.id,
            channel: channel.name.clone(),
            event,
            progress: Progress::Pending,
            attempts: 0,
            error: None,
            reached: Vec::new(),
        });
    }
}

/// Alerts of one rule and cluster that go to a channel in one message.
pub(super) struct Batch {
    pub(super) channel: Channel,
    pub(super) event: Event,
    pub(super) alerts: Vec<Alert>,
}

impl Batch {
    /// Returns the mail recipients that have been notified of all the alerts.
    pub(super) fn reached(&self) -> Vec<String> {
        let deliveries =
            (self.alerts.iter()).filter_map(|it| it.delivery(self.channel.id, self.event));
        let lists = deliveries.map(|delivery| delivery.reached.clone());
        let common = lists.reduce(|mut common, list| {
            common.retain(|address| list.contains(address));
            common
        });
        common.unwrap_or_default()
    }
}

/// The value of [`State::ready_ms`] while a channel is sending.
const SENDING: i64 = i64::MAX;

#[derive(Default)]
pub(super) struct State {
    pub(super) settings: Arc<Settings>,
    pub(super) open: BTreeMap<i64, Alert>,
    /// The alerts that have changed since they were last written.
    pub(super) unsaved: BTreeSet<i64>,
    /// Since when each subject has violated a rule, by rule ID and cluster.
    violating: BTreeMap<(i64, String), BTreeMap<String, i64>>,
    /// When each cluster's first snapshot was taken.
    first_seen_ms: BTreeMap<String, i64>,
    /// When each channel may send again.
    ready_ms: BTreeMap<i64, i64>,
}

impl State {
    pub(super) fn evaluate(&mut self, clusters: &[Observation], now_ms: i64) {
        let settings = self.settings.clone();
        let is_watched = |rule: &Rule, name: &str| {
            rule.watches(name) && clusters.iter().any(|it| it.cluster == name)
        };
        self.violating.retain(|(id, cluster), _| {
            (settings.rules.get(id)).is_some_and(|rule| is_watched(rule, cluster))
        });
        for alert in self.open.values_mut().filter(|it| it.resolved_ms.is_none()) {
            let is_covered = settings.rules.get(&alert.rule_id).is_some_and(|rule| {
                let is_selected = Pattern::new(&rule.pattern).matches(&alert.subject);
                rule.kind == alert.kind
                    && is_watched(rule, &alert.cluster)
                    && (is_selected || alert.is_about_all_brokers())
            });
            if !is_covered {
                alert.cancel(now_ms);
                self.unsaved.insert(alert.id);
            }
        }
        for observation in clusters {
            let name = &observation.cluster;
            let taken_at = observation.snapshot.taken_at;
            let mut observed_seconds = 0.0;
            if taken_at > 0 {
                let first_ms = self.first_seen_ms.entry(name.clone()).or_insert(taken_at);
                observed_seconds = (taken_at - *first_ms) as f64 / 1000.0;
            }
            for rule in settings.rules.values().filter(|rule| rule.watches(name)) {
                let readings = read(rule, observation, observed_seconds);
                let new = self.update_alerts(rule, name, &readings, now_ms);
                self.open_alerts(rule, name, &readings, new, now_ms);
            }
        }
        self.plan_deliveries(now_ms);
    }

    /// Updates or ends a rule's firing alerts, and returns the violations that have no alert.
    fn update_alerts(
        &mut self,
        rule: &Rule,
        cluster: &str,
        readings: &Readings<'_>,
        now_ms: i64,
    ) -> BTreeMap<String, f64> {
        let mut found = readings.violations(rule.threshold);
        let own = (self.open.values_mut()).filter(|it| it.rule_id == rule.id);
        for alert in own.filter(|it| it.cluster == cluster && it.resolved_ms.is_none()) {
            if rule.kind == RuleKind::BrokerDown && !alert.is_about_all_brokers() {
                // A monitor that restarts during an outage must not report it a second time.
                found.remove(ALL_BROKERS);
            }
            let reading = readings.of(&alert.subject);
            if let Some(value) = found.remove(&alert.subject) {
                (alert.value, alert.threshold) = (value, rule.threshold);
                alert.is_partial = reading.is_partial_lag(rule.kind);
                alert.rule.clone_from(&rule.name);
            } else if reading.value > alert.threshold {
                // The rule's threshold was raised.
                alert.cancel(now_ms);
                self.unsaved.insert(alert.id);
            } else if reading.is_exact {
                alert.resolved_ms = Some(now_ms);
                self.unsaved.insert(alert.id);
                for channel in self.settings.channels.values() {
                    // A failed notification may have arrived after all, so it gets a notice too.
                    if alert.delivery(channel.id, Event::Firing).is_some() {
                        alert.add_delivery(channel, Event::Resolved);
                    }
                }
            }
        }
        found
    }

    fn open_alerts(
        &mut self,
        rule: &Rule,
        cluster: &str,
        readings: &Readings<'_>,
        found: BTreeMap<String, f64>,
        now: i64,
    ) {
        let violating = self
            .violating
            .entry((rule.id, cluster.to_owned()))
            .or_default();
        violating.retain(|subject, _| found.contains_key(subject));
        for (subject, value) in found {
            let since = *violating.entry(subject.clone()).or_insert(now);
            let is_due = now - since >= i64::from(rule.for_seconds) * 1000;
            if is_due && self.open.len() < OPEN_ALERTS_MAX {
                violating.remove(&subject);
                let alert = Alert {
                    id: new_id(),
                    rule_id: rule.id,
                    rule: rule.name.clone(),
                    kind: rule.kind,
                    cluster: cluster.to_owned(),
                    is_partial: readings.of(&subject).is_partial_lag(rule.kind),
                    subject,
                    value,
                    threshold: rule.threshold,
                    started_ms: now,
                    ..Alert::default()
                };
                self.unsaved.insert(alert.id);
                self.open.insert(alert.id, alert);
            }
        }
    }

    /// Gives each alert a pending notification for exactly those channels that should have it and
    /// do not. A silence, or a channel's removal from the rule, therefore also ends the retries.
    fn plan_deliveries(&mut self, now_ms: i64) {
        let settings = &self.settings;
        for alert in self.open.values_mut() {
            let is_orphan = |it: &Delivery| !settings.channels.contains_key(&it.channel_id);
            let mut has_changed = alert.cancel_deliveries("the channel was deleted", is_orphan);
            let rule = settings.rules.get(&alert.rule_id);
            for channel in settings.channels.values() {
                let is_wanted = |alert: &Alert| {
                    rule.is_some_and(|rule| rule.channels.contains(&channel.id))
                        && !settings.is_silenced(alert, now_ms)
                };
                let is_sending = self.ready_ms.get(&channel.id) == Some(&SENDING);
                let delivery = alert.delivery(channel.id, Event::Firing);
                match delivery.map(|it| it.progress) {
                    None if alert.resolved_ms.is_none() && is_wanted(alert) => {
                        alert.add_delivery(channel, Event::Firing);
                    }
                    // The outcome of an attempt in progress must be recorded first.
                    Some(Progress::Pending) if !is_sending && !is_wanted(alert) => {
                        alert.withdraw_from(channel.id);
                    }
                    _ => continue,
                }
                has_changed = true;
            }
            if has_changed {
                self.unsaved.insert(alert.id);
            }
        }
    }

    /// Returns the next message of every channel that is ready. [`State::finish`] must follow.
    pub(super) fn take_batches(&mut self, now_ms: i64) -> Vec<Batch> {
        let channels = self.settings.channels.values();
        let ready = channels.filter(|it| self.ready_ms.get(&it.id).is_none_or(|&ms| ms <= now_ms));
        let batches: Vec<Batch> = ready.filter_map(|it| self.next_batch(it)).collect();
        let sending = batches.iter().map(|batch| (batch.channel.id, SENDING));
        self.ready_ms.extend(sending);
        batches
    }

    fn next_batch(&self, channel: &Channel) -> Option<Batch> {
        let mut queue: Vec<(&Delivery, &Alert)> = (self.open.values())
            .flat_map(|alert| alert.deliveries.iter().map(move |it| (it, alert)))
            .filter(|(it, _)| it.channel_id == channel.id && it.progress == Progress::Pending)
            .collect();
        queue.sort_by_key(|(delivery, _)| delivery.id);
        let (head, first) = *queue.first()?;
        let mut subjects = BTreeSet::new();
        let alerts = (queue.into_iter())
            .filter(|(_, it)| it.rule_id == first.rule_id && it.cluster == first.cluster)
            // Only a subject's oldest notification may be sent.
            .filter(|(delivery, it)| subjects.insert(&it.subject) && delivery.event == head.event)
            .take(ALERTS_PER_MESSAGE_MAX);
        Some(Batch {
            channel: channel.clone(),
            event: head.event,
            alerts: alerts.map(|(_, alert)| alert.clone()).collect(),
        })
    }

    pub(super) fn finish(&mut self, batch: &Batch, failure: Option<Failure>, now_ms: i64) {
        let asked_ms = failure.as_ref().map_or(0, |it| it.retry_after_ms);
        let mut pause_ms = (batch.channel.kind.pause_ms()).max(asked_ms.min(RETRY_AFTER_MAX_MS));
        for id in batch.alerts.iter().map(|alert| alert.id) {
            let alert = self.open.get_mut(&id).into_iter();
            let own = alert.flat_map(|alert| &mut alert.deliveries);
            for it in own.filter(|it| it.channel_id == batch.channel.id && it.event == batch.event)
            {
                it.attempts += 1;
                it.error = failure.as_ref().map(|failure| failure.cause.clone());
                let earlier = std::mem::take(&mut it.reached);
                match &failure {
                    None => it.progress = Progress::Sent,
                    Some(failure) if failure.is_final && !failure.reached.is_empty() => {
                        it.progress = Progress::Sent;
                    }
                    Some(failure) if failure.is_final || it.attempts >= ATTEMPTS_MAX => {
                        it.progress = Progress::Failed;
                    }
                    Some(Failure { reached, .. }) => {
                        it.reached = if reached.is_empty() {
                            earlier
                        } else {
                            reached.clone()
                        };
                        pause_ms = pause_ms.max(BACKOFF_MAX_MS.min(500 << it.attempts));
                    }
                }
                self.unsaved.insert(id);
            }
        }
        self.ready_ms.insert(batch.channel.id, now_ms + pause_ms);
    }

    /// Forgets the alerts that have ended and are in the database.
    pub(super) fn forget_closed(&mut self) {
        let unsaved = &self.unsaved;
        self.open
            .retain(|id, it| it.is_open() || unsaved.contains(id));
    }
}
