//! Tests of the alert state machine, on a simulated clock, and of the message formats.

use std::sync::Arc;

use super::channels::{sign_dingtalk_url, sign_feishu_body};
use super::conditions::{Observation, violations};
use super::mail::client_name;
use super::state::{ATTEMPTS_MAX, Batch, State};
use super::*;
use crate::cluster::{Broker, Disk, Group, Partition, Rate, Snapshot, Topic};
use crate::web::Language;

/// Returns a state with one rule for values above 10, which notifies one webhook.
fn state(kind: RuleKind, for_seconds: u32) -> State {
    let mut state = State::default();
    let settings = Arc::make_mut(&mut state.settings);
    settings.insert(Setting::Channel(Channel {
        id: 2,
        ..Channel::default()
    }));
    settings.insert(Setting::Rule(Rule {
        id: 1,
        kind,
        threshold: 10.0,
        for_seconds,
        channels: vec![2],
        ..Rule::default()
    }));
    state
}

fn lagging(lags: &[(&str, i64)]) -> Snapshot {
    let group = |&(id, lag): &(&str, i64)| {
        (
            id.into(),
            Group {
                id: id.into(),
                lag,
                ..Group::default()
            },
        )
    };
    Snapshot {
        taken_at: 1,
        groups: lags.iter().map(group).collect(),
        ..Snapshot::default()
    }
}

fn observe(snapshot: &Snapshot) -> Observation {
    Observation {
        cluster: "c".to_owned(),
        snapshot: Arc::new(snapshot.clone()),
        ..Observation::default()
    }
}

fn step(state: &mut State, snapshot: &Snapshot, second: i64, succeeds: bool) -> String {
    step_with(state, observe(snapshot), second, succeeds)
}

/// Evaluates the rules and sends what is due. Returns the event and the subjects of a message.
fn step_with(state: &mut State, observation: Observation, second: i64, succeeds: bool) -> String {
    state.evaluate(&[observation], second * 1000);
    let Some(batch) = state.take_batches(second * 1000).pop() else {
        return String::new();
    };
    assert!(state.take_batches(i64::MAX - 1).is_empty());
    state.finish(&batch, (!succeeds).then(Failure::default), second * 1000);
    let Batch { event, alerts, .. } = batch;
    let subjects: Vec<String> = alerts.into_iter().map(|alert| alert.subject).collect();
    format!("{event:?} {}", subjects.join(" "))
}

#[test]
fn an_alert_fires_after_its_duration_and_resolves_once() {
    let mut state = state(RuleKind::Lag, 5);
    let (high, low) = (
        lagging(&[("a", 11), ("b", 99), ("c", 10)]),
        lagging(&[("b", 99)]),
    );
    let down = Snapshot {
        error: Some(String::new()),
        ..lagging(&[])
    };
    for (second, snapshot, expected) in [
        (0, &high, ""),
        (4, &lagging(&[]), ""),
        (5, &high, ""),
        (9, &high, ""),
        (10, &high, "Firing a b"),
        (11, &high, ""),
        (12, &down, ""),
        (13, &low, "Resolved a"),
        (14, &high, ""),
    ] {
        assert_eq!(
            step(&mut state, snapshot, second, true),
            expected,
            "{second}"
        );
    }
    Arc::make_mut(&mut state.settings).rules.clear();
    assert_eq!(step(&mut state, &high, 15, true), "");
    state.unsaved.clear();
    state.forget_closed();
    assert!(state.open.is_empty());
}

#[test]
fn retries_back_off_and_end() {
    let (mut state, high) = (state(RuleKind::Lag, 0), lagging(&[("a", 11)]));
    let attempts = (0..2000).filter(|&it| !step(&mut state, &high, it, false).is_empty());
    let attempts: Vec<i64> = attempts.collect();
    assert_eq!(attempts, [0, 1, 3, 7, 15, 31, 63, 127, 255, 511, 811, 1111]);
    let delivery = &state.open.values().next().unwrap().deliveries[0];
    assert_eq!(
        (delivery.progress, delivery.attempts),
        (Progress::Failed, ATTEMPTS_MAX)
    );
}

