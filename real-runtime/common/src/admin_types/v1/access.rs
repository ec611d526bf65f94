//! Users, access rules, bans, revoked certificates, run-time limits and configuration reloads.

use super::List;
use super::devices::DeviceEvent;
use crate::config::{AclAccess, AclAction};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The location of a user, rule or limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SettingSource {
    /// The replicated settings, which apply on all nodes.
    Cluster,
    /// A file of the node that served the request.
    File,
}

/// The result of a committed change of the replicated settings.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SettingsChanged {
    /// The identifier of a new rule, or the fingerprint of a revoked key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The number of sessions that were deleted with a user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_sessions: Option<u64>,
    /// The number of messages that were queued for the deleted sessions, or for groups without another member.
    /// Absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_messages: Option<u64>,
    /// Consequences that the administrator may not expect.
    pub warnings: Vec<String>,
}

/// The sessions and messages that a removal of a user would delete.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct UserSessions {
    /// The number of the user's sessions. Null if a node did not respond.
    pub sessions: Option<u64>,
    /// The number of messages that are queued for them, or for groups without another member. Null if a node did
    /// not respond.
    pub messages: Option<u64>,
}

/// A user with a password.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct User {
    pub name: String,
    pub source: SettingSource,
    /// Whether the user can log in with SCRAM-SHA-256.
    pub scram: bool,
    /// Whether the replicated settings override an entry of the password file.
    pub overrides_file: bool,
    /// Whether the user was removed. A removed user is listed only while the password file still has
    /// an entry, which has no effect.
    pub is_removed: bool,
    /// With `logins=true`, the last accepted login, if one is recorded. The detail is the client identifier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_login: Option<DeviceEvent>,
}

/// Selects a page of users.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UsersQuery {
    /// A part of the name, in any case.
    pub search: Option<String>,
    /// Adds each user's last login, for which the node asks all members.
    pub logins: Option<bool>,
    /// The maximum number of items: 1 to 1000, by default 100.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// One page of users.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct UserPage {
    #[serde(flatten)]
    pub list: List<User>,
    /// Whether the node checks passwords. If not, adding the first user turns the check on permanently.
    pub passwords_required: bool,
}

/// A user name and a new password.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserPassword {
    pub name: String,
    pub password: String,
    /// Whether the user can also log in with SCRAM-SHA-256. By default false for a new user, and
    /// unchanged for an existing one.
    pub scram: Option<bool>,
}

/// Maximum number of users in a [`UserImport`].
pub const IMPORTED_USERS_MAX: usize = 10_000;

/// Users that are added in one commit. Repeating a request has no further effect.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserImport {
    /// Up to 10,000 new users.
    pub users: Vec<HashedUser>,
}

/// A user name and a password hash.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HashedUser {
    pub name: String,
    /// The hash, as in a password file.
    pub hash: String,
}

/// Selects a user.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserQuery {
    /// The user name.
    pub name: String,
}

/// An access rule to add, with the fields of an `[[acl]]` table.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRule {
    /// The user names that the rule applies to; `*` matches any text. By default, all clients.
    pub user: Option<String>,
    /// true: only clients without a user name. false: only clients with a user name.
    pub anonymous: Option<bool>,
    /// The client identifiers that the rule applies to; `*` matches any text.
    pub client: Option<String>,
    pub access: AclAccess,
    pub action: AclAction,
    /// The topic filter. `%c` expands to the client identifier and `%u` to the user name.
    pub filter: String,
    /// The position among the replicated rules, from 1. By default, after the last one.
    pub position: Option<usize>,
}

/// An access rule in effect.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Rule {
    /// The position in the order of evaluation, from 1.
    pub position: usize,
    /// The identifier of a replicated rule. Null for a rule of the configuration file.
    pub id: Option<u64>,
    pub source: SettingSource,
    pub user: Option<String>,
    /// Whether the rule applies only to clients without a user name.
    pub anonymous: bool,
    pub client: Option<String>,
    pub access: AclAccess,
    pub action: AclAction,
    pub filter: String,
}

/// One page of access rules, in the order of evaluation.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RulePage {
    #[serde(flatten)]
    pub list: List<Rule>,
    /// The decision if no rule matches. Adding the first rule changes it to `deny` permanently.
    pub default: AclAccess,
}

