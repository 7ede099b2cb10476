//! Tests of the formats and of fencing.
