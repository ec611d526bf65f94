//! Recognises client identifiers that a program has generated, such as `ESP32Client-3fa2`.

/// A suffix of this length is longer than a MAC address or a serial number.
const RANDOM_CHARS_MIN: usize = 16;

/// A client identifier, split before the part that a program may have generated.
#[derive(Clone, Copy)]
pub(super) struct ParsedClientId<'a> {
    pub(super) prefix: &'a str,
    suffix: &'a str,
}

impl<'a> ParsedClientId<'a> {
    pub(super) fn parse(client: &'a str) -> Self {
        let stem = client.trim_end_matches(|c: char| c.is_ascii_alphanumeric());
        let word = &client[stem.len()..];
        let is_generated = match stem {
            "" => word.len() >= 20,
            _ => word.len() >= RANDOM_CHARS_MIN || word.contains(|c: char| c.is_ascii_digit()),
        };
        let fixed = if is_generated { stem } else { client };
        // A UUID has several words. If this also takes letters of the fixed part, it always takes the same.
        let prefix = fixed.trim_end_matches(|c: char| c.is_ascii_hexdigit() || c == '-');
        let suffix = &client[prefix.len()..];
        ParsedClientId { prefix, suffix: suffix.split_once('-').map_or(suffix, |(_, rest)| rest) }
    }

    /// Whether the suffix is more than a short number, as in `freezer-12`.
    pub(super) fn may_be_random(self) -> bool {
        self.suffix_chars() >= 4
    }

    pub(super) fn is_random(self) -> bool {
        self.suffix_chars() >= RANDOM_CHARS_MIN
    }

    /// Whether the suffix has the digits of a MAC address, or of its second half.
    pub(super) fn may_be_chip_number(self) -> bool {
        matches!(self.suffix.len(), 6 | 12) && self.suffix.bytes().all(|byte| byte.is_ascii_hexdigit())
    }

    /// Whether those digits are also in upper case, as in Tasmota's `DVES_1A2B3C`. Libraries print random
    /// numbers in lower case.
    pub(super) fn is_chip_number(self) -> bool {
        self.may_be_chip_number() && self.suffix.bytes().any(|byte| byte.is_ascii_uppercase())
    }

    fn suffix_chars(self) -> usize {
        self.suffix.bytes().filter(u8::is_ascii_alphanumeric).count()
    }
}
