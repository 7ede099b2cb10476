//! The web monitor.
