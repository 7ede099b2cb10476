//! The `ringlog-monitor` command.

fn main() {}
