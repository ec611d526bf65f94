//! The hash function for all placement: XXH64, whose specification is frozen, with a separate seed
//! for each use.

use xxhash_rust::xxh64::xxh64;

/// The kind of key that is hashed. Equal bytes of different kinds have independent hashes.
///
/// The discriminants are the seeds, and must never change: topics and sessions would map to shards
/// that do not hold their data.
#[derive(Clone, Copy, Debug)]
pub(super) enum HashDomain {
    /// Maps a topic name to its shard.
    Topic = 1,
    /// Maps a client identifier to its shard.
    Session = 2,
    /// Maps a shard to its position on the ring.
    Shard = 3,
    /// Maps a node's n-th virtual node to its position on the ring.
    Node = 4,
}

/// Hashes `bytes` with the seed of the given use.
pub(super) fn hash(of: HashDomain, bytes: &[u8]) -> u64 {
    xxh64(bytes, of as u64)
}

#[cfg(test)]
mod tests {
    use super::{HashDomain, hash, xxh64};

    #[test]
    fn hash_matches_reference_vectors() {
        // The test vectors of the reference implementation for an empty input, and the widely
        // published one for "abc".
        assert_eq!(xxh64(b"", 0), 0xef46_db37_51d8_e999);
        assert_eq!(xxh64(b"abc", 0), 0x44bc_2cf5_ad77_0999);
        assert_ne!(hash(HashDomain::Topic, b"abc"), hash(HashDomain::Session, b"abc"));
    }
}
