//! Faults that hit a move between brokers or disks, and the checks of moves. `checker::metadata`
//! checks the rack rule.

mod checks;
mod faults;
#[cfg(test)]
mod tests;
