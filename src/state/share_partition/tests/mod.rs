//! Examples for the state machine, the sessions and the validation of acknowledgements.

mod examples;
mod model;
