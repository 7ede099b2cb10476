//! Lets a long-lived connection distinguish a slow peer from a silent one.

use ringlog_protocol::types::Monotonic;

use super::{Connection, InFlight, State};
use crate::error::ClientError;

impl Connection {
    /// Returns when the last bytes arrived, even if they did not complete a response.
    #[doc(hidden)]
    pub fn received_at(&self) -> Monotonic {
        self.handle.shared.state.borrow().received_at
    }

    /// Makes requests time out only after that much silence, so that a slow link can finish a
    /// large response.
    #[doc(hidden)]
    pub fn wait_while_receiving(&self) {
        self.handle.shared.state.borrow_mut().waits_while_receiving = true;
    }

    /// Waits until the connection has ended, and returns why.
    #[doc(hidden)]
    pub async fn closed(&self) -> ClientError {
        loop {
            if let Some(reason) = self.ended() {
                return reason;
            }
            self.handle.shared.work.notified().await;
        }
    }
}

impl State {
    pub(super) fn deadline_of(&self, request: &InFlight) -> Monotonic {
        if self.waits_while_receiving {
            request.deadline.max(self.received_at + request.timeout)
        } else {
            request.deadline
        }
    }
}
