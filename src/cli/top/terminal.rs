//! Runs the screen in a terminal, and restores the terminal however the program ends.
//!
//! Responses, keys and signals each have a thread, so a broker that hangs delays no key. Keys need
//! their own because crossterm's read never returns after the terminal has hung up.

use std::io::stdout;
use std::mem::ManuallyDrop;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result};
use nix::libc::c_int;
use ratatui::backend::CrosstermBackend;
use ratatui::crossterm::event::{self, KeyCode, KeyEvent, KeyModifiers};
use ratatui::crossterm::terminal::{
    EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode,
};
use ratatui::crossterm::{cursor, execute};
use ratatui::{DefaultTerminal, Terminal};
use ringlog_protocol::metrics::{ACTIVITY_INTERVAL, Activity};
use signal_hook::consts::{
    SIGALRM, SIGCONT, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGUSR1, SIGUSR2,
};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;

use super::cluster::Cluster;
use super::screen;

/// Events that wait for the screen. A thread that finds the queue full waits.
const EVENTS_MAX: usize = 16;

const SIGNALS: [c_int; 9] = [
    SIGALRM, SIGCONT, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGUSR1, SIGUSR2,
];

enum Event {
    /// With the index of its broker.
    Response(usize, Result<Activity, String>),
    Input(std::io::Result<event::Event>),
    Signal(c_int),
}

/// Shows the results of each broker's source until the user quits.
pub(super) fn run(
    cluster: Cluster,
    sources: Vec<impl FnMut() -> Result<Activity> + Send + 'static>,
) -> Result<()> {
    let mut signals = Signals::new(SIGNALS).context("cannot handle signals")?;
    // Its destructor would print an error, and so panic, if the terminal has hung up.
    let mut terminal = ManuallyDrop::new(Terminal::new(CrosstermBackend::new(stdout()))?);
    restore_on_panic();
    let outcome = enter(&mut terminal).and_then(|()| {
        let (events, received) = sync_channel(EVENTS_MAX);
        forward(&events, move || signals.forever().next().map(Event::Signal))?;
        forward(&events, || Some(Event::Input(event::read())))?;
        for (index, mut measure) in sources.into_iter().enumerate() {
            let mut due = Instant::now();
            forward(&events, move || {
                // A successful request takes the whole interval, so this only paces retries.
                thread::sleep(due.saturating_duration_since(Instant::now()));
                due = Instant::now() + ACTIVITY_INTERVAL;
                Some(Event::Response(
                    index,
                    measure().map_err(|it| format!("{it:#}")),
                ))
            })?;
        }
        show(&mut terminal, cluster, &received)
    });
    restore();
    outcome.context("cannot use the terminal; try --once")
}

/// Starts a thread that sends the events of one source. It ends with the process.
fn forward(
    events: &SyncSender<Event>,
    mut next: impl FnMut() -> Option<Event> + Send + 'static,
) -> std::io::Result<()> {
    let events = events.clone();
    let forwarding = move || while next().is_some_and(|event| events.send(event).is_ok()) {};
    thread::Builder::new().spawn(forwarding).map(drop)
}

fn show(
    terminal: &mut DefaultTerminal,
    mut cluster: Cluster,
    events: &Receiver<Event>,
) -> std::io::Result<()> {
    let started = Instant::now();
    loop {
        terminal.draw(|frame| screen::draw_cluster(frame, &mut cluster))?;
        match events.recv().map_err(std::io::Error::other)? {
            Event::Response(index, response) => {
                cluster.nodes[index].on_response(started.elapsed(), response);
            }
            Event::Signal(signal) => on_signal(terminal, signal)?,
            // After a resize, the next iteration draws at the new size.
            Event::Input(input) => match input?.as_key_press_event() {
                Some(key) if is_control(key, 'z') => on_signal(terminal, SIGTSTP)?,
                Some(key) if is_control(key, 'l') => enter(terminal)?,
                Some(key) if is_control(key, 'c') => return Ok(()),
                Some(key) if matches!(key.code, KeyCode::Char('q') | KeyCode::Esc) => return Ok(()),
                Some(key) => cluster.on_key(key.code),
                None => {}
            },
        }
    }
}

fn is_control(key: KeyEvent, letter: char) -> bool {
    key.modifiers.contains(KeyModifiers::CONTROL) && key.code == KeyCode::Char(letter)
}

/// Restores the terminal and takes the signal's default action, which ends or suspends the process.
fn on_signal(terminal: &mut DefaultTerminal, signal: c_int) -> std::io::Result<()> {
    restore();
    emulate_default_handler(signal)?;
    enter(terminal)
}

fn enter(terminal: &mut DefaultTerminal) -> std::io::Result<()> {
    enable_raw_mode()?;
    execute!(stdout(), EnterAlternateScreen)?;
    // Forces a complete redraw. `Terminal::clear` would compete with the key thread for input.
    let area = terminal.size()?.into();
    terminal.resize(area)
}

/// Ignores errors, because they mean that the terminal is gone.
fn restore() {
    let _ = disable_raw_mode();
    let _ = execute!(stdout(), LeaveAlternateScreen, cursor::Show);
}

/// Makes a panic on any thread restore the terminal, print its message and end the process.
pub(super) fn restore_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        restore();
        print(panic);
        std::process::exit(101);
    }));
}
