//! The `ringlog` binary: see [`ringlog::cli`].

use std::process::ExitCode;

/// glibc's keeps the memory that it has cut into pieces: four times of what was in use.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// jemalloc returns free ranges above this size at once. The tail cache frees 8 MiB, the default,
/// many times a second, and the next requests would fault those pages in again.
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_OPTIONS: &[u8; 28] = b"oversize_threshold:33554432\0";

fn main() -> ExitCode {
    // SAFETY: no thread has been started.
    unsafe { ringlog::cli::export_krb5_config() };
    ringlog::cli::main()
}
