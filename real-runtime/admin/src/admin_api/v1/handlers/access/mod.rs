//! The routes for users, access rules, bans, revoked certificates, limits, reloads, and the definitions
//! of bridges and alert destinations.

pub(in crate::admin_api::v1) mod acl;
pub(in crate::admin_api::v1) mod bans;
pub(super) mod commit;
pub(in crate::admin_api::v1) mod definitions;
pub(in crate::admin_api::v1) mod limits;
pub(in crate::admin_api::v1) mod monitoring;
pub(in crate::admin_api::v1) mod qos0_upgrades;
pub(in crate::admin_api::v1) mod reload;
pub(in crate::admin_api::v1) mod revocations;
pub(in crate::admin_api::v1) mod transfer;
pub(in crate::admin_api::v1) mod users;
