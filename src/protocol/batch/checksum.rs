//! The CRC32C of record batches.

#[cfg(target_arch = "x86_64")]
mod interleaved;

/// From this size on, `crc-fast` is faster than `crc32c`: it folds with carry-less multiplication.
const FOLDED_SIZE_MIN: usize = 512;

pub fn checksum(bytes: &[u8]) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if let Some(crc) = interleaved::checksum(bytes) {
        return crc;
    }
    if bytes.len() >= FOLDED_SIZE_MIN {
        crc_fast::crc32_iscsi(bytes)
    } else {
        crc32c::crc32c(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_size_and_alignment_has_the_standard_checksum() {
        assert_eq!(checksum(b"123456789"), 0xe306_9283);
        let mut random = fastrand::Rng::with_seed(1);
        let bytes: Vec<u8> = (0..70_000).map(|_| random.u8(..)).collect();
        let large: Vec<usize> = (0..200).map(|_| random.usize(..65_536)).collect();
        for size in (0..2_100).chain(large) {
            let chunk = &bytes[random.usize(..64)..][..size];
            assert_eq!(checksum(chunk), crc32c::crc32c(chunk), "{size} bytes");
        }
    }
}
