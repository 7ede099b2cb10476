//! The function `connect_decimal(base64, scale)`, for the JSON of Kafka Connect and Debezium.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rusqlite::Connection;
use rusqlite::functions::{Context, FunctionFlags};

use crate::decode::format_decimal;

pub(super) fn register(db: &Connection) -> rusqlite::Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;
    db.create_scalar_function("connect_decimal", 2, flags, |call| Ok(convert(call)))
}

/// Returns `None` for anything but a decimal, so that one record cannot fail a query.
fn convert(call: &Context<'_>) -> Option<f64> {
    let unscaled = BASE64_STANDARD.decode(call.get::<String>(0).ok()?).ok()?;
    // Connect's schemas have the scale as a string.
    let scale = (call.get(1).ok()).or_else(|| call.get::<String>(1).ok()?.parse().ok())?;
    format_decimal(&unscaled, scale).ok()?.parse().ok()
}
