//! Tests of the verdicts, the advice and the deadlines.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use serde_json::json;

use super::advice::Side;
use super::analysis::Limit;
use super::channel::{Channel, Frame};
use super::error::LinkError;
use super::handshake::{self, Code};
use super::options::{parse_address, parse_rate};
use super::report::Report;
use super::session::{self, Measurement, RoundTrip, Transfer};
use super::settings::Settings;
use super::transfer::{self, Received, Sent};

const SECOND_US: u64 = 1_000_000;
const PATIENCE: Duration = Duration::from_secs(60);

fn settings() -> Settings {
    Settings {
        kernel: "6.1.0-28-amd64".to_owned(),
        tcp_wmem: [4096, 16384, 4 << 20],
        tcp_rmem: [4096, 131072, 6 << 20],
        tcp_rto_min_us: None,
    }
}

/// Returns the report on a clean link of 10 MB/s and 100 ms between untuned hosts, after `change`.
fn report(stated_rate: Option<u64>, change: impl FnOnce(&mut Measurement)) -> Report {
    let transfer = Transfer {
        sent: Sent {
            congestion_control: "cubic".to_owned(),
            elapsed_us: SECOND_US,
            bytes: 10_000_000,
            segments: 7000,
            retransmissions: 0,
            round_trip_us: 101_000,
            send_buffer_limited_us: 0,
            receive_window_limited_us: 0,
            cpu_ratio: 0.05,
        },
        received: Received { cpu_ratio: 0.05 },
    };
    let mut measurement = Measurement {
        duration: Duration::from_secs(10),
        local: settings(),
        remote: settings(),
        round_trip: RoundTrip {
            min_us: 100_000,
            median_us: 100_500,
            max_us: 102_000,
            samples: 20,
        },
        outbound: transfer.clone(),
        inbound: transfer,
    };
    change(&mut measurement);
    Report::new("peer:1", measurement, stated_rate)
}

fn advice(report: &Report) -> Vec<String> {
    let lines = report.recommendations.iter().map(|it| {
        let name = it.setting.trim_start_matches("net.ipv4.tcp_");
        format!("{:?} {name}={}", it.host, it.recommended)
    });
    lines.collect()
}

#[test]
fn the_limit_follows_from_the_kernels_counters() {
    type Change = fn(&mut Sent);
    let cases: [(Limit, Change); 11] = [
        (Limit::Link, |_| {}),
        // With pacing, the kernel counts no wait for a full send buffer.
        (Limit::SendBuffer, |it| it.bytes = 39_000_000),
        (Limit::SendBuffer, |it| {
            it.bytes = 20_000_000;
            it.send_buffer_limited_us = SECOND_US / 2;
        }),
        (Limit::ReceiveBuffer, |it| {
            it.bytes = 30_000_000;
            it.receive_window_limited_us = SECOND_US / 2;
        }),
        // The buffers are full, but half of their data waits in the link's queue.
        (Limit::Link, |it| {
            it.bytes = 20_000_000;
            it.round_trip_us = 200_000;
            it.send_buffer_limited_us = SECOND_US / 3;
            it.receive_window_limited_us = SECOND_US / 2;
        }),
        (Limit::Loss, |it| it.retransmissions = 35),
        (Limit::Link, |it| {
            it.segments = 200;
            it.retransmissions = 2;
        }),
        (Limit::Link, |it| {
            it.retransmissions = 35;
            it.round_trip_us = 150_000;
        }),
        (Limit::Link, |it| {
            it.retransmissions = 35;
            it.congestion_control = "bbr".to_owned();
        }),
        (Limit::Host, |it| it.cpu_ratio = 0.99),
        (Limit::Host, |it| it.receive_window_limited_us = SECOND_US),
    ];
    for (index, (limit, change)) in cases.into_iter().enumerate() {
        let report = report(None, |it| change(&mut it.outbound.sent));
        assert_eq!(report.outbound.limited_by, limit, "case {index}");
        assert_eq!(report.inbound.limited_by, Limit::Link, "case {index}");
    }
}

#[test]
fn a_limiting_buffer_is_raised_on_both_ends_of_its_direction() {
    assert_eq!(advice(&report(None, |_| {})), [""; 0]);
    let report = report(None, |it| {
        it.inbound.sent.bytes = 30_000_000;
        it.inbound.sent.send_buffer_limited_us = SECOND_US;
    });
    // Twice 100 ms of four times 30 MB/s are 22.9 MiB.
    assert_eq!(
        advice(&report),
        [
            "Local rmem=4096 131072 24117248",
            "Remote wmem=4096 16384 24117248"
        ]
    );
    assert!(report.notes[0].contains("A buffer hid the link's rate"));
}

#[test]
fn a_stated_rate_sizes_the_buffers_that_are_too_small() {
    let stated = report(Some(25_000_000), |it| it.remote.tcp_wmem[2] = 16 << 20);
    assert_eq!(advice(&stated), ["Local wmem=4096 16384 5242880"]);
    assert!(stated.notes[0].contains("below the stated rate"));

    let huge = report(Some(1_000_000_000_000), |_| {});
    assert_eq!(advice(&huge)[0], "Local wmem=4096 16384 1073741824");
    assert_eq!(huge.recommendations.len(), 4);
}

#[test]
fn a_buffer_with_much_overhead_is_sized_by_what_it_held() {
    let overhead = |it: &mut Measurement| {
        it.inbound.sent.bytes = 16_000_000;
        it.inbound.sent.receive_window_limited_us = SECOND_US;
    };
    let short = report(Some(20_000_000), overhead);
    assert_eq!(advice(&short), ["Local rmem=4096 131072 8388608"]);

    let enough = report(Some(10_000_000), overhead);
    assert_eq!(advice(&enough), [""; 0]);
    assert_eq!(enough.notes, [""; 0]);
}

