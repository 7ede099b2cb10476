//! Tests of the alert state machine, on a simulated clock, and of the message formats.

use std::sync::Arc;

use super::channels::{sign_dingtalk_url, sign_feishu_body};
use super::conditions::{Observation, read};
use super::mail::{Message, client_name};
use super::state::{ATTEMPTS_MAX, Batch, State};
use super::*;
use crate::cluster::{Broker, Disk, Group, GroupPartition, Partition, Rate, Snapshot, Topic};
use crate::pattern::Pattern;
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
                lag: Some(lag),
                ..Group::default()
            },
        )
    };
    let mut snapshot = Snapshot {
        taken_at: 1,
        groups: lags.iter().map(group).collect(),
        ..Snapshot::default()
    };
    snapshot.totals.has_all_groups = true;
    snapshot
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

fn change_rule(state: &mut State, change: impl FnOnce(&mut Rule)) {
    change(
        Arc::make_mut(&mut state.settings)
            .rules
            .get_mut(&1)
            .unwrap(),
    );
}

fn silence_until(state: &mut State, until_ms: i64) {
    Arc::make_mut(&mut state.settings).insert(Setting::Silence(Silence {
        until_ms,
        ..Silence::default()
    }));
}

#[test]
fn no_change_of_a_rule_announces_a_recovery() {
    let changes: [fn(&mut Rule); 5] = [
        |rule| rule.pattern = "b".to_owned(),
        |rule| rule.threshold = 11.0,
        |rule| rule.kind = RuleKind::Stalled,
        |rule| rule.cluster = "renamed".to_owned(),
        |rule| rule.is_paused = true,
    ];
    for (index, change) in changes.into_iter().enumerate() {
        let mut state = state(RuleKind::Lag, 0);
        let high = lagging(&[("a", 11)]);
        assert_eq!(step(&mut state, &high, 0, true), "Firing a");
        change_rule(&mut state, change);
        assert_eq!(step(&mut state, &high, 1, true), "", "{index}");
        let alert = state.open.values().next().unwrap();
        assert!(alert.is_cancelled && !alert.is_open(), "{index}");
    }
}

#[test]
fn a_silence_or_the_removal_of_a_channel_stops_retries() {
    let high = lagging(&[("a", 11)]);
    let low = lagging(&[("a", 0)]);
    for (later, expected) in [(&high, "Firing a"), (&low, "")] {
        let mut state = state(RuleKind::Lag, 0);
        assert_eq!(step(&mut state, &high, 0, false), "Firing a");
        silence_until(&mut state, 9000);
        assert_eq!(step(&mut state, &high, 5, true), "");
        assert_eq!(step(&mut state, later, 6, true), "");
        assert_eq!(step(&mut state, later, 9, true), expected);
    }
    let mut state = state(RuleKind::Lag, 0);
    assert_eq!(step(&mut state, &high, 0, false), "Firing a");
    change_rule(&mut state, |rule| rule.channels.clear());
    assert_eq!(step(&mut state, &high, 5, true), "");
}

#[test]
fn a_notification_that_arrives_despite_a_silence_gets_its_notice() {
    let mut state = state(RuleKind::Lag, 0);
    let high = lagging(&[("a", 11)]);
    state.evaluate(&[observe(&high)], 0);
    let batch = state.take_batches(0).pop().unwrap();
    silence_until(&mut state, 9000);
    state.evaluate(&[observe(&high)], 1000);
    state.finish(&batch, None, 1000);
    assert_eq!(step(&mut state, &lagging(&[]), 2, true), "Resolved a");
}

#[test]
fn a_partial_lag_or_age_fires_an_alert_but_does_not_resolve_it() {
    // The second partition has a commit, and this lag and age.
    let snapshot = |first: u8, lag, lag_seconds| {
        let mut snapshot = lagging(&[("g", first.into())]);
        let group = snapshot.groups.get_mut("g").unwrap();
        group.lag_seconds = Some(first.into());
        group.partitions.push(GroupPartition {
            committed_offset: Some(0),
            lag,
            lag_seconds,
            ..GroupPartition::default()
        });
        snapshot
    };
    for (kind, lag) in [
        (RuleKind::Lag, None),
        (RuleKind::LagSeconds, None),
        (RuleKind::LagSeconds, Some(1)),
    ] {
        let mut state = state(kind, 0);
        for (second, snapshot, expected) in [
            (0, snapshot(11, lag, None), "Firing g"),
            (1, snapshot(5, lag, None), ""),
            (2, snapshot(5, Some(1), Some(1.0)), "Resolved g"),
        ] {
            let event = step(&mut state, &snapshot, second, true);
            assert_eq!(event, expected, "{kind:?}, {lag:?}");
            let alert = state.open.values().next().unwrap();
            assert!(alert.summary(Language::English).contains("≥\u{a0}11"));
        }
    }
}

