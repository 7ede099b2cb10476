//! The screens, drawn on ratatui's test backend.

use std::time::Duration;

use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::crossterm::event::KeyCode;
use ringlog_protocol::metrics::{
    Activity, ConnectionActivity, CreatorActivity, PartitionActivity, ShardActivity, StageActivity,
};

use super::state::{State, VIEWS};
use super::table::{age_text, number_text, time_text};
use super::{plain, screen, terminal};

const URL: &str = "http://127.0.0.1:9640";

/// A broker whose interval took two seconds, so every rate is half its count.
fn activity(shard_count: u64) -> Activity {
    let shard = |index| {
        let mut shard = ShardActivity {
            interval_us: 2_000_000,
            cpu_us: 1_000_000 * (index + 1) / shard_count,
            requests: 3000,
            received_bytes: 20_000_000,
            stalls: 3,
            stall_max_us: 42_000,
            ..ShardActivity::default()
        };
        shard.disk.operation_time_us = 5_000_000;
        shard
    };
    let stage = |(api, stage, p99_us): (&str, &str, u64)| {
        let mut stage = StageActivity {
            api: api.to_owned(),
            stage: stage.to_owned(),
            time: Default::default(),
        };
        stage.time.p99_us = p99_us;
        stage
    };
    let partition = |index: u16| PartitionActivity {
        topic: "orders".to_owned(),
        partition: index.into(),
        shard: 0,
        bytes_in: 2000 * (100 - u64::from(index)),
        bytes_out: 0,
        records_in: 2 * u64::from(index),
    };
    let connection = |index: u64| ConnectionActivity {
        client_id: format!("client-{index}"),
        client_address: "192.168.100.200:54321".to_owned(),
        shard: 0,
        bytes_in: 2000 * (100 - index),
        bytes_out: 2 * index,
        requests: 2,
    };
    let stages = [
        ("Produce", "append", 20),
        ("Produce", "flush", 7500),
        ("Fetch", "wait_records", 500_000),
    ];
    Activity {
        version: "1.2.3".to_owned(),
        node_id: 7,
        uptime_ms: 200_000,
        shards: (0..shard_count).map(shard).collect(),
        stages: stages.map(stage).into(),
        partitions: (0..100).map(partition).collect(),
        connections: (0..100).map(connection).collect(),
        creators: vec![CreatorActivity {
            kind: "groups".to_owned(),
            by: "user".to_owned(),
            name: "User:etl".to_owned(),
            count: 1500,
            total: 2000,
        }],
    }
}

fn showing(activity: Activity) -> State {
    let mut state = State::new(URL.to_owned());
    state.on_response(Duration::ZERO, Ok(activity));
    state
}

/// Returns the lines of the screen, with single spaces between words.
fn draw(state: &mut State, width: u16, height: u16) -> Vec<String> {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    let area = ratatui::layout::Rect::new(0, 0, width, height);
    terminal
        .draw(|frame| screen::draw(frame, state, area))
        .unwrap();
    let buffer = terminal.backend().buffer();
    let line = |y| {
        let text = String::from_iter((0..width).map(|x| buffer[(x, y)].symbol()));
        Vec::from_iter(text.split(' ').filter(|word| !word.is_empty())).join(" ")
    };
    (0..height).map(line).collect()
}

/// Presses the keys and returns the screen at 80x24.
fn press(state: &mut State, keys: &str) -> Vec<String> {
    for key in keys.chars() {
        state.on_key(KeyCode::Char(key));
    }
    draw(state, 80, 24)
}

