//! Reports the broker's startup and shutdown to systemd.
//!
//! A node that waits for its quorum counts as started. Otherwise a script that starts the nodes one
//! after another would never reach the second.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result};
use ringlog_broker::server::BrokerInfo;
use ringlog_broker::shard::{StartupProgress, StartupState};
use ringlog_io::StopSignal;

use crate::systemd::{NOTIFY_SOCKET, notify};
use crate::terminal::escapes::escape_control;

const REPORT_INTERVAL: Duration = Duration::from_millis(250);

/// systemd ignores a notification of more than 4096 bytes.
const REASON_SIZE_MAX: usize = 1024;

/// The reporting thread, if the broker is a service. It ends when this is dropped.
pub(super) struct ServiceReports(Option<(Sender<String>, JoinHandle<()>)>);

impl ServiceReports {
    pub(super) fn start(progress: &StartupProgress, stop: &StopSignal) -> Result<ServiceReports> {
        if std::env::var_os(NOTIFY_SOCKET).is_none() {
            return Ok(ServiceReports(None));
        }
        let (progress, stop, (sender, ready)) = (progress.clone(), stop.clone(), channel());
        let thread = Builder::new().name("systemd".to_owned());
        let thread = thread.spawn(move || report(&progress, &stop, &ready));
        let thread = thread.context("cannot start the thread that reports to systemd")?;
        Ok(ServiceReports(Some((sender, thread))))
    }

    pub(super) fn ready(&self, info: &BrokerInfo) {
        if let Some((sender, _)) = &self.0 {
            // The thread has ended if the broker is already stopping.
            let _ = sender.send(format!("READY=1\nSTATUS=Serving on {}", info.address));
        }
    }
}

impl Drop for ServiceReports {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.0.take() {
            drop(sender);
            let _ = thread.join();
        }
    }
}

fn report(progress: &StartupProgress, stop: &StopSignal, ready: &Receiver<String>) {
    let (mut sent, mut serving, mut has_started) = (String::new(), None, false);
    while !stop.is_set() {
        let state = serving.clone().unwrap_or_else(|| describe(&progress.get()));
        if state != sent {
            notify(&state);
            has_started |= state.starts_with("READY=1");
            sent = state;
        }
        match ready.recv_timeout(REPORT_INTERVAL) {
            Ok(state) => serving = Some(state),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    // After a failed startup, the status keeps the step that failed.
    if has_started {
        notify("STOPPING=1\nSTATUS=Shutting down");
    }
}

fn describe(state: &StartupState) -> String {
    if let Some(reason) = &state.waiting_reason {
        let reason = escape_control(reason);
        let reason = &reason[..reason.floor_char_boundary(REASON_SIZE_MAX)];
        format!("READY=1\nSTATUS=Waiting for the metadata quorum: {reason}")
    } else if state.log_count > 0 {
        let (opened, all) = (state.opened_count, state.log_count);
        format!("STATUS=Recovering logs: {opened} of {all} open")
    } else {
        "STATUS=Loading the journals and the metadata".to_owned()
    }
}
