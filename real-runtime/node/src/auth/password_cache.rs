//! A cache of verified passwords, so that reconnecting devices are authenticated immediately.
//!
//! A password check deliberately takes tens of milliseconds, so after a failover thousands of devices
//! would wait for minutes. The cache holds one tag per user: an HMAC of the name, the stored hash and
//! the password. A tag is therefore valid at every member with the same stored hash, and at no other.
//! Wrong passwords always get the full check.
//!
//! Tags do not expire, because a device may stay connected for months before it needs its tag. With
//! the stored hash, a tag allows fast guessing: never write one to disk or send one unencrypted.

use super::passwords::Passwords;
use quorate_common::secret::{PROOF_BYTES, Secret};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use subtle::ConstantTimeEq as _;

/// The size limit of one exported [`PasswordTagPage`], which bounds the work of one event-loop turn.
const PAGE_BYTES: usize = 32 << 10;

type Digest = [u8; PROOF_BYTES];

/// The HMAC tags of verified passwords, for one version of the users and their stored hashes.
pub struct PasswordCache {
    passwords: Arc<Passwords>,
    /// A random number that distinguishes this cache's sequence numbers from those before a restart.
    epoch: u64,
    /// Shared with earlier versions of this cache, which password checks in progress may still use.
    entries: Arc<Mutex<CacheEntries>>,
}

#[derive(Default)]
struct CacheEntries {
    /// The current users and their password hashes. Every cached HMAC tag was computed from one of them.
    passwords: Arc<Passwords>,
    /// The HMAC tag of each user's verified password, with its sequence number.
    tags: BTreeMap<Arc<str>, (Digest, u64)>,
    /// The keys of `tags` by their sequence numbers, which follow the order of insertion.
    order: BTreeMap<u64, Arc<str>>,
    last_sequence: u64,
}

/// A cursor for fetching another member's password cache in pages. The default is the start.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct PasswordTagCursor {
    epoch: u64,
    sequence: u64,
}

/// One page of a password cache. Members of different versions exchange it, so its layout is fixed.
#[derive(Default, Serialize, Deserialize)]
pub struct PasswordTagPage {
    tags: Vec<PasswordTagEntry>,
    /// The cursor for fetching the next page.
    pub next: PasswordTagCursor,
    pub has_more: bool,
}

#[derive(Serialize, Deserialize)]
struct PasswordTagEntry {
    user: String,
    /// Identifies the stored hash without revealing it.
    fingerprint: Digest,
    tag: Digest,
}

impl PasswordCache {
    pub(super) fn new(passwords: Arc<Passwords>) -> Self {
        let entries =
            Arc::new(Mutex::new(CacheEntries { passwords: passwords.clone(), ..CacheEntries::default() }));
        // If the RNG fails, the epoch is 0. Other members then merely miss some entries after a restart.
        PasswordCache { passwords, epoch: getrandom::u64().unwrap_or_default(), entries }
    }

    /// The version of this cache for `passwords`, without the entries of the `changed` users.
    pub(super) fn updated(&self, passwords: Arc<Passwords>, changed: &BTreeSet<String>) -> Self {
        let mut entries = self.entries();
        entries.passwords = passwords.clone();
        for user in changed {
            if let Some((_, sequence)) = entries.tags.remove(&**user) {
                entries.order.remove(&sequence);
            }
        }
        PasswordCache { passwords, epoch: self.epoch, entries: self.entries.clone() }
    }

    /// Records `password` as verified for `user`.
    pub(super) fn add(&self, user: &str, password: &[u8]) {
        let tag = self.tag(user, password);
        let mut entries = self.entries();
        if entries.passwords.hash_of(user) == self.passwords.hash_of(user) {
            entries.insert(user, tag);
        }
    }

    /// Whether `password` is the verified password of `user`.
    pub(super) fn has(&self, user: &str, password: &[u8]) -> bool {
        let known = self.entries().tags.get(user).copied();
        known.is_some_and(|(known, _)| known.ct_eq(&self.tag(user, password)).into())
    }

    /// The number of users with a cached password.
    pub fn users(&self) -> usize {
        self.entries().tags.len()
    }

    /// The next page of cache entries after `cursor`, including imported ones. `None` if there are none.
    pub fn export(&self, cursor: PasswordTagCursor) -> Option<PasswordTagPage> {
        let entries = self.entries();
        let after = if cursor.epoch == self.epoch { cursor.sequence } else { 0 };
        let (mut page, mut bytes) = (PasswordTagPage::default(), 0);
        for (sequence, user) in entries.order.range(after.saturating_add(1)..) {
            if bytes >= PAGE_BYTES {
                page.has_more = true;
                break;
            }
            bytes += user.len() + 2 * PROOF_BYTES;
            page.next = PasswordTagCursor { epoch: self.epoch, sequence: *sequence };
            if let Some(fingerprint) = entries.fingerprint(user) {
                page.tags.push(PasswordTagEntry {
                    user: user.to_string(),
                    fingerprint,
                    tag: entries.tags[user].0,
                });
            }
        }
        (bytes > 0).then_some(page)
    }

