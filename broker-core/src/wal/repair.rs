//! Corrects one damaged byte by means of a CRC32C checksum.
//!
//! The checksum is linear, so the difference between the stored and the computed value depends only
//! on the error and on its distance from the end. Damage to several bytes resembles damage to one
//! with a probability of about 1 in 16,000 for each KiB of data.

/// The reflected CRC32C polynomial.
const POLYNOMIAL: u32 = 0x82F6_3B78;

/// Restores `data`, whose checksum from `seed` should be `expected`. Returns false, and changes
/// nothing, unless exactly one single-byte error explains the mismatch. That byte may be part of
/// the checksum itself.
pub(super) fn repair(data: &mut [u8], seed: u32, expected: u32) -> bool {
    let mut syndrome = crc32c::crc32c_append(seed, data) ^ expected;
    let is_in_checksum = syndrome.to_le_bytes().iter().filter(|byte| **byte != 0).count() <= 1;
    let mut candidates = Vec::new();
    for position in (0..data.len()).rev() {
        // Rewind the CRC by one byte. If the error is in that byte, the syndrome now equals the flipped bits.
        for _ in 0..8 {
            syndrome = if syndrome >> 31 == 1 { (syndrome ^ POLYNOMIAL) << 1 | 1 } else { syndrome << 1 };
        }
        if let Ok(error @ 1..) = u8::try_from(syndrome) {
            candidates.push((position, error));
        }
    }
    match (&candidates[..], is_in_checksum) {
        ([], true) => true,
        ([(position, error)], false) => {
            data[*position] ^= error;
            true
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::repair;

    #[test]
    fn every_single_byte_error_is_corrected() {
        let original: Vec<u8> = (0..100).collect();
        let crc = crc32c::crc32c_append(7, &original);
        for position in 0..original.len() {
            for error in [0x01, 0x5a, 0x80, 0xff] {
                let mut data = original.clone();
                data[position] ^= error;
                assert!(repair(&mut data, 7, crc) && data == original, "byte {position}, error {error}");
            }
        }
        let mut data = original.clone();
        assert!(repair(&mut data, 7, crc ^ 0x3c00) && data == original, "an error in the checksum");
    }

    #[test]
    fn wider_damage_is_left_unchanged() {
        let mut data: Vec<u8> = (0..100).collect();
        let crc = crc32c::crc32c(&data);
        data[10..20].fill(0xee);
        let damaged = data.clone();
        assert!(!repair(&mut data, 0, crc) && data == damaged);
    }
}
