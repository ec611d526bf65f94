//! Checkers of per-client state: sessions, subscriptions, wills and access rules.

pub(super) mod access;
pub(super) mod owners;
pub(super) mod sessions;
pub(super) mod subscriptions;
pub(super) mod takeover;
pub(super) mod wills;