#[test]
fn an_unknown_figure_resolves_nothing() {
    let cases: [(_, _, fn(&mut Snapshot)); 6] = [
        (RuleKind::Lag, "g", |it| {
            *it = Snapshot {
                taken_at: 1,
                ..Snapshot::default()
            }
        }),
        (RuleKind::Lag, "g", |it| {
            let group = it.groups.get_mut("g").unwrap();
            (group.lag, group.partitions) = (None, vec![Default::default()]);
        }),
        (RuleKind::LagSeconds, "g", |it| {
            it.groups.get_mut("g").unwrap().lag_seconds = None
        }),
        (RuleKind::Disk, "1:/a", |it| {
            it.brokers.get_mut(&1).unwrap().disks[0].total_bytes = None
        }),
        (RuleKind::Disk, "1:/a", |it| {
            it.brokers.get_mut(&1).unwrap().disks.clear()
        }),
        (RuleKind::UnderReplicated, "t", |it| {
            it.topics.get_mut("t").unwrap().partitions.truncate(1);
            it.controller_failures = 2;
        }),
    ];
    for (index, (kind, subject, lose)) in cases.into_iter().enumerate() {
        let mut state = state(kind, 0);
        let mut snapshot = unhealthy_cluster();
        change_rule(&mut state, |it| {
            (it.threshold, it.pattern) = (0.0, subject.to_owned())
        });
        assert_eq!(
            step(&mut state, &snapshot, 0, true),
            format!("Firing {subject}")
        );
        lose(&mut snapshot);
        assert_eq!(step(&mut state, &snapshot, 1, true), "", "{index}");
        assert!(state.open.values().all(Alert::is_open), "{index}");
    }
}

#[test]
fn a_rule_is_normal_only_if_it_has_figures() {
    let overview = Overview(vec![observe(&unhealthy_cluster())]);
    for (kind, cluster, pattern, state, unmatched) in [
        (RuleKind::Lag, "c", "g, typo", RuleState::Normal, "typo"),
        (RuleKind::Lag, "", "typo", RuleState::NoMatch, "typo"),
        (RuleKind::Lag, "old", "g", RuleState::NoCluster, ""),
        (RuleKind::LagSeconds, "", "", RuleState::Pending, ""),
        (RuleKind::Delay, "", "", RuleState::Unknown, ""),
    ] {
        let rule = Rule {
            kind,
            cluster: cluster.to_owned(),
            pattern: pattern.to_owned(),
            threshold: 10.0,
            ..Rule::default()
        };
        let status = overview.status(&rule, false);
        assert_eq!(
            (status.state, &*status.unmatched.concat()),
            (state, unmatched)
        );
    }
}

#[test]
fn patterns_that_can_match_no_subject_are_found() {
    for (subject, possible, impossible) in [
        (Subject::Topic, "a.b*, *", "a b"),
        (Subject::Broker, "1, 2*", "broker-1"),
        (Subject::Disk, "1:/a, *:/a, 1*, */a", "/a"),
        (Subject::Disk, "", "1"),
    ] {
        let pattern = Pattern::new(&format!("{possible}，{impossible}"));
        assert_eq!(
            subject.find_impossible(&pattern),
            Some(Pattern::new(impossible))
        );
    }
}

#[test]
fn a_server_can_ask_for_a_pause_or_reject_for_good() {
    let high = lagging(&[("a", 11)]);
    for (is_final, retry_after_ms, retry_second) in [(false, 30_000, Some(30)), (true, 0, None)] {
        let mut state = state(RuleKind::Lag, 0);
        state.evaluate(&[observe(&high)], 0);
        let batch = state.take_batches(0).pop().unwrap();
        let failure = Failure {
            is_final,
            retry_after_ms,
            ..Failure::default()
        };
        state.finish(&batch, Some(failure), 0);
        let retry = (0..99).find(|&it| !step(&mut state, &high, it, true).is_empty());
        assert_eq!(retry, retry_second);
    }
}

/// Slack takes a message each second, WeCom and DingTalk 20 a minute, and Feishu 100.
#[test]
fn a_flapping_subject_stays_within_the_rate_limit_of_each_service() {
    for (kind, limit) in [
        (ChannelKind::Slack, 60),
        (ChannelKind::WeCom, 20),
        (ChannelKind::DingTalk, 20),
        (ChannelKind::Feishu, 100),
    ] {
        let mut state = state(RuleKind::Lag, 0);
        let mut count = 0;
        Arc::make_mut(&mut state.settings)
            .channels
            .get_mut(&2)
            .unwrap()
            .kind = kind;
        for tick in 0..300 {
            state.evaluate(&[observe(&lagging(&[("a", tick % 2 * 11)]))], tick * 200);
            for batch in state.take_batches(tick * 200) {
                state.finish(&batch, None, tick * 200);
                count += 1;
            }
        }
        assert!((limit / 2..=limit).contains(&count), "{kind:?}: {count}");
    }
}

#[test]
fn a_mail_domain_can_have_an_underscore() {
    let text = "A_b <a_b@x_y.example>, b@xxy.example, \"c@d\" <c@x_y.example>";
    let addresses = parse_mailboxes(text).unwrap().into_iter();
    assert_eq!(
        Vec::from_iter(addresses.map(|it| it.email.to_string())),
        ["a_b@x_y.example", "b@xxy.example", "c@x_y.example"]
    );
    assert!(
        ["", "a", "a@b c", "a@b\n"]
            .iter()
            .all(|it| parse_mailboxes(it).is_none())
    );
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
        let rule = Rule {
            kind,
            threshold,
            ..Rule::default()
        };
        let violations = read(&rule, &observe(snapshot), 0.0).violations(threshold);
        format!("{violations:?}")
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

    let mail = Message::new(&channel, &notification).unwrap();
    assert_eq!(mail.to.len(), 2);
    assert!(!String::from_utf8(mail.text).unwrap().contains("\nBcc"));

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
