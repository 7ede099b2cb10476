//! Tests of the settings of tiered storage.
