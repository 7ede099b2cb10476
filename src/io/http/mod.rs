//! A minimal HTTP/1.1 server for the broker's local pages, on the shard's reactor. Each connection
//! carries one small request and one response. The `httparse` crate does the framing.
//!
//! - [`serve`]: accepts and serves connections until it is dropped. Its limits are in `server.rs`.
//! - [`Request`], [`Response`]: a handler's input and output.
//! - `Url::get`: the blocking client that commands use to read these pages.
//!
//! # Non-obvious
//! - It shares shard 0 with client requests. Every wait has a time limit, and at most
//!   [`CONNECTIONS_MAX`] connections are open: more wait in the kernel's queue.
//! - There is no authentication: it listens on the loopback interface by default.

mod client;
mod request;
mod response;
mod server;
#[cfg(test)]
mod tests;

pub use client::{DEFAULT_PORT, DEFAULT_URL, GetError, Url, percent_encode};
pub use request::{Method, Request};
pub use response::{Response, Status};
pub use server::{CONNECTIONS_MAX, HEAD_SIZE_MAX, Handler, REQUEST_TIME_MAX, serve};
pub use server::{respond_at_once, serve_by_peer};
