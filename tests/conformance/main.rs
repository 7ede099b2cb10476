//! The conformance suite of `io`. Its cases use only what both backends offer, and a driver
//! for each I/O backend runs all of them unchanged.

mod cases;
mod disk;
mod mesh;
mod names;
mod net;
mod sync;
mod time;

#[path = "../it/harness/seccomp.rs"]
mod seccomp;
mod sim;
mod uring;
