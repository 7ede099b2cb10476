//! The share consumer (KIP-932), which reads topics as queues.
//!
//! One task sends heartbeats, and one task for each leader runs its share session. A session
//! fetches only for a waiting poll, because the lock of a record runs from its acquisition.

mod acknowledgements;
mod handle;
mod membership;
mod options;
mod records;
mod session;
mod state;

pub use acknowledgements::AcknowledgeType;
pub use handle::ShareConsumer;
pub use options::{AcknowledgementMode, AcquireMode, ShareConsumerOptions};
pub use records::ShareRecord;
