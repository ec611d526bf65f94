//! Splits the byte stream between a client and a node into MQTT packets.

use broker_core::codec::PacketType;

/// Splits the bytes of one direction of a connection into MQTT packets.
#[derive(Debug, Default)]
pub(crate) struct PacketSplitter {
    unfinished: Vec<u8>,
}

impl PacketSplitter {
    /// Appends `bytes`, and returns the names of the packets that are now complete.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Vec<&'static str> {
        self.unfinished.extend_from_slice(bytes);
        let mut names = Vec::new();
        let mut rest = &self.unfinished[..];
        while let Some(length) = length(rest).filter(|length| *length <= rest.len()) {
            let kind = PacketType::ALL.into_iter().find(|kind| *kind as u8 == rest[0] >> 4);
            names.push(kind.map_or("RESERVED", PacketType::name));
            rest = &rest[length..];
        }
        self.unfinished = rest.to_vec();
        names
    }
}

/// The length of the packet at the start of `bytes`, if its fixed header is complete.
fn length(bytes: &[u8]) -> Option<usize> {
    let digits = bytes.get(1..)?;
    let last = digits.iter().position(|digit| digit & 0x80 == 0)?;
    let remaining = digits[..=last].iter().rev().fold(0, |sum, digit| (sum << 7) | usize::from(digit & 0x7f));
    Some(2 + last + remaining)
}

#[cfg(test)]
mod tests {
    use super::PacketSplitter;

    #[test]
    fn packets_are_reported_once_complete() {
        let long: Vec<u8> = [0x30, 0x80, 0x01].into_iter().chain([7; 128]).chain([0xc0, 0]).collect();
        assert_eq!(PacketSplitter::default().push(&long), ["PUBLISH", "PINGREQ"]);
        let mut framing = PacketSplitter::default();
        assert!(framing.push(&[0x40, 2, 0]).is_empty());
        assert_eq!(framing.push(&[1, 0x62, 2, 0, 1, 0xe0, 0]), ["PUBACK", "PUBREL", "DISCONNECT"]);
    }
}
