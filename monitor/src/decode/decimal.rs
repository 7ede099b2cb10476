//! Decimals as Java stores them: a big-endian two's-complement integer and a scale.

use anyhow::{Context, Result, ensure};
use bigdecimal::BigDecimal;
use bigdecimal::num_bigint::BigInt;

/// Bounds the bytes and the scale of a decimal, because converting one takes quadratic time.
pub(super) const SIZE_MAX: usize = 1000;

/// Returns an exact JSON number.
pub(crate) fn format(unscaled: &[u8], scale: i64) -> Result<String> {
    ensure!(!unscaled.is_empty(), "a decimal has no bytes");
    ensure!(
        unscaled.len().max(scale.unsigned_abs() as usize) <= SIZE_MAX,
        "a decimal's size or scale exceeds {SIZE_MAX}"
    );
    let number = BigDecimal::new(BigInt::from_signed_bytes_be(unscaled), scale);
    Ok(number.with_scale(scale.max(0)).to_plain_string())
}

pub(super) fn parse(json: &str) -> Result<BigDecimal> {
    ensure!(json.len() <= SIZE_MAX, "the decimal is too long");
    let number: BigDecimal = json.parse().ok().context("expected a number")?;
    let scale = number.fractional_digit_count().unsigned_abs() as usize;
    ensure!(scale <= SIZE_MAX, "the exponent is too large");
    Ok(number)
}

/// Returns the unscaled integer and the scale.
pub(super) fn split(number: &BigDecimal) -> (Vec<u8>, i64) {
    let (unscaled, scale) = number.as_bigint_and_exponent();
    (unscaled.to_signed_bytes_be(), scale)
}