#[test]
fn the_overview_shows_every_subject_at_80x24() {
    let lines = draw(&mut showing(activity(2)), 80, 24);
    let expected = [
        (
            0,
            "LIVE http://127.0.0.1:9640 node 7 version 1.2.3 up 3m20s",
        ),
        (
            1,
            "CPU 38% in 20.0M B/s out 0 B/s 0 records/s 3.00k requests/s",
        ),
        (2, "CORE CPU REQ/s STALLS DELAY DISK Q WAKE/s MSG/s CONNS"),
        (4, "1 50% ■■■■■■■■······· 1.50k 3 42.0ms 2.5 0 0 0"),
        (5, "STAGE ▼P99 P50 MAX COUNT"),
        (6, "Produce flush 7.50ms 0us 0us 0"),
        (8, "TOPIC PART ▼TOTAL B/s IN B/s OUT B/s REC/s CORE"),
        (9, "orders 0 100k 100k 0 0 0"),
        (17, "client-0 100k 100k 0 1 0 192.168.100.200:54321"),
    ];
    for (index, line) in expected {
        assert_eq!(lines[index], line, "{lines:#?}");
    }
    assert!(lines[23].ends_with("6 disk 7 new s sort p pause q quit"));
}

#[test]
fn the_overview_shows_the_busiest_cores_if_not_all_fit() {
    let lines = draw(&mut showing(activity(64)), 80, 24);
    assert!(lines[3].starts_with("63 50%"), "{lines:#?}");
    assert!(lines.iter().any(|line| line.starts_with("client-0")));
}

#[test]
fn a_large_terminal_adds_charts_and_the_disk_table() {
    let text = draw(&mut showing(activity(2)), 200, 50).join("\n");
    for part in ["In ≤20.0M B/s", "█", "FLUSH P99", "PARTS", "client-15 "] {
        assert!(text.contains(part), "no {part} in\n{text}");
    }
}

#[test]
fn keys_select_sort_and_scroll() {
    let mut state = showing(activity(2));
    assert!(press(&mut state, "3")[3].starts_with("orders 0 "));
    let lines = press(&mut state, "sss");
    assert!(lines[2].contains("▼REC/s") && lines[3].starts_with("orders 99 "));
    assert!(press(&mut state, "jjk")[3].starts_with("orders 98 "));
    state.on_key(KeyCode::End);
    assert!(press(&mut state, "")[22].starts_with("orders 0 "));
    assert!(press(&mut state, "k")[22].starts_with("orders 1 "));
    assert!(press(&mut state, "4ss")[3].starts_with("client-99 "));
    assert!(press(&mut state, "5s")[3].starts_with("Fetch wait_records 500ms"));
    assert!(press(&mut state, "69")[3].starts_with("0 2.5 0 0 - 0 -"));
    assert_eq!(press(&mut state, "7")[3], "groups user User:etl 1.50k 75%");
    state.on_key(KeyCode::Tab);
    assert!(press(&mut state, "")[2].starts_with("CORE CPU"));
}

#[test]
fn a_pause_keeps_the_figures_and_still_reports_a_failure() {
    let mut state = showing(activity(2));
    let paused = press(&mut state, "p");
    assert!(paused[0].starts_with("PAUSED http"));
    state.on_response(Duration::from_secs(1), Ok(activity(4)));
    assert_eq!(press(&mut state, ""), paused);
    state.on_response(Duration::from_secs(2), Err("no route".to_owned()));
    assert!(press(&mut state, "")[0].starts_with("UNAVAILABLE PAUSED"));
    press(&mut state, "p");
    state.on_response(Duration::from_secs(3), Ok(activity(4)));
    let lines = press(&mut state, "");
    assert!(lines[0].starts_with("LIVE") && lines[1].contains("in 40.0M B/s"));
}

#[test]
fn an_outage_and_a_restart_are_shown_until_they_are_over() {
    let mut state = State::new(URL.to_owned());
    assert!(press(&mut state, "")[0].starts_with("CONNECTING"));
    let mut at = |second, uptime_s: Option<u64>| {
        let response = uptime_s.map(|uptime_s| Activity {
            uptime_ms: uptime_s * 1000,
            ..activity(2)
        });
        let response = response.ok_or("connection refused".to_owned());
        state.on_response(Duration::from_secs(second), response);
        press(&mut state, "")
    };
    assert!(at(0, None)[0].starts_with("UNAVAILABLE"));
    assert!(at(1, Some(2))[0].starts_with("LIVE"));
    at(2, None);
    assert_eq!(at(7, None)[2], "Retrying for 5s: connection refused");
    assert!(at(8, Some(9))[0].starts_with("LIVE"));
    // The uptime is higher than before, but the broker started after the last response.
    assert!(at(30, Some(12))[0].starts_with("RESTARTED"));
    assert!(at(31, Some(13))[0].starts_with("RESTARTED"));
    assert!(at(80, Some(62))[0].starts_with("LIVE"));
}

