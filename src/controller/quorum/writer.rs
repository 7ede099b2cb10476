//! The task that writes the quorum file.
//!
//! A write that finds the disk full is repeated until it succeeds. To Raft it is one slow write, so
//! the node acknowledges nothing meanwhile. Any other error, and any failed flush, stops the node.

use std::rc::Rc;
use std::time::Duration;

use super::error::FileError;
use super::file::QuorumFile;
use super::node::Node;

/// The pause between two attempts on a full disk.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

impl Node {
    /// Writes the quorum file. Changes that accumulate during a flush share the next one.
    pub(super) async fn run_writer(self: Rc<Self>) {
        let disk = self.reactor.disk().on_devices(self.options.devices.clone());
        let mut file = QuorumFile::new(disk, &self.options.path);
        let mut rejected_count = 0;
        loop {
            let next = self.replica.borrow_mut().next_frame(&self.options);
            let Some((frame, write)) = next else {
                self.write_wanted.notified().await;
                continue;
            };
            match file.write(frame, self.reactor.random()).await {
                Ok(()) => {
                    if rejected_count > 1 {
                        logging::info!("the quorum file has space again");
                    }
                    rejected_count = 0;
                    self.drive(|replica| replica.writes.complete(&write));
                    self.written.notify_all();
                    file.reserve_ahead().await;
                }
                Err(error @ FileError::NoSpace { .. }) => {
                    rejected_count += 1;
                    self.replica.borrow_mut().writes.reject(&write);
                    self.wait_for_space(&error, rejected_count).await;
                }
                Err(reason) => return self.fail(reason),
            }
        }
    }

    /// Frees space, and pauses if that has not helped before.
    async fn wait_for_space(&self, error: &FileError, rejected_count: u64) {
        if rejected_count == 2 {
            logging::error!(
                "{error}. This voter acknowledges no metadata changes until its disk has space; \
                 remove other programs' files, or add space"
            );
        }
        if rejected_count > 1 {
            self.reactor.sleep(RETRY_INTERVAL).await;
        }
        if let Some(application) = self.application() {
            application.make_space().await;
        }
    }
}