#[test]
fn loss_calls_for_bbr_on_the_sender_and_for_larger_buffers() {
    let lossy = |it: &mut Measurement| it.outbound.sent.retransmissions = 35;
    assert_eq!(
        advice(&report(None, lossy)),
        ["Local congestion_control=bbr"]
    );
    let with_bbr = report(Some(15_000_000), |it| {
        lossy(it);
        it.outbound.sent.congestion_control = "bbr".to_owned();
    });
    assert_eq!(advice(&with_bbr), ["Local wmem=4096 16384 6291456"]);
}

#[test]
fn the_timeout_sysctl_is_recommended_for_loss_on_linux_6_11_to_6_14() {
    for (local, remote, retransmissions, expected) in [
        ("6.11.0", "6.14.11-generic", 35, Some("10000")),
        ("6.12-rc1", "6.15.0", 35, Some("50000")),
        ("6.14.0", "5.10.0", 35, Some("50000")),
        ("6.12.0", "6.12.0", 0, None),
        ("6.10.14", "6.12.0", 35, None),
        ("6.15.0", "6.12.0", 35, None),
        ("7.12.0", "6.12.0", 35, None),
    ] {
        let report = report(None, |it| {
            it.local.kernel = local.to_owned();
            it.local.tcp_rto_min_us = Some(200_000);
            it.remote.kernel = remote.to_owned();
            it.inbound.sent.retransmissions = retransmissions;
        });
        let mut all = report.recommendations.iter();
        let found = all.find(|it| it.host == Side::Local && it.setting.ends_with("rto_min_us"));
        assert_eq!(found.map(|it| &*it.recommended), expected, "{local}");
    }
}

#[test]
fn a_run_that_is_short_for_its_round_trip_says_so() {
    assert_eq!(report(None, |_| {}).notes, [""; 0]);
    let report = report(None, |it| it.round_trip.min_us = 200_000);
    assert!(report.notes[0].ends_with("--seconds 12."));
}

#[test]
fn a_peers_numbers_and_text_cannot_break_the_report() {
    let report = report(None, |it| {
        it.remote.kernel = "\x1b[2J".to_owned();
        it.remote.tcp_wmem = [u32::MAX, 0, 0];
        it.inbound.sent.congestion_control = "\x1b[2J\n".to_owned();
        it.inbound.sent.elapsed_us = 0;
        it.inbound.sent.bytes = u64::MAX;
        it.inbound.sent.segments = 0;
        it.inbound.sent.retransmissions = u32::MAX;
    });
    let mut text = Vec::new();
    report.write(&mut text).unwrap();
    let text = String::from_utf8(text).unwrap();
    assert!(text.contains("[2J\\n"), "{text}");
    assert!(!text.contains('\x1b'), "{text}");
    assert!(
        text.contains("tcp_wmem='4294967295 0 1073741824'"),
        "{text}"
    );
}

#[test]
fn rates_need_a_unit_and_addresses_a_host() {
    assert_eq!(parse_rate("200MB/s"), Ok(200_000_000));
    assert_eq!(parse_rate("2.5 Gbit"), Ok(312_500_000));
    for text in ["200", "200Mb", "0MB", "-1GB", "NaNMB", "infGB", "MB"] {
        assert!(parse_rate(text).is_err(), "{text}");
    }
    assert!(parse_address("[::1]:9400").is_ok());
    for text in ["host", ":9400", "9400", "host:", "host:65536"] {
        assert!(parse_address(text).is_err(), "{text}");
    }
}

/// Returns the two ends of a connection.
fn connection() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let caller = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    (caller, listener.accept().unwrap().0)
}

fn channels() -> [Channel; 2] {
    <[TcpStream; 2]>::from(connection()).map(|it| Channel::new(it, PATIENCE).unwrap())
}

#[test]
fn a_peer_that_never_stops_sending_is_overdue() {
    let (near, mut far) = connection();
    let sender = thread::spawn(move || {
        let frames = vec![Frame::Data as u8; 1 << 16];
        (0..1 << 24).any(|_| far.write_all(&frames).is_err())
    });
    let mut channel = Channel::new(near, PATIENCE).unwrap();
    channel.extend(Duration::from_millis(100));
    let error = transfer::receive(&mut channel).unwrap_err();
    assert!(matches!(error, LinkError::Overdue(_)), "{error}");
    drop(channel);
    assert!(sender.join().unwrap());
}

#[test]
fn the_listener_rejects_a_plan_beyond_its_limit() {
    for seconds in [61.0, -1.0, 1e300] {
        let [mut caller, mut listener] = channels();
        caller.write_message(&json!({"seconds": seconds})).unwrap();
        let error = session::serve(&mut listener, &settings()).unwrap_err();
        assert!(matches!(error, LinkError::Protocol), "{error}");
    }
}

#[test]
fn a_listener_cannot_pass_by_echoing_the_caller() {
    let [mut caller, mut echo] = channels();
    let echo = thread::spawn(move || {
        for _ in 0..2 {
            let message: [u8; 32] = echo.read_array().unwrap();
            echo.write(&message).unwrap();
        }
    });
    let error = handshake::call(&mut caller, &Code::generate().unwrap()).unwrap_err();
    assert!(matches!(error, LinkError::WrongCode), "{error}");
    echo.join().unwrap();
}
