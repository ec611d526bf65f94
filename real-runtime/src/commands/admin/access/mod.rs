//! The commands for users, access rules, bans, revoked certificates, limits and reloads.

pub(in crate::commands) mod acl;
pub(in crate::commands) mod bans;
pub(in crate::commands) mod limits;
pub(in crate::commands) mod reload;
pub(in crate::commands) mod revocations;
pub(in crate::commands) mod shared;
mod user_import;
pub(in crate::commands) mod users;
