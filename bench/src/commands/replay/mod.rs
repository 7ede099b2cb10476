//! `bench replay`: a producer that costs so little that a broker on the same machine gets the
//! cores. It encodes its requests once, and sends them repeatedly with `sendfile`.
//!
//! | File | Contents |
//! |---|---|
//! | `command` | The broker, the topic and the check of its end offsets |
//! | `requests` | The prepared requests, and the check of a response |
//! | `connection` | The loop of one connection |
//! | `load` | The connections' threads, and the measured interval |
//! | `report` | The text and the JSON |

mod command;
mod connection;
mod load;
mod report;
mod requests;
#[cfg(test)]
mod tests;

pub(crate) use command::run;
