//! systemd's protocols for services: notifications (sd_notify(3)) and log priorities
//! (sd-daemon(3)). Outside a service, neither has an effect.

use std::ffi::OsStr;
use std::io::{Result, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::LazyLock;
use std::time::Duration;

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

pub(crate) const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

const SEND_TIME_MAX: Duration = Duration::from_secs(30);

/// Child processes inherit the variable even if their standard error is redirected.
static STDERR_IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
    std::env::var("JOURNAL_STREAM").is_ok_and(|stream| {
        let stderr = nix::sys::stat::fstat(std::io::stderr());
        stderr.is_ok_and(|it| stream == format!("{}:{}", it.st_dev, it.st_ino))
    })
});

/// Sends lines such as `READY=1` to the service manager, and logs a failure.
pub fn notify(state: &str) {
    if let Some(name) = std::env::var_os(NOTIFY_SOCKET)
        && let Err(error) = send(&name, state)
    {
        logging::warn!("cannot notify systemd at {NOTIFY_SOCKET}={name:?}: {error}");
    }
}

fn send(name: &OsStr, state: &str) -> Result<()> {
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_TIME_MAX))?;
    socket.send_to_addr(state.as_bytes(), &address).map(drop)
}

/// Wraps a source of writers to standard error, so that the journal learns each line's level.
pub struct WithPriority<W>(pub fn() -> W);

/// Takes whole lines.
pub struct PriorityWriter<W> {
    stderr: W,
    level: Level,
}

impl<W: Write + 'static> WithPriority<W> {
    /// Writes an error message. Unlike `eprintln!`, it does not panic if that fails.
    pub fn error(&self, message: &str) {
        let _ = self
            .at(Level::ERROR)
            .write_all(format!("{message}\n").as_bytes());
    }

    /// Also reports panics as errors. The default hook's lines have no priority.
    pub fn report_panics(self) {
        if *STDERR_IS_JOURNAL {
            let default = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |panic| {
                self.error(&panic.to_string());
                default(panic);
            }));
        }
    }

    fn at(&self, level: Level) -> PriorityWriter<W> {
        let stderr = self.0();
        PriorityWriter { stderr, level }
    }
}

impl<W: Write + 'static> MakeWriter<'_> for WithPriority<W> {
    type Writer = PriorityWriter<W>;

    fn make_writer(&self) -> Self::Writer {
        self.at(Level::INFO)
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self::Writer {
        self.at(*event.level())
    }
}

impl<W: Write> Write for PriorityWriter<W> {
    fn write(&mut self, text: &[u8]) -> Result<usize> {
        if !*STDERR_IS_JOURNAL {
            return self.stderr.write_all(text).map(|()| text.len());
        }
        let prefix: &[u8] = match self.level {
            Level::ERROR => b"<3>",
            Level::WARN => b"<4>",
            Level::INFO => b"<6>",
            _ => b"<7>",
        };
        let lines = text.split_inclusive(|&byte| byte == b'\n');
        let parts = Vec::from_iter(lines.flat_map(|line| [prefix, line]));
        self.stderr.write_all(&parts.concat()).map(|()| text.len())
    }

    fn flush(&mut self) -> Result<()> {
        self.stderr.flush()
    }
}
