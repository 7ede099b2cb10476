//! The log model as a program, for `tests/long/sim`. Unlike a test, it links the optimised library
//! that the broker links, because tests need one that unwinds.

#![allow(
    clippy::disallowed_methods,
    clippy::print_stderr,
    reason = "it reports its counts and its failing seed"
)]

#[allow(dead_code, reason = "only the tests compare traces")]
mod log_model;
mod seeds;

use seeds::{from_env, run_sample, seeds};

fn main() {
    // A panic aborts, so no destructor can name the seed.
    log_model::check_seeds(|seed| {
        std::panic::set_hook(Box::new(move |panic| eprintln!("seed {seed} {panic}")));
    });
}