/// Selects a replicated rule.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RuleQuery {
    /// The rule's identifier.
    pub id: u64,
}

/// A client and a topic to test the access rules with.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AclTestQuery {
    /// The user name. Absent or empty for an anonymous client.
    pub user: Option<String>,
    /// A topic name, or a topic filter.
    pub topic: String,
    /// The client identifier.
    pub client: Option<String>,
}

/// The decisions of the access rules for one client and topic.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AclTest {
    /// Null if the topic is a filter, to which no client can publish.
    pub publish: Option<AclDecision>,
    pub subscribe: AclDecision,
    /// Circumstances, such as a ban, that can override these access decisions.
    pub warnings: Vec<String>,
}

/// The decision for one operation.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AclDecision {
    pub allowed: bool,
    /// The rule that decides. Null if no rule matches.
    pub rule: Option<Rule>,
}

/// The clients of a ban. Exactly one field must be set.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BanTarget {
    /// A client identifier.
    pub client: Option<String>,
    /// A user name.
    pub user: Option<String>,
    /// An IP address, or a network such as `10.0.0.0/8`.
    pub address: Option<String>,
}

/// A ban to add or replace. Exactly one of `client`, `user` and `address` must be set.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewBan {
    /// A client identifier.
    pub client: Option<String>,
    /// A user name.
    pub user: Option<String>,
    /// An IP address, or a network such as `10.0.0.0/8`.
    pub address: Option<String>,
    /// The duration in seconds. By default, the ban lasts until it is removed.
    pub duration_s: Option<u32>,
    /// A note for administrators, of at most 1000 bytes. Clients do not see it.
    pub reason: Option<String>,
}

/// An active ban. Exactly one of `client`, `user` and `address` is set.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Ban {
    pub client: Option<String>,
    pub user: Option<String>,
    pub address: Option<String>,
    /// The end of the ban, as Unix time in milliseconds. Null for a permanent ban.
    pub until_ms: Option<u64>,
    pub reason: Option<String>,
}

/// A certificate whose key is to be revoked.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRevocation {
    /// The certificate in PEM format. If a chain is given, only its first certificate is used.
    pub certificate: String,
}

/// A revoked key.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Revocation {
    /// The SHA-256 digest of the key's `SubjectPublicKeyInfo`, in hexadecimal.
    pub fingerprint: String,
    /// The subject of the revoked certificate.
    pub subject: String,
    /// The Unix time of the revocation, in milliseconds.
    pub time_ms: u64,
}

/// Selects a revocation.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevocationQuery {
    /// The fingerprint of the revoked key.
    pub fingerprint: String,
}

/// An option of `[protection]` that can change at run time.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Limit {
    pub name: String,
    /// The value in effect. 0 means no limit.
    pub value: u32,
    pub source: SettingSource,
    /// The value of this node's configuration.
    pub file_value: u32,
}

/// The new value of a limit.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LimitChange {
    pub name: String,
    /// 0 means no limit. Null or absent: each node's configuration applies again.
    pub value: Option<u32>,
}

/// The result of a reload on all members.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReloadReport {
    pub nodes: Vec<NodeReload>,
}

/// The result of a reload on one node.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodeReload {
    pub node: u32,
    /// The options whose values in the file differ from those that the node had loaded.
    pub changes: Vec<OptionChange>,
    /// The other files that were read again: `passwords`, `certificates`, and changed `tokens`.
    pub reloaded: Vec<String>,
    /// The reasons why the node did not respond, or could not use a file.
    pub errors: Vec<String>,
    /// The changes in the password file that replicated users override, and revocations that were dropped.
    pub warnings: Vec<String>,
}

/// A changed option. Its value is omitted, because it may be secret.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OptionChange {
    /// The name, as in `limits.receive_max`.
    pub option: String,
    pub effect: ReloadEffect,
}

/// The effect of a changed option.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReloadEffect {
    /// The new value is in effect.
    Applied,
    /// The old value stays in effect until the node restarts.
    NeedsRestart,
    /// A replicated limit overrides the new value.
    Overridden,
    /// The old value stays in effect because of an error.
    Failed,
}
