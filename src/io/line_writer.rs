//! Writes lines from a thread of its own, so that a slow disk or reader never stalls a shard.

#![allow(
    clippy::disallowed_methods,
    reason = "the file and its thread belong to no shard"
)]

use std::fs::{File, OpenOptions};
use std::io::{Result, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The bytes that may wait for the thread.
const QUEUE_SIZE_MAX: usize = 16 << 20;

/// How long closing waits for the remaining lines.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(2);

/// The pause after a failed write.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Queue {
    text: String,
    is_closing: bool,
    has_ended: bool,
}

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A bounded queue of lines and the thread that empties it. Dropping it writes the rest.
pub struct LineWriter(Arc<Shared>);

impl LineWriter {
    /// Appends to a file that only its owner can read. If the file is renamed or removed, the next
    /// write creates it again. A failed write is repeated until it succeeds.
    pub fn to_file(thread_name: &str, path: &Path) -> Result<LineWriter> {
        let mut file = AppendFile {
            file: open(path)?,
            path: path.to_owned(),
            has_failed: false,
        };
        LineWriter::start(thread_name, move |text| file.append(text))
    }

    /// Calls `write` with each line.
    pub fn to_function(thread_name: &str, write: fn(&str)) -> Result<LineWriter> {
        LineWriter::start(thread_name, move |text| {
            text.lines().for_each(write);
            true
        })
    }

    /// `write` returns whether it wrote the lines. If not, it is called with them again.
    fn start(
        thread_name: &str,
        mut write: impl FnMut(&str) -> bool + Send + 'static,
    ) -> Result<LineWriter> {
        let shared = Arc::new(Shared::default());
        let writer = LineWriter(Arc::clone(&shared));
        let run = move || {
            loop {
                let is_idle = |queue: &mut Queue| queue.text.is_empty() && !queue.is_closing;
                let waited = shared.changed.wait_while(shared.lock(), is_idle);
                let mut queue = waited.unwrap_or_else(PoisonError::into_inner);
                let text = std::mem::take(&mut queue.text);
                if text.is_empty() {
                    queue.has_ended = true;
                    shared.changed.notify_all();
                    return;
                }
                drop(queue);
                while !write(&text) && !shared.lock().is_closing {
                    std::thread::sleep(RETRY_PAUSE);
                }
            }
        };
        let spawned = (std::thread::Builder::new().name(thread_name.to_owned())).spawn(run);
        // Without a thread, dropping the writer has nothing to wait for.
        spawned.inspect_err(|_| writer.0.lock().has_ended = true)?;
        Ok(writer)
    }

    /// Queues a line that has no line break. Returns false if the queue is full.
    pub fn write(&self, line: &str) -> bool {
        let mut queue = self.0.lock();
        if queue.text.len() + line.len() >= QUEUE_SIZE_MAX {
            return false;
        }
        if queue.text.is_empty() {
            self.0.changed.notify_all();
        }
        queue.text.push_str(line);
        queue.text.push('\n');
        true
    }
}

impl Drop for LineWriter {
    fn drop(&mut self) {
        let mut queue = self.0.lock();
        queue.is_closing = true;
        self.0.changed.notify_all();
        let is_running = |queue: &mut Queue| !queue.has_ended;
        drop((self.0.changed).wait_timeout_while(queue, CLOSE_TIME_MAX, is_running));
    }
}

fn open(path: &Path) -> Result<File> {
    let mut options = OpenOptions::new();
    options.create(true).append(true).mode(0o600).open(path)
}

struct AppendFile {
    file: File,
    path: PathBuf,
    has_failed: bool,
}

impl AppendFile {
    fn append(&mut self, text: &str) -> bool {
        let written = self.try_append(text);
        if let (Err(error), false) = (&written, self.has_failed) {
            let path = self.path.display();
            logging::error!(%path, %error, "cannot append to the file; retrying every second");
        }
        self.has_failed = written.is_err();
        !self.has_failed
    }

    fn try_append(&mut self, text: &str) -> Result<()> {
        let identity = |it: std::fs::Metadata| (it.dev(), it.ino());
        let current = std::fs::metadata(&self.path).map(identity).ok();
        if current != Some(identity(self.file.metadata()?)) {
            self.file = open(&self.path)?;
        }
        let size = self.file.metadata()?.len();
        self.file.write_all(text.as_bytes()).inspect_err(|_| {
            // Removes a partial line before the retry. A pipe or device cannot be truncated.
            let _ = self.file.set_len(size);
        })
    }
}
