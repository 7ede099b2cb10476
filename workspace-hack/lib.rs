//! Has no code. Its dependencies enable the features that `bench` and the monitor enable, so that
//! all programs share one build of the library. The feature `tests` does the same for the tests of
//! single crates. `tests/packaging/check-features` lists what is missing.

#![forbid(unsafe_code)]