/// Has control characters in every text, and numbers that no broker sends.
fn malformed_activity() -> Activity {
    let text = "\x1b]0;x\x07\u{9b}2J\r\n\u{202e}日本語e\u{301}".repeat(40);
    let mut activity = activity(2);
    activity.version.clone_from(&text);
    activity.stages[0].stage.clone_from(&text);
    activity.partitions[0].topic.clone_from(&text);
    activity.connections[0].client_id.clone_from(&text);
    activity.creators[0].name.clone_from(&text);
    activity.connections[1].client_address = text;
    activity.partitions[0].shard = usize::MAX;
    activity.partitions[0].bytes_out = u64::MAX;
    activity.shards[0].interval_us = 0;
    activity.shards[0].received_bytes = u64::MAX;
    activity
}

#[test]
fn no_view_at_any_size_emits_control_characters_or_panics() {
    let is_unsafe = |c: char| c.is_control() || c == '\u{202e}';
    for activity in [malformed_activity(), Activity::default()] {
        let mut state = showing(activity);
        state.on_response(Duration::ZERO, Err("\x1b[2J".to_owned()));
        for (width, height) in [(0, 0), (1, 1), (13, 7), (3, 40), (80, 24), (150, 36)] {
            for _ in VIEWS {
                let text = draw(&mut state, width, height).concat();
                assert!(!text.contains(is_unsafe), "{text:?}");
                state.on_key(KeyCode::Char('s'));
                state.on_key(KeyCode::Tab);
            }
        }
    }
    let lines = press(&mut showing(malformed_activity()), "4");
    assert!(lines[3].starts_with(r"\u{1b}]0;x\u{7}"), "{lines:#?}");
    assert!(lines[3].contains("… 200G"), "{lines:#?}");
    let mut out = Vec::new();
    plain::write(&mut out, URL, &malformed_activity()).unwrap();
    let out = String::from_utf8(out).unwrap();
    assert!(!out.replace('\n', "").contains(is_unsafe));
    assert!(out.contains(r"\u{1b}]0;x\u{7}\u{9b}2J\r\n\u{202e}日本語"));
}

#[test]
fn numbers_round_into_the_next_unit() {
    let numbers = [0.0, 999.4, 999.6, 9996.0, 99_960.0, 999_600.0].map(number_text);
    assert_eq!(numbers, ["0", "999", "1.00k", "10.0k", "100k", "1.00M"]);
    let times = [999, 12_340, 68_000_000].map(time_text);
    assert_eq!(times, ["999us", "12.3ms", "68.0s"]);
    let ages = [59, 60, 3900, 90_000].map(age_text);
    assert_eq!(ages, ["59s", "1m00s", "1h05m", "1d01h"]);
}

/// Runs itself in a child process, because the panic hook is global and ends the process.
#[test]
fn a_panic_restores_the_screen_and_the_cursor() {
    const IS_CHILD: &str = "RINGLOG_TEST_TOP_PANICS";
    if std::env::var_os(IS_CHILD).is_some() {
        terminal::restore_on_panic();
        panic!("the test's panic");
    }
    let name = std::thread::current().name().unwrap().to_owned();
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", "--nocapture", &name]);
    let output = child.env(IS_CHILD, "1").output().unwrap();
    assert!(output.stdout.ends_with(b"\x1b[?1049l\x1b[?25h"));
    assert!(String::from_utf8_lossy(&output.stderr).contains("the test's panic"));
    assert_eq!(output.status.code(), Some(101));
}