#[test]
fn deleting_a_rule_or_a_channel_ends_its_retries() {
    for id in [1, 2] {
        let (mut state, high) = (state(RuleKind::Lag, 0), lagging(&[("a", 11)]));
        assert_eq!(step(&mut state, &high, 0, false), "Firing a");
        Arc::make_mut(&mut state.settings).remove(id);
        assert_eq!(step(&mut state, &high, 9, true), "");
        let delivery = &state.open.values().next().unwrap().deliveries[0];
        assert_eq!(delivery.progress, Progress::Failed);
    }
}

#[test]
fn notifications_of_a_flapping_subject_alternate_whatever_fails() {
    for seed in 0..20 {
        let (mut state, mut random) = (state(RuleKind::Lag, 0), fastrand::Rng::with_seed(seed));
        let mut sent = Vec::new();
        for second in 0..200 {
            let lag = || if second < 30 { 20 } else { 0 };
            let snapshot = lagging(&[("a", random.i64(0..=lag())), ("b", random.i64(0..=lag()))]);
            let succeeds = second > 30 || random.bool();
            let message = step(&mut state, &snapshot, second, succeeds);
            if succeeds && message.split(' ').any(|word| word == "a") {
                sent.push(message.starts_with("Firing"));
            }
        }
        let count = state.open.values().filter(|it| it.subject == "a").count();
        assert_eq!(sent, [true, false].repeat(count), "seed {seed}");
    }
}

#[test]
fn a_silence_delays_notifications_of_matching_alerts() {
    let mut state = state(RuleKind::Lag, 0);
    Arc::make_mut(&mut state.settings).insert(Setting::Silence(Silence {
        pattern: "a*".to_owned(),
        until_ms: 5000,
        ..Silence::default()
    }));
    let (all, some) = (
        lagging(&[("a1", 11), ("a2", 11), ("b", 11)]),
        lagging(&[("a1", 11), ("b", 11)]),
    );
    assert_eq!(step(&mut state, &all, 0, true), "Firing b");
    assert_eq!(step(&mut state, &some, 4, true), "");
    assert_eq!(step(&mut state, &some, 5, true), "Firing a1");
}

#[test]
fn a_restart_does_not_resolve_a_stalled_group() {
    let (mut before, mut snapshot) = (state(RuleKind::Stalled, 0), lagging(&[("a", 5)]));
    snapshot.groups.get_mut("a").unwrap().stalled_seconds = 11.0;
    assert_eq!(step(&mut before, &snapshot, 0, true), "Firing a");
    let mut after = state(RuleKind::Stalled, 0);
    after.open = before.open;
    assert_eq!(step(&mut after, &Snapshot::default(), 1, true), "");
    assert_eq!(step(&mut after, &lagging(&[("a", 5)]), 2, true), "");
    assert_eq!(
        step(&mut after, &lagging(&[("a", 0)]), 3, true),
        "Resolved a"
    );
}

fn unhealthy_cluster() -> Snapshot {
    let mut snapshot = lagging(&[("g", 1)]);
    snapshot.groups.get_mut("g").unwrap().lag_seconds = Some(90.0);
    let disk = |path: &str, usable, is_online| Disk {
        path: path.to_owned(),
        is_online,
        total_bytes: Some(100),
        usable_bytes: Some(usable),
        ..Disk::default()
    };
    let disks = vec![
        disk("/a", 5, true),
        disk("/b", 50, true),
        disk("/c", 50, false),
    ];
    for (id, is_up) in [(1, true), (2, false)] {
        let disks = disks.clone();
        snapshot.brokers.insert(
            id,
            Broker {
                id,
                is_up,
                disks,
                ..Broker::default()
            },
        );
    }
    let partition = |leader, isr| Partition {
        leader,
        isr,
        replicas: vec![1, 2],
        ..Partition::default()
    };
    let partitions = vec![
        partition(Some(1), vec![1, 2]),
        partition(Some(1), vec![1]),
        partition(None, vec![1, 2]),
    ];
    (snapshot.topics).insert(
        "t".into(),
        Topic {
            name: "t".into(),
            partitions,
            ..Topic::default()
        },
    );
    snapshot
}

