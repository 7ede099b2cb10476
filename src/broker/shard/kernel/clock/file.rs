//! Keeps the clock's state in `.ringlog-clock`, so that a pause survives a restart, and startup
//! can tell how long the node was stopped. `docs/disk-format.md` gives the format.

use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

use ringlog_storage::log::LogError;

use super::rules::{SavedClock, SavedPause};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::error::ShardError;

const FILE: &str = ".ringlog-clock";
const SIZE_MAX: usize = 256;

/// How soon a jump is noticed and saved. Shard 0 wakes this often anyway, to measure free space.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// On shard 0, before the first image is published: loads the state of the last run.
pub(in crate::shard) async fn load(core: &Core) -> Result<(), ShardError> {
    let directory = core.metadata_directory();
    let path = directory.path().join(FILE);
    let saved = match core.reactor().disk().read_file(&path, SIZE_MAX).await {
        Ok(bytes) => decode(&String::from_utf8_lossy(&bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) if error.kind() == ErrorKind::InvalidData => None,
        Err(error) => {
            let what = format!("cannot read {FILE}: {error}; remove it if the clock is right");
            return Err(ShardError::directory(directory.path(), what));
        }
    };
    if saved.is_none() {
        logging::warn!(path = %path.display(),
            "the file is corrupt, so this node cannot tell whether its clock has jumped");
    }
    core.restore_clock(saved.unwrap_or(SavedClock::UNKNOWN));
    Ok(())
}

/// On shard 0: saves the state now, and then whenever that is due, until the broker stops.
pub(in crate::shard) async fn start_saving(core: &Rc<Core>) {
    let mut writer = Writer::default();
    writer.write(core, core.clock_to_save()).await;
    core.reactor().spawn(writer.run(Rc::clone(core))).detach();
}

/// On shard 0: saves how long a pause has lasted. Without one, the periodic writes suffice.
pub(in crate::shard) async fn save_at_shutdown(core: &Core) {
    let current = core.clock_to_save();
    if core.is_open() && current.pause.is_some() {
        Writer::default().write(core, current).await;
    }
}

#[derive(Default)]
struct Writer {
    /// The file's contents, or `None` after a failed write.
    saved: Option<SavedClock>,
    has_warned: bool,
}

impl Writer {
    async fn run(mut self, core: Rc<Core>) {
        let reactor = core.reactor();
        loop {
            let interval = self.saved.map_or(RETRY_INTERVAL, |_| CHECK_INTERVAL);
            reactor.sleep(reactor.until_multiple_of(interval)).await;
            if core.is_closing() || core.has_ended() {
                return;
            }
            let current = core.clock_to_save();
            let step = core.clock_save_step();
            if self.saved.is_none_or(|it| it.is_outdated(current, step)) {
                self.write(&core, current).await;
            }
        }
    }

    async fn write(&mut self, core: &Core, current: SavedClock) {
        let written = replace(core, current).await;
        self.saved = written.is_ok().then_some(current);
        if let Err(error) = &written
            && !self.has_warned
        {
            logging::warn!(%error,
                "failed to save the clock's state; a restart may end a pause of deletion by time");
        }
        self.has_warned = written.is_err();
    }
}

async fn replace(core: &Core, saved: SavedClock) -> Result<(), LogError> {
    let directory = core.metadata_directory();
    let mut wait = directory.space().wait();
    loop {
        // A failed flush is never retried.
        if let Some(error) = directory.failure() {
            return Err(error);
        }
        match directory.replace_file(FILE, encode(saved)).await {
            // Only a pause is worth the reserve file.
            Err(error) if saved.pause.is_some() && wait.should_repeat(&error).await => {}
            written => return written,
        }
    }
}

pub(super) fn encode(saved: SavedClock) -> String {
    let fields = match saved.pause {
        Some(SavedPause { lead_ms, elapsed }) => {
            format!("{} {lead_ms} {}", saved.wall, elapsed.as_millis())
        }
        None => saved.wall.to_string(),
    };
    format!("{fields}\n{:08x}\n", crc32c::crc32c(fields.as_bytes()))
}

pub(super) fn decode(text: &str) -> Option<SavedClock> {
    let (fields, crc) = text.strip_suffix('\n')?.split_once('\n')?;
    if crc != format!("{:08x}", crc32c::crc32c(fields.as_bytes())) {
        return None;
    }
    let (wall, pause) = match Vec::from_iter(fields.split(' '))[..] {
        [wall] => (wall, None),
        [wall, lead_ms, elapsed_ms] => {
            let pause = SavedPause {
                lead_ms: lead_ms.parse().ok()?,
                elapsed: Duration::from_millis(elapsed_ms.parse().ok()?),
            };
            (wall, Some(pause))
        }
        _ => return None,
    };
    let wall = wall.parse().ok()?;
    Some(SavedClock { wall, pause })
}
