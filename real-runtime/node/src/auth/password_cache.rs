//! A cache of verified passwords, so that reconnecting devices are authenticated immediately.
//!
//! A password check deliberately takes tens of milliseconds, so after a network outage thousands of
//! devices would wait for minutes. The cache is in memory only, and holds one HMAC-SHA-256 tag per
//! user under a random key. Wrong passwords always get the full check.

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Mutex, PoisonError};

type Tag = Hmac<Sha256>;

/// An HMAC tag of each user's most recently verified password.
pub(super) struct PasswordCache {
    /// The random HMAC key. `None` if no key could be generated, which disables the cache.
    key: Option<[u8; 32]>,
    tags: Mutex<BTreeMap<String, [u8; 32]>>,
}

impl PasswordCache {
    pub(super) fn new() -> Self {
        let mut key = [0; 32];
        let key = getrandom::fill(&mut key).is_ok().then_some(key);
        PasswordCache { key, tags: Mutex::default() }
    }

    /// A copy of this cache without the entries of `users`.
    pub(super) fn without(&self, users: &BTreeSet<String>) -> Self {
        let mut tags = self.tags.lock().unwrap_or_else(PoisonError::into_inner).clone();
        tags.retain(|user, _| !users.contains(user));
        PasswordCache { key: self.key, tags: Mutex::new(tags) }
    }

    /// Records `password` as verified for `user`.
    pub(super) fn add(&self, user: &str, password: &[u8]) {
        if let Some(tag) = self.tag(user, password) {
            let mut tags = self.tags.lock().unwrap_or_else(PoisonError::into_inner);
            tags.insert(user.to_owned(), tag.finalize().into_bytes().into());
        }
    }

    /// Whether `password` is the most recently verified password of `user`.
    pub(super) fn has(&self, user: &str, password: &[u8]) -> bool {
        let tags = self.tags.lock().unwrap_or_else(PoisonError::into_inner);
        let (Some(known), Some(tag)) = (tags.get(user), self.tag(user, password)) else { return false };
        // `verify_slice` compares in constant time.
        tag.verify_slice(known).is_ok()
    }

    fn tag(&self, user: &str, password: &[u8]) -> Option<Tag> {
        let mut tag = Tag::new_from_slice(self.key.as_ref()?).expect("HMAC takes keys of any length");
        tag.update(&user.len().to_le_bytes());
        tag.update(user.as_bytes());
        tag.update(password);
        Some(tag)
    }
}

impl fmt::Debug for PasswordCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordCache")
    }
}

#[cfg(test)]
mod tests {
    use super::PasswordCache;

    #[test]
    fn only_the_last_verified_password_is_cached() {
        let cache = PasswordCache::new();
        assert!(!cache.has("alice", b"one"));
        cache.add("alice", b"one");
        assert!(cache.has("alice", b"one"));
        assert!(!cache.has("alice", b"on") && !cache.has("alic", b"eone"));
        cache.add("alice", b"two");
        assert!(cache.has("alice", b"two") && !cache.has("alice", b"one"));
    }
}
