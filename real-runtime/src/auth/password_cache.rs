//! A cache of verified passwords, so that reconnecting devices are authenticated immediately.
//!
//! A password check deliberately takes tens of milliseconds, so after a network outage thousands of
//! devices would wait for minutes. The cache is in memory only, and holds one HMAC-SHA-256 tag per
//! user under a random key. Wrong passwords always get the full check.

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, PoisonError};

type Code = Hmac<Sha256>;

/// An HMAC tag of each user's most recently verified password.
pub(super) struct PasswordCache {
    /// `None` if no random key could be generated, which disables the cache.
    key: Option<[u8; 32]>,
    codes: Mutex<BTreeMap<String, [u8; 32]>>,
}

impl PasswordCache {
    pub(super) fn new() -> Self {
        let mut key = [0; 32];
        let key = getrandom::fill(&mut key).is_ok().then_some(key);
        PasswordCache { key, codes: Mutex::default() }
    }

    /// Records `password` as verified for `user`.
    pub(super) fn add(&self, user: &str, password: &[u8]) {
        if let Some(code) = self.code(user, password) {
            let mut codes = self.codes.lock().unwrap_or_else(PoisonError::into_inner);
            codes.insert(user.to_owned(), code.finalize().into_bytes().into());
        }
    }

    /// Whether `password` is the most recently verified password of `user`.
    pub(super) fn has(&self, user: &str, password: &[u8]) -> bool {
        let codes = self.codes.lock().unwrap_or_else(PoisonError::into_inner);
        let (Some(known), Some(code)) = (codes.get(user), self.code(user, password)) else { return false };
        // `verify_slice` compares in constant time.
        code.verify_slice(known).is_ok()
    }

    fn code(&self, user: &str, password: &[u8]) -> Option<Code> {
        let mut code = Code::new_from_slice(self.key.as_ref()?).expect("HMAC takes keys of any length");
        code.update(&user.len().to_le_bytes());
        code.update(user.as_bytes());
        code.update(password);
        Some(code)
    }
}

impl fmt::Debug for PasswordCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Remembered")
    }
}

#[cfg(test)]
mod tests {
    use super::PasswordCache;

    #[test]
    fn only_the_last_verified_password_is_cached() {
        let remembered = PasswordCache::new();
        assert!(!remembered.has("alice", b"one"));
        remembered.add("alice", b"one");
        assert!(remembered.has("alice", b"one"));
        assert!(!remembered.has("alice", b"on") && !remembered.has("alic", b"eone"));
        remembered.add("alice", b"two");
        assert!(remembered.has("alice", b"two") && !remembered.has("alice", b"one"));
    }
}
