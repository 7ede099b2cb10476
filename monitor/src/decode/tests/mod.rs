//! Tests of the decoders.

mod codec;
mod examples;
mod java;
mod properties;