#[test]
fn each_kind_of_rule_finds_its_subjects() {
    let mut snapshot = unhealthy_cluster();
    let found = |snapshot: &Snapshot, kind, threshold| {
        format!(
            "{:?}",
            violations(
                &Rule {
                    kind,
                    threshold,
                    ..Rule::default()
                },
                &observe(snapshot)
            )
        )
    };
    assert_eq!(
        found(&snapshot, RuleKind::LagSeconds, 60.0),
        r#"{"g": 90.0}"#
    );
    assert_eq!(
        found(&snapshot, RuleKind::UnderReplicated, 0.0),
        r#"{"t": 2.0}"#
    );
    assert_eq!(
        found(&snapshot, RuleKind::Disk, 80.0),
        r#"{"1:/a": 95.0, "1:/c": 100.0}"#
    );
    assert_eq!(found(&snapshot, RuleKind::BrokerDown, 0.0), r#"{"2": 1.0}"#);
    snapshot.error = Some(String::new());
    assert_eq!(
        found(&snapshot, RuleKind::BrokerDown, 0.0),
        r#"{"1": 1.0, "2": 1.0}"#
    );
    snapshot.brokers.clear();
    assert_eq!(
        found(&snapshot, RuleKind::BrokerDown, 0.0),
        r#"{"all": 1.0}"#
    );
}

#[test]
fn names_stay_text_and_chat_messages_fit() {
    let alert = Alert {
        rule: "r\r\nBcc: x@example.com".to_owned(),
        subject: "<!channel> & <@all>\n积压".to_owned(),
        ..Alert::default()
    };
    let notification = Notification {
        event: Some(Event::Firing),
        alerts: &vec![alert; 100],
        link: "https://monitor.example.com/alerts",
    };
    let mut channel = Channel {
        kind: ChannelKind::Slack,
        from: "a@example.com".to_owned(),
        to: "b@example.com, C <c@example.com>".to_owned(),
        ..Channel::default()
    };
    let slack = notification.body(&channel)["text"].to_string();
    assert!(
        slack.contains("&lt;!channel&gt; &amp; ") && !slack.contains('<'),
        "{slack}"
    );

    let mail = notification.mail(&channel).unwrap();
    assert_eq!(mail.envelope().to().len(), 2);
    assert!(
        !String::from_utf8(mail.formatted())
            .unwrap()
            .contains("\nBcc")
    );

    (channel.kind, channel.language) = (ChannelKind::WeCom, Language::Chinese);
    let body = notification.body(&channel);
    let text = body["text"]["content"].as_str().unwrap();
    let listed = text.lines().filter(|line| line.starts_with("- ")).count();
    assert!(
        (1500..=2048).contains(&text.len()) && !text.contains('<'),
        "{text}"
    );
    assert!(text.ends_with(&format!("另有 {} 条\n{}", 100 - listed, notification.link)));
}

/// The expected value comes from Python's `hmac`, `base64` and `quote_plus`.
#[test]
fn dingtalk_urls_are_signed() {
    let mut url = "https://example.com/send?access_token=t".parse().unwrap();
    sign_dingtalk_url(&mut url, "SECkey", 1_700_000_000_000);
    let signature = "n31EFkeVASf6duQZFjI9B9OAxOUf2Ax4dEvysv6uETc%3D";
    let expected = format!("access_token=t&timestamp=1700000000000&sign={signature}");
    assert_eq!(url.query(), Some(expected.as_str()));
}

/// The expected value comes from Python's `hmac` and `base64`.
#[test]
fn feishu_bodies_are_signed() {
    let mut body = serde_json::json!({});
    sign_feishu_body(&mut body, "key", 1_700_000_000_999);
    assert_eq!(body["timestamp"], "1700000000");
    assert_eq!(body["sign"], "q6Oev4Wrs23QSZVkmQVsgFJ6N6asqz82R5NA5r3kxD0=");
}

#[test]
fn the_greeting_has_the_first_fully_qualified_name() {
    for (link, host_name, expected) in [
        (
            "https://m.example.com/alerts",
            "h.example.com",
            "m.example.com",
        ),
        (
            "http://127.0.0.1:8048/alerts",
            "h.example.com",
            "h.example.com",
        ),
        ("http://localhost/alerts", "3f2a9c", "xn--bcher-kva.example"),
        ("", "localhost.localdomain", "xn--bcher-kva.example"),
    ] {
        assert_eq!(client_name(link, host_name, "bücher.example"), expected);
    }
}

#[test]
fn a_remote_store_alert_waits_for_metrics_to_resolve() {
    let mut state = state(RuleKind::RemoteFailing, 0);
    for (second, count, expected) in [
        (0, Some(0.0), ""),
        (1, Some(20.0), "Firing 1"),
        (2, None, ""),
        (3, Some(0.0), "Resolved 1"),
    ] {
        let mut observation = observe(&unhealthy_cluster());
        observation.remote_failing.extend(count.map(|it| (1, it)));
        assert_eq!(step_with(&mut state, observation, second, true), expected);
    }
}

#[test]
fn each_signal_has_an_alert_that_waits_for_metrics_to_resolve() {
    let none = crate::history::Signals::default();
    let mut raised = [none; 4];
    (raised[0].delay_ms, raised[1].mirror_failures) = (20.0, 20.0);
    (raised[2].stuck_moves, raised[3].copy_holds) = (20.0, 20.0);
    let kinds = [
        RuleKind::Delay,
        RuleKind::MirrorFailing,
        RuleKind::StuckMoves,
        RuleKind::CopyHold,
    ];
    for (index, kind) in kinds.into_iter().enumerate() {
        let mut state = state(kind, 0);
        for (second, signals, expected) in [
            (0, Some(raised[3 - index]), ""),
            (1, Some(raised[index]), "Firing 1"),
            (2, None, ""),
            (3, Some(none), "Resolved 1"),
        ] {
            let mut observation = observe(&unhealthy_cluster());
            observation.signals.extend(signals.map(|it| (1, it)));
            assert_eq!(step_with(&mut state, observation, second, true), expected);
        }
    }
}

#[test]
fn a_latency_alert_waits_for_metrics_to_resolve() {
    let mut state = state(RuleKind::Latency, 0);
    for (second, latency_ms, expected) in [
        (0, Some(10.0), ""),
        (1, Some(11.0), "Firing 1"),
        (2, None, ""),
        (3, Some(0.0), "Resolved 1"),
    ] {
        let mut observation = observe(&unhealthy_cluster());
        observation.latency_ms.extend(latency_ms.map(|it| (1, it)));
        assert_eq!(step_with(&mut state, observation, second, true), expected);
    }
}

#[test]
fn only_a_new_record_resolves_a_silent_topic() {
    let mut state = state(RuleKind::Silent, 0);
    let (new, active) = (Rate::default(), Rate::default().updated(1.0, 1.0));
    let idle = active.updated(0.0, 11.0);
    for (second, (leader, rates, expected)) in (0..).zip([
        (1, [idle, active], ""),
        // Broker 2 is down, so its end offsets are out of date.
        (2, [idle, idle], ""),
        (1, [idle, idle], "Firing t"),
        // A new partition, and a restart of the monitor.
        (1, [idle, new], ""),
        (1, [new.updated(0.0, 1.0); 2], ""),
        (1, [idle, active], "Resolved t"),
    ]) {
        let mut snapshot = unhealthy_cluster();
        let partitions = rates.map(|records_per_second| Partition {
            leader: Some(leader),
            records_per_second,
            ..Partition::default()
        });
        snapshot.topics.get_mut("t").unwrap().partitions = partitions.into();
        assert_eq!(
            step(&mut state, &snapshot, second, true),
            expected,
            "{second}"
        );
    }
}
