//! Seeded tests of the quorum on the simulator.
