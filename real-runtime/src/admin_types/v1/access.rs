//! Users, access rules, bans, revoked certificates, run-time limits and configuration reloads.

use super::List;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The location of a user, rule or limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SettingSource {
    /// The replicated settings, which apply on all nodes.
    Cluster,
    /// A file of the node that served the request.
    File,
}

/// The result of a committed change of the replicated settings.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct SettingsChanged {
    /// The identifier of a new rule, or the fingerprint of a revoked key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<String>,
    /// The number of sessions that were deleted with a user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) deleted_sessions: Option<u64>,
    /// Consequences that the administrator may not expect.
    pub(crate) warnings: Vec<String>,
}

/// A user with a password.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) source: SettingSource,
    /// Whether the user can log in with SCRAM-SHA-256.
    pub(crate) scram: bool,
    /// Whether the replicated settings override an entry of the password file.
    pub(crate) overrides_file: bool,
    /// Whether the user was removed. A removed user is listed only while the password file still has
    /// an entry, which has no effect.
    pub(crate) is_removed: bool,
}

/// One page of users.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct UserPage {
    #[serde(flatten)]
    pub(crate) list: List<User>,
    /// Whether the node checks passwords. If not, the first user turns the check on permanently.
    pub(crate) passwords_required: bool,
}

/// A user name and a new password.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct UserPassword {
    pub(crate) name: String,
    pub(crate) password: String,
    /// Whether the user can also log in with SCRAM-SHA-256. By default false for a new user, and
    /// unchanged for an existing one.
    pub(crate) scram: Option<bool>,
}

/// Selects a user.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct UserQuery {
    /// The user name.
    pub(crate) name: String,
}

/// Whether a rule allows or denies.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RuleAccess {
    Allow,
    Deny,
}

/// The operations that a rule applies to.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RuleAction {
    Publish,
    Subscribe,
    All,
}

/// An access rule to add, with the fields of an `[[acl]]` table.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewRule {
    /// The user names that the rule applies to; `*` matches any text. By default, all clients.
    pub(crate) user: Option<String>,
    /// true: only clients without a user name. false: only clients with a user name.
    pub(crate) anonymous: Option<bool>,
    /// The client identifiers that the rule applies to; `*` matches any text.
    pub(crate) client: Option<String>,
    pub(crate) access: RuleAccess,
    pub(crate) action: RuleAction,
    /// The topic filter. `%c` expands to the client identifier and `%u` to the user name.
    pub(crate) filter: String,
    /// The position among the replicated rules, from 1. By default, after the last one.
    pub(crate) position: Option<usize>,
}

/// An access rule in effect.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Rule {
    /// The position in the order of evaluation, from 1.
    pub(crate) position: usize,
    /// The identifier of a replicated rule. Null for a rule of the configuration file.
    pub(crate) id: Option<u64>,
    pub(crate) source: SettingSource,
    pub(crate) user: Option<String>,
    /// Whether the rule applies only to clients without a user name.
    pub(crate) anonymous: bool,
    pub(crate) client: Option<String>,
    pub(crate) access: RuleAccess,
    pub(crate) action: RuleAction,
    pub(crate) filter: String,
}

/// One page of access rules, in the order of evaluation.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct RulePage {
    #[serde(flatten)]
    pub(crate) list: List<Rule>,
    /// The decision if no rule matches. The first rule changes it to `deny` permanently.
    pub(crate) default: RuleAccess,
}

/// Selects a replicated rule.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RuleQuery {
    /// The rule's identifier.
    pub(crate) id: u64,
}

/// A client and a topic to test the access rules with.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct AclTestQuery {
    /// The user name. Absent or empty for an anonymous client.
    pub(crate) user: Option<String>,
    /// A topic name, or a topic filter.
    pub(crate) topic: String,
    /// The client identifier.
    pub(crate) client: Option<String>,
}

