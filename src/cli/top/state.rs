//! What the screen shows, and how keys and responses change it. Performs no I/O.

use std::collections::VecDeque;
use std::time::Duration;

use ratatui::crossterm::event::KeyCode;
use ringlog_node_cli::terminal::escapes::escape_control;
use ringlog_protocol::metrics::Activity;

use super::sections::{Section, Totals};

/// Intervals that the charts keep: more than a chart has columns.
const HISTORY_MAX: usize = 512;

/// How long the title reports a restart.
const RESTART_NOTICE_TIME: Duration = Duration::from_secs(60);

/// Rows that Page Up and Page Down scroll.
const PAGE_ROWS: usize = 15;

/// The name of each view and its table, in the order of the digit keys. The overview has several.
pub(super) const VIEWS: [(&str, Option<Section>); 7] = [
    ("all", None),
    ("cores", Some(Section::Cores)),
    ("parts", Some(Section::Partitions)),
    ("conns", Some(Section::Connections)),
    ("stages", Some(Section::Stages)),
    ("disk", Some(Section::Disk)),
    ("new", Some(Section::Creators)),
];

/// Times are measured from the start of the program.
#[derive(Default)]
pub(super) struct State {
    pub(super) url: String,
    /// An index into [`VIEWS`].
    pub(super) view: usize,
    /// How often each view's order was changed.
    orders: [usize; VIEWS.len()],
    /// The first row shown. Drawing limits it to the rows that exist.
    pub(super) scroll: usize,
    pub(super) is_paused: bool,
    /// The latest response, or the latest before the pause.
    pub(super) activity: Option<Activity>,
    /// Oldest first; `None` for a failed request.
    pub(super) history: VecDeque<Option<Totals>>,
    /// Since when requests fail, and the latest error without control characters.
    pub(super) failure: Option<(Duration, String)>,
    pub(super) has_restarted: bool,
    /// When the latest response arrived, and the uptime in it.
    last_seen: Option<(Duration, Duration)>,
    pub(super) now: Duration,
}

impl State {
    pub(super) fn new(url: String) -> State {
        State {
            url,
            ..State::default()
        }
    }

    pub(super) fn order(&self) -> usize {
        self.orders[self.view]
    }

    pub(super) fn on_response(&mut self, now: Duration, response: Result<Activity, String>) {
        self.now = now;
        match &response {
            Ok(activity) => {
                let uptime = Duration::from_millis(activity.uptime_ms);
                let is_new = self.last_seen.is_some_and(|(at, earlier_uptime)| {
                    uptime < earlier_uptime || uptime < now.saturating_sub(at)
                });
                self.has_restarted = (self.has_restarted || is_new) && uptime < RESTART_NOTICE_TIME;
                self.last_seen = Some((now, uptime));
                self.failure = None;
            }
            Err(error) => {
                let since = self.failure.as_ref().map_or(now, |(since, _)| *since);
                self.failure = Some((since, escape_control(error)));
            }
        }
        if self.is_paused {
            return;
        }
        if self.history.len() == HISTORY_MAX {
            self.history.pop_front();
        }
        let activity = response.ok();
        self.history.push_back(activity.as_ref().map(Totals::new));
        self.activity = activity.or(self.activity.take());
    }

    pub(super) fn on_key(&mut self, key: KeyCode) {
        match key {
            KeyCode::Char(digit @ '1'..='9') => self.show(digit as usize - '1' as usize),
            KeyCode::Tab | KeyCode::Right => self.show((self.view + 1) % VIEWS.len()),
            KeyCode::BackTab | KeyCode::Left => {
                self.show((self.view + VIEWS.len() - 1) % VIEWS.len());
            }
            KeyCode::Char('s') => {
                self.orders[self.view] += 1;
                self.scroll = 0;
            }
            KeyCode::Char('p' | ' ') => self.is_paused = !self.is_paused,
            KeyCode::Down | KeyCode::Char('j') => self.scroll = self.scroll.saturating_add(1),
            KeyCode::Up | KeyCode::Char('k') => self.scroll = self.scroll.saturating_sub(1),
            KeyCode::PageDown => self.scroll = self.scroll.saturating_add(PAGE_ROWS),
            KeyCode::PageUp => self.scroll = self.scroll.saturating_sub(PAGE_ROWS),
            KeyCode::Home => self.scroll = 0,
            KeyCode::End => self.scroll = usize::MAX,
            _ => {}
        }
    }

    fn show(&mut self, view: usize) {
        if view < VIEWS.len() {
            (self.view, self.scroll) = (view, 0);
        }
    }
}
