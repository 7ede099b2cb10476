//! Deterministic replacements for random draws, with which even a short replay matches its shape.

use std::f64::consts::SQRT_2;

/// The fractional part of the golden ratio, whose multiples are spread most evenly.
const STEP: f64 = 0.618_033_988_749_895;

/// Numbers from 0 to below 1, of which any consecutive ones cover that range evenly.
pub(super) struct EvenSequence(f64);

impl EvenSequence {
    pub(super) fn new(seed: usize) -> EvenSequence {
        EvenSequence((seed as f64 * SQRT_2).fract())
    }

    pub(super) fn next(&mut self) -> f64 {
        self.0 = (self.0 + STEP).fract();
        self.0
    }
}

/// Rounds numbers so that their sum stays exact.
pub(crate) struct Rounder(f64);

impl Rounder {
    pub(crate) fn new() -> Rounder {
        Rounder(0.5)
    }

    /// Returns one of the two nearest whole numbers.
    pub(crate) fn round(&mut self, number: f64) -> u64 {
        let fractions = self.0 + number.fract();
        self.0 = fractions.fract();
        number as u64 + fractions as u64
    }
}