/// The decisions of the access rules for one client and topic.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct AclTest {
    /// Null if the topic is a filter, to which no client can publish.
    pub(crate) publish: Option<AclDecision>,
    pub(crate) subscribe: AclDecision,
    /// Circumstances that can change the outcome, such as a ban.
    pub(crate) warnings: Vec<String>,
}

/// The decision for one operation.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct AclDecision {
    pub(crate) allowed: bool,
    /// The rule that decides. Null if no rule matches.
    pub(crate) rule: Option<Rule>,
}

/// The clients of a ban. Exactly one field must be set.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct BanTarget {
    /// A client identifier.
    pub(crate) client: Option<String>,
    /// A user name.
    pub(crate) user: Option<String>,
    /// An IP address, or a network such as `10.0.0.0/8`.
    pub(crate) address: Option<String>,
}

/// A ban to add or replace. Exactly one of `client`, `user` and `address` must be set.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewBan {
    /// A client identifier.
    pub(crate) client: Option<String>,
    /// A user name.
    pub(crate) user: Option<String>,
    /// An IP address, or a network such as `10.0.0.0/8`.
    pub(crate) address: Option<String>,
    /// The duration in seconds. By default, the ban lasts until it is removed.
    pub(crate) duration_s: Option<u32>,
    /// A note for administrators, of at most 1000 bytes. Clients do not see it.
    pub(crate) reason: Option<String>,
}

/// An active ban. Exactly one of `client`, `user` and `address` is set.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Ban {
    pub(crate) client: Option<String>,
    pub(crate) user: Option<String>,
    pub(crate) address: Option<String>,
    /// The end of the ban, as Unix time in milliseconds. Null for a permanent ban.
    pub(crate) until_ms: Option<u64>,
    pub(crate) reason: Option<String>,
}

/// A certificate whose key is to be revoked.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewRevocation {
    /// The certificate in PEM format. Of a chain, the first certificate counts.
    pub(crate) certificate: String,
}

/// A revoked key.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Revocation {
    /// The SHA-256 digest of the key's `SubjectPublicKeyInfo`, in hexadecimal.
    pub(crate) fingerprint: String,
    /// The subject of the revoked certificate.
    pub(crate) subject: String,
    /// The Unix time of the revocation, in milliseconds.
    pub(crate) time_ms: u64,
}

/// Selects a revocation.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RevocationQuery {
    /// The fingerprint of the revoked key.
    pub(crate) fingerprint: String,
}

/// An option of `[protection]` that can change at run time.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Limit {
    pub(crate) name: String,
    /// The value in effect. 0 means no limit.
    pub(crate) value: u32,
    pub(crate) source: SettingSource,
    /// The value of this node's configuration.
    pub(crate) file_value: u32,
}

/// The new value of a limit.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct LimitChange {
    pub(crate) name: String,
    /// 0 means no limit. Null or absent: each node's configuration applies again.
    pub(crate) value: Option<u32>,
}

/// The result of a reload on all members.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ReloadReport {
    pub(crate) nodes: Vec<NodeReload>,
}

/// The result of a reload on one node.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct NodeReload {
    pub(crate) node: u32,
    /// The options whose values in the file differ from those that the node had loaded.
    pub(crate) changes: Vec<OptionChange>,
    /// The other files that were read again: `passwords`, `certificates`, and changed `tokens`.
    pub(crate) reloaded: Vec<String>,
    /// The reasons why the node did not respond, or could not use a file.
    pub(crate) errors: Vec<String>,
    /// The changes in the password file that replicated users override.
    pub(crate) warnings: Vec<String>,
}

/// A changed option. Its value is omitted, because it may be secret.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct OptionChange {
    /// The name, as in `limits.receive_max`.
    pub(crate) option: String,
    pub(crate) effect: ReloadEffect,
}

/// The effect of a changed option.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ReloadEffect {
    /// The new value is in effect.
    Applied,
    /// The old value stays in effect until the node restarts.
    NeedsRestart,
    /// A replicated limit overrides the new value.
    Overridden,
    /// The old value stays in effect because of an error.
    Failed,
}
