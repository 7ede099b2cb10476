//! Compresses an LZ4 block by searching hash chains for the longest match. This gives
//! `compression.lz4.level` its effect, because `lz4_flex` has only the fast compressor.

/// The largest block, in bytes. Every position and match offset fits in 16 bits.
pub(super) const BLOCK_SIZE_MAX: usize = 64 << 10;

/// The block format's limits: the shortest match, the bytes at the end that must be literals, and
/// the least distance between the start of a match and the end.
const MATCH_SIZE_MIN: usize = 4;
const TRAILING_LITERALS_MIN: usize = 5;
const MATCH_END_DISTANCE_MIN: usize = 12;

/// Higher levels search as far as this one: 4,096 candidates for each match.
const LEVEL_MAX: i32 = 12;

const HASH_BITS: u32 = 14;

/// Ends a chain. No match can start at this position.
const NONE: u16 = u16::MAX;

/// The earlier positions of a block, linked from newest to oldest by the hash of their 4 bytes.
struct Chains<'a> {
    block: &'a [u8],
    newest: Vec<u16>,
    /// For each position that has been added, the previous one with the same hash.
    previous: Vec<u16>,
}

#[derive(Clone, Copy)]
struct Match {
    offset: u16,
    size: usize,
}

/// Appends the compressed `block` to `out`, trying up to 2^`level` candidates for each match.
pub(super) fn compress(block: &[u8], level: i32, out: &mut Vec<u8>) {
    assert!(block.len() <= BLOCK_SIZE_MAX, "an LZ4 block is too large");
    let candidates_max = 1 << level.clamp(1, LEVEL_MAX);
    let mut chains = Chains {
        block,
        newest: vec![NONE; 1 << HASH_BITS],
        previous: Vec::with_capacity(block.len()),
    };
    let (mut literals_start, mut position) = (0, 0);
    while position + MATCH_END_DISTANCE_MIN <= block.len() {
        let Some(found) = chains.longest_match(position, candidates_max) else {
            position += 1;
            continue;
        };
        put_sequence(&block[literals_start..position], Some(found), out);
        position += found.size;
        literals_start = position;
    }
    put_sequence(&block[literals_start..], None, out);
}

impl Chains<'_> {
    fn longest_match(&mut self, position: usize, candidates_max: usize) -> Option<Match> {
        for added in self.previous.len()..=position {
            let word = self.block[added..].first_chunk().expect("four bytes");
            let hash = u32::from_le_bytes(*word).wrapping_mul(0x9e37_79b1) >> (32 - HASH_BITS);
            let newest = &mut self.newest[hash as usize];
            self.previous.push(std::mem::replace(newest, added as u16));
        }
        let wanted = &self.block[position..self.block.len() - TRAILING_LITERALS_MIN];
        let (mut best, mut best_size) = (None, MATCH_SIZE_MIN - 1);
        let mut candidate = position;
        for _ in 0..candidates_max {
            if self.previous[candidate] == NONE || best_size == wanted.len() {
                break;
            }
            candidate = usize::from(self.previous[candidate]);
            let earlier = &self.block[candidate..];
            if earlier[best_size] != wanted[best_size] {
                continue;
            }
            let size = wanted
                .iter()
                .zip(earlier)
                .take_while(|(a, b)| a == b)
                .count();
            if size > best_size {
                let offset = (position - candidate) as u16;
                (best, best_size) = (Some(Match { offset, size }), size);
            }
        }
        best
    }
}

fn put_sequence(literals: &[u8], found: Option<Match>, out: &mut Vec<u8>) {
    let extra_size = found.map_or(0, |found| found.size - MATCH_SIZE_MIN);
    out.push((literals.len().min(15) << 4 | extra_size.min(15)) as u8);
    put_overflow(literals.len(), out);
    out.extend_from_slice(literals);
    if let Some(found) = found {
        out.extend_from_slice(&found.offset.to_le_bytes());
        put_overflow(extra_size, out);
    }
}

/// Appends the part of a size that does not fit in its 4 bits of the token.
fn put_overflow(size: usize, out: &mut Vec<u8>) {
    if let Some(rest) = size.checked_sub(15) {
        out.extend(std::iter::repeat_n(255, rest / 255));
        out.push((rest % 255) as u8);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use crate::batch::{Codec, Compression};

    /// Returns seeded bytes from an alphabet of `symbol_count`; fewer symbols repeat more.
    fn sample(size: usize, symbol_count: u64) -> Vec<u8> {
        let mut state = size as u64;
        let next = || {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            ((state >> 33) % symbol_count) as u8
        };
        std::iter::repeat_with(next).take(size).collect()
    }

    fn compressed(payload: &[u8], level: Option<i32>) -> Vec<u8> {
        let (codec, mut frame) = (Codec::Lz4, Vec::new());
        Compression { codec, level }.compress(payload, &mut frame);
        frame
    }

    #[test]
    fn another_decoder_reads_the_frames() {
        for size in (0..300).chain([65_535, 65_536, 65_537, 140_000]) {
            for (symbol_count, level) in [(1, 17), (2, 1), (5, 6), (256, 12)] {
                let payload = sample(size, symbol_count);
                let frame = compressed(&payload, Some(level));
                let mut decoded = Vec::new();
                let mut decoder = lz4_flex::frame::FrameDecoder::new(&frame[..]);
                decoder.read_to_end(&mut decoded).unwrap();
                assert!(decoded == payload, "{size} bytes, {symbol_count} symbols");
            }
        }
    }

    #[test]
    fn higher_levels_compress_better_and_the_default_level_is_the_fast_one() {
        let payload = sample(20_000, 4);
        let size = |level| compressed(&payload, level).len();
        assert!(size(Some(17)) < size(Some(4)) && size(Some(4)) < size(Some(1)));
        assert!(size(Some(17)) < size(None));
        assert_eq!(compressed(&payload, Some(9)), compressed(&payload, None));
    }
}
