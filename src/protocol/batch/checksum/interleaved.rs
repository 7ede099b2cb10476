//! CRC32C of small batches on x86-64.
//!
//! The CRC instruction takes three cycles, but one can start in every cycle. So the input is split
//! into three lanes, whose CRCs are computed together and then combined. `crc-fast` derives the
//! factors for that on every call, which dominates at these sizes. Here they come from a table.

use std::arch::x86_64::{
    _mm_clmulepi64_si128, _mm_crc32_u8, _mm_crc32_u64, _mm_cvtsi64_si128, _mm_cvtsi128_si64,
};

/// Each lane needs a word.
const SIZE_MIN: usize = 3 * WORD_SIZE;

/// Above this size, the higher throughput of `crc-fast` begins to outweigh its fixed cost.
const SIZE_MAX: usize = 2048;

const WORD_SIZE: usize = 8;

/// The first lane is shifted past the other two.
const SHIFT_WORDS_MAX: usize = 2 * (SIZE_MAX / WORD_SIZE / 3);

/// The Castagnoli polynomial, bit-reflected.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Entry `n - 1` shifts a CRC past `n` words. It is x^(64n - 33) modulo the polynomial, because the
/// reflected multiplication contributes x and the reduction x^32.
static SHIFT_FACTORS: [u32; SHIFT_WORDS_MAX] = {
    let mut factors = [0; SHIFT_WORDS_MAX];
    // Reflected, this is x^31.
    let mut power = 1;
    let mut bit = 0;
    while bit < 64 * SHIFT_WORDS_MAX {
        if bit % 64 == 0 {
            factors[bit / 64] = power;
        }
        power = (power >> 1) ^ ((power & 1) * POLYNOMIAL);
        bit += 1;
    }
    factors
};

/// Returns the CRC, or `None` if this method does not suit the size or the CPU.
#[inline]
pub(super) fn checksum(bytes: &[u8]) -> Option<u32> {
    let is_suitable = (SIZE_MIN..=SIZE_MAX).contains(&bytes.len())
        && is_x86_feature_detected!("sse4.2")
        && is_x86_feature_detected!("pclmulqdq");
    // SAFETY: the CPU has both features that the function enables.
    is_suitable.then(|| unsafe { checksum_in_lanes(bytes) })
}

#[target_feature(enable = "sse4.2,pclmulqdq")]
fn checksum_in_lanes(bytes: &[u8]) -> u32 {
    let (words, last_bytes) = bytes.as_chunks::<WORD_SIZE>();
    let lane_words = words.len() / 3;
    let (first, rest) = words.split_at(lane_words);
    let (second, rest) = rest.split_at(lane_words);
    let (third, last_words) = rest.split_at(lane_words);
    let mut crcs = [u64::from(u32::MAX), 0, 0];
    for index in 0..lane_words {
        crcs[0] = _mm_crc32_u64(crcs[0], u64::from_le_bytes(first[index]));
        crcs[1] = _mm_crc32_u64(crcs[1], u64::from_le_bytes(second[index]));
        crcs[2] = _mm_crc32_u64(crcs[2], u64::from_le_bytes(third[index]));
    }
    let mut crc = shift(crcs[0], 2 * lane_words) ^ shift(crcs[1], lane_words) ^ crcs[2];
    for word in last_words {
        crc = _mm_crc32_u64(crc, u64::from_le_bytes(*word));
    }
    let mut crc = crc as u32;
    for byte in last_bytes {
        crc = _mm_crc32_u8(crc, *byte);
    }
    !crc
}

/// Returns what `crc` becomes after `word_count` words of zeros.
#[inline]
#[target_feature(enable = "sse4.2,pclmulqdq")]
fn shift(crc: u64, word_count: usize) -> u64 {
    let factor = _mm_cvtsi64_si128(i64::from(SHIFT_FACTORS[word_count - 1]));
    let product = _mm_clmulepi64_si128::<0>(_mm_cvtsi64_si128(crc as i64), factor);
    _mm_crc32_u64(0, _mm_cvtsi128_si64(product) as u64)
}