    /// Caches the entries of another member's `page`, for users who are not cached yet and have the same
    /// stored hash here. Returns false if a hash differs, so a retry after a user change may add more.
    pub fn import(&self, page: &PasswordTagPage) -> bool {
        let (mut entries, mut all_match) = (self.entries(), true);
        for PasswordTagEntry { user, fingerprint, tag } in &page.tags {
            if entries.fingerprint(user) != Some(*fingerprint) {
                all_match = false;
            } else if !entries.tags.contains_key(&**user) {
                entries.insert(user, *tag);
            }
        }
        all_match
    }

    fn tag(&self, user: &str, password: &[u8]) -> Digest {
        let stored = self.passwords.hash_of(user).unwrap_or_default();
        Secret::from_bytes("quorate password tag").prove(&[stored.as_bytes(), user.as_bytes(), password])
    }

    fn entries(&self) -> MutexGuard<'_, CacheEntries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CacheEntries {
    fn insert(&mut self, user: &str, tag: Digest) {
        if let Some((known, _)) = self.tags.get_mut(user) {
            *known = tag;
            return;
        }
        let user: Arc<str> = user.into();
        self.last_sequence += 1;
        self.tags.insert(user.clone(), (tag, self.last_sequence));
        self.order.insert(self.last_sequence, user);
    }

    fn fingerprint(&self, user: &str) -> Option<Digest> {
        let stored = self.passwords.hash_of(user)?;
        Some(Secret::from_bytes("quorate hash fingerprint").prove(&[stored.as_bytes(), user.as_bytes()]))
    }
}

impl fmt::Debug for PasswordCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordCache")
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, PasswordCache, PasswordTagCursor, Passwords};

    fn passwords(users: &[&str], hash: &str) -> Arc<Passwords> {
        Arc::new(Passwords::default().overlaid(users.iter().map(|user| (*user, Some(hash.to_owned())))))
    }

    /// A cache in which all `users` have logged in with the password `one`.
    fn warm(users: &[&str]) -> PasswordCache {
        let cache = PasswordCache::new(passwords(users, "hash"));
        users.iter().for_each(|user| cache.add(user, b"one"));
        cache
    }

    #[test]
    fn only_the_last_verified_password_is_cached() {
        let cache = warm(&["alice"]);
        assert!(cache.has("alice", b"one"));
        assert!(!cache.has("alice", b"on") && !cache.has("alic", b"eone"));
        cache.add("alice", b"two");
        assert!(cache.has("alice", b"two") && !cache.has("alice", b"one"));
    }

    #[test]
    fn stale_member_cannot_restore_a_changed_or_removed_password() {
        let stale = warm(&["alice", "bob"]);
        let mut page = stale.export(PasswordTagCursor::default()).expect("two tags");
        let current = stale.updated(passwords(&["alice"], "new"), &["alice".into(), "bob".into()].into());
        assert!(!current.import(&page));
        stale.add("alice", b"one");
        assert!(current.users() == 0 && current.export(PasswordTagCursor::default()).is_none());
        page.tags[0].fingerprint = current.entries().fingerprint("alice").expect("a user");
        current.import(&page);
        assert!(!current.has("alice", b"one"), "the tag itself is bound to the stored hash");
    }

    #[test]
    fn tags_are_paged_and_do_not_circulate() {
        let names: Vec<String> = (0..1_000).map(|number| format!("device-{number}")).collect();
        let users: Vec<&str> = names.iter().map(String::as_str).collect();
        let (from, to) = (warm(&users), PasswordCache::new(passwords(&users, "hash")));
        let (mut cursor, mut has_more) = (PasswordTagCursor::default(), Vec::new());
        while let Some(page) = from.export(cursor) {
            assert!(to.import(&page));
            cursor = page.next;
            has_more.push(page.has_more);
        }
        assert_eq!(has_more, [true, true, false]);
        assert!(users.iter().all(|user| to.has(user, b"one")));
        from.import(&to.export(PasswordTagCursor::default()).expect("imported tags are passed on"));
        assert!(from.export(cursor).is_none());
        assert!(warm(&["alice"]).export(cursor).is_some(), "a restart invalidates the cursor");
    }
}
