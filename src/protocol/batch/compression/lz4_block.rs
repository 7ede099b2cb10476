//! Decodes one LZ4 block. `lz4_flex` copies a repeated pattern of 2 to 15 bytes one byte at a time,
//! and compressors encode padding and runs of zeros that way.

/// A length field of the token with this value continues in further bytes.
const CONTINUED: usize = 15;
const MATCH_SIZE_MIN: usize = 4;
/// Short literals and matches are copied in chunks of this size, which needs no call.
const CHUNK_SIZE: usize = 16;
const SHORT_MATCH_SIZE_MAX: usize = 4 * CHUNK_SIZE;

/// Returns the decoded size, or `None` if the block is malformed or does not fit. It may change
/// bytes of `out` beyond that size.
pub(super) fn decode(mut input: &[u8], out: &mut [u8]) -> Option<usize> {
    let mut end = 0;
    loop {
        (input, end) = short_sequences(input, out, end);
        let token = usize::from(*input.split_off_first()?);
        let size = length(token >> 4, &mut input)?;
        out.get_mut(end..end + size)?
            .copy_from_slice(input.split_off(..size)?);
        end += size;
        if input.is_empty() {
            return Some(end);
        }
        let distance = usize::from(u16::from_le_bytes(*input.split_off(..2)?.first_chunk()?));
        let size = length(token & CONTINUED, &mut input)? + MATCH_SIZE_MIN;
        repeat(
            out.get_mut(end.checked_sub(distance)?..end + size)?,
            distance,
        )?;
        end += size;
    }
}

/// Decodes sequences until one is long, overlaps itself, is malformed or is near an end.
#[inline(always)]
fn short_sequences<'a>(mut input: &'a [u8], out: &mut [u8], mut end: usize) -> (&'a [u8], usize) {
    while let Some(next) = input.first_chunk::<{ CHUNK_SIZE + 2 }>()
        && end < out.len()
        && out.len() - end >= CHUNK_SIZE + SHORT_MATCH_SIZE_MAX
        && usize::from(next[0] >> 4) < CONTINUED
    {
        let (literal_size, field) = (usize::from(next[0] >> 4), usize::from(next[0]) & CONTINUED);
        out[end..][..CHUNK_SIZE].copy_from_slice(&next[1..=CHUNK_SIZE]);
        let distance = usize::from(u16::from_le_bytes([
            next[literal_size + 1],
            next[literal_size + 2],
        ]));
        let (to, mut size) = (end + literal_size, field + MATCH_SIZE_MIN);
        let Some(from) = to.checked_sub(distance).filter(|_| distance >= size) else {
            break;
        };
        if field < CONTINUED {
            copy_chunk(out, from, to);
            if size > CHUNK_SIZE {
                copy_chunk(out, from + CHUNK_SIZE, to + CHUNK_SIZE);
            }
            input = &input[literal_size + 3..];
        } else {
            size += usize::from(next[literal_size + 3]);
            if size > distance.min(SHORT_MATCH_SIZE_MAX) {
                break;
            }
            out.copy_within(from..from + SHORT_MATCH_SIZE_MAX, to);
            input = &input[literal_size + 4..];
        }
        end = to + size;
    }
    (input, end)
}

#[inline(always)]
fn copy_chunk(out: &mut [u8], from: usize, to: usize) {
    out[..to + CHUNK_SIZE].copy_within(from..from + CHUNK_SIZE, to);
}

#[inline(always)]
fn length(field: usize, input: &mut &[u8]) -> Option<usize> {
    let (mut length, mut continues) = (field, field == CONTINUED);
    while continues {
        let byte = *input.split_off_first()?;
        length += usize::from(byte);
        continues = byte == u8::MAX;
    }
    Some(length)
}

/// Fills `bytes` with repetitions of their first `period` bytes.
#[inline(always)]
fn repeat(bytes: &mut [u8], period: usize) -> Option<()> {
    let (&first, others) = bytes[..period].split_first()?;
    if period < CHUNK_SIZE && others.iter().all(|it| *it == first) {
        bytes.fill(first);
        return Some(());
    }
    let mut filled = period;
    while filled < bytes.len() {
        bytes.copy_within(..filled.min(bytes.len() - filled), filled);
        filled *= 2;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intact_and_damaged_blocks_get_the_verdict_of_lz4_flex() {
        let mut random = fastrand::Rng::with_seed(4);
        let mut verdicts = [0; 2];
        for _ in 0..5000 {
            let mut plain = Vec::new();
            for _ in 0..random.usize(..6) {
                let pattern: Vec<u8> = (0..random.usize(1..24)).map(|_| random.u8(..4)).collect();
                plain.extend(pattern.iter().cycle().take(random.usize(..300)));
            }
            let mut block = lz4_flex::block::compress(&plain);
            let position = random.usize(..block.len());
            match random.u8(..4) {
                0 => block.truncate(position),
                1 => block[position] = 0,
                2 => block[position] = random.u8(..),
                _ => {}
            }
            let room = (plain.len() + random.usize(..40)).saturating_sub(2);
            let (mut ours, mut theirs) = (vec![7; room], vec![9; room]);
            let expected = lz4_flex::block::decompress_into(&block, &mut theirs).ok();
            let decoded = decode(&block, &mut ours).map(|size| &ours[..size]);
            assert_eq!(decoded, expected.map(|size| &theirs[..size]), "{block:?}");
            verdicts[usize::from(decoded.is_some())] += 1;
        }
        assert!(verdicts.iter().all(|count| *count > 1000), "{verdicts:?}");
    }
}
