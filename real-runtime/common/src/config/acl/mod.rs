//! The access control list (ACL). Selects the rules that apply to a client by its user name and
//! client identifier, and converts them to the core's permissions.

mod list;
mod namespaces;
mod shadowing;

pub use list::AccessList;
pub use shadowing::{overridden_denial_warning, shadow_warning, shadowed_rules};

use crate::config::schema::{HasSection, SectionDoc, section};
use broker_core::TopicFilter;
use broker_core::auth::{AclEntry, Action, Permissions};
use broker_core::internal::topic::name::TopicError;
use bytestring::ByteString;
use namespaces::{has_placeholder, invaded_rule};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// One `[[acl]]` table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "AclTable", into = "AclTable")]
pub struct AclRule {
    /// The user names that the rule applies to: a literal name, or a pattern with `*` wildcards.
    /// `None` matches every client. `anonymous = true` in the file is stored here as a sentinel
    /// that is not a valid user name.
    pub user: Option<String>,
    /// The client identifiers that the rule applies to: a literal, or a pattern with `*` wildcards.
    /// `None` matches every client.
    pub client: Option<String>,
    /// Whether the rule allows or denies.
    pub access: AclAccess,
    /// The actions that the rule applies to.
    pub action: AclAction,
    /// The topic filter that the rule applies to. `%c` is replaced by the client identifier and
    /// `%u` by the user name.
    pub filter: String,
}

/// The value of [`AclRule::user`] that matches clients without a user name. MQTT strings cannot
/// contain U+0000. \[MQTT-1.5.4-2\]
pub const ANONYMOUS: &str = "\0anonymous";

section! {
    name = "acl";

    /// Access rules for publishing and subscribing. Each `[[acl]]` table is one rule; the first
    /// matching rule decides, and if no rule matches, access is denied. Without any rules
    /// everything is allowed. A will counts as a publish. The rules are reloaded on SIGHUP and also
    /// apply to connected clients.
    ///
    /// This is the serialized form of an [`AclRule`]. It has `anonymous` in place of the
    /// [`ANONYMOUS`] user.
    #[derive(Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct AclTable {
        /// The user names that the rule applies to; `*` matches any text. If omitted, all clients
        /// match.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[example = "\"sensor-*\""]
        user: Option<String>,
        /// true: the rule applies only to clients without a user name. false: only to clients with
        /// a user name. If omitted, both. A name not authenticated by a password or certificate
        /// counts as no name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[example = "false"]
        anonymous: Option<bool>,
        /// The client identifiers that the rule applies to; `*` matches any text. If omitted, all
        /// clients match.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[example = "\"*\""]
        client: Option<String>,
        /// "allow" or "deny".
        #[example = "\"allow\""]
        access: AclAccess,
        /// "publish", "subscribe" or "all".
        #[example = "\"publish\""]
        action: AclAction,
        /// The topics that the rule applies to. `%c` expands to the client identifier and `%u` to
        /// the user name. The rule is skipped if the client has not supplied the required value. If
        /// that value contains `/`, or would select other clients' topics, the rule can deny but not allow. If an
        /// applied rule would get `+` or `#`, the client is refused.
        #[example = "\"sensors/%u/#\""]
        filter: String,
    }
}

impl HasSection for AclRule {
    const SECTION: SectionDoc = AclTable::SECTION;
}

impl TryFrom<AclTable> for AclRule {
    type Error = &'static str;

    fn try_from(table: AclTable) -> Result<Self, Self::Error> {
        let AclTable { anonymous, user, client, access, action, filter } = table;
        let user = match (anonymous, user) {
            (Some(true), Some(_)) => return Err("a rule with `anonymous = true` cannot also have `user`"),
            (Some(true), None) if filter.contains("%u") => {
                return Err(
                    "a rule with `anonymous = true` cannot use `%u`, because its clients have no user name",
                );
            }
            (Some(true), None) => Some(ANONYMOUS.to_owned()),
            (Some(false), None) => Some("*".to_owned()),
            (_, user) => user,
        };
        Ok(AclRule { user, client, access, action, filter })
    }
}

impl From<AclRule> for AclTable {
    fn from(rule: AclRule) -> Self {
        let AclRule { user, client, access, action, filter } = rule;
        let anonymous = (user.as_deref() == Some(ANONYMOUS)).then_some(true);
        AclTable { anonymous, user: user.filter(|_| anonymous.is_none()), client, access, action, filter }
    }
}

/// Whether a rule allows or denies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "RuleAccess")]
pub enum AclAccess {
    Allow,
    Deny,
}

/// The operations that a rule applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "RuleAction")]
pub enum AclAction {
    Publish,
    Subscribe,
    All,
}

/// Error: substituting a client identifier or user name would change the meaning of a rule's
/// filter. The name contains `+` or `#`, or makes `$share` or `$SYS` the first level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnsafeName;

/// The result of substituting a client's names into a rule.
enum RuleExpansion<'a> {
    Filter(TopicFilter),
    /// The filter needs a name that the client did not provide.
    MissingName,
    /// The rule would allow topics that are not the client's own. Has the filter of the rule for their owners, if any.
    Ambiguous(Option<&'a str>),
}

/// A rule that cannot be applied to a client because of its identifier or user name.
#[derive(Debug)]
pub struct NameProblem<'a> {
    filter: &'a str,
    /// True if the client's identifier or user name is so unsafe in this rule's filter that the client may
    /// not connect. False if the rule is merely skipped for this client.
    pub refuses_client: bool,
    /// The filter of the rule that gives the same topics to other clients, if that is the cause.
    invaded: Option<&'a str>,
}

impl fmt::Display for NameProblem<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let effect = if self.refuses_client { "refuses" } else { "is skipped for" };
        write!(
            f,
            "the [[acl]] rule for `{}` {effect} this client, whose identifier or user name ",
            self.filter
        )?;
        match self.invaded {
            Some(other) => write!(f, "would select the topics of other clients under `{other}`"),
            None if self.refuses_client => {
                f.write_str("would insert '+', '#', $share or $SYS into the filter")
            }
            None => f.write_str("would insert '/' into the filter, or '$' at its start"),
        }
    }
}

/// The error returned when the filter of a rule is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFilter {
    #[error("{0}")]
    Syntax(TopicError),
    /// The filter is a shared subscription.
    #[error("rules apply to topics, so omit the '$share/NAME/' prefix")]
    Shared,
}

impl AclAction {
    fn actions(self) -> &'static [Action] {
        match self {
            AclAction::Publish => &[Action::Publish],
            AclAction::Subscribe => &[Action::Subscribe],
            AclAction::All => &[Action::Publish, Action::Subscribe],
        }
    }
}

impl AclRule {
    /// The user name, if the rule applies to exactly one user.
    pub fn only_user(&self) -> Option<&str> {
        self.user.as_deref().filter(|user| *user != ANONYMOUS && !user.contains('*'))
    }

    /// Validates the filter, with dummy names substituted for `%c` and `%u`.
    pub fn check(&self) -> Result<(), InvalidFilter> {
        let filter = self.filter.replace("%c", "c").replace("%u", "u");
        let filter = TopicFilter::parse(&ByteString::from(filter)).map_err(InvalidFilter::Syntax)?;
        match filter.share() {
            Some(_) => Err(InvalidFilter::Shared),
            None => Ok(()),
        }
    }

    #[inline]
    fn selects(&self, client_id: &str, user: Option<&str>) -> bool {
        let matches_user = match self.user.as_deref() {
            None => true,
            Some(ANONYMOUS) => user.is_none(),
            Some(pattern) => user.is_some_and(|user| glob(pattern, user)),
        };
        matches_user && self.client.as_deref().is_none_or(|pattern| glob(pattern, client_id))
    }

    /// The topics of this rule of `acl` for a client that it selects. A denial only removes rights, so it is
    /// never ambiguous.
    fn expand<'a>(
        &self,
        acl: &'a [AclRule],
        client_id: &str,
        user: Option<&str>,
    ) -> Result<RuleExpansion<'a>, UnsafeName> {
        let allows = self.access == AclAccess::Allow;
        // With `dev/%c/#`, the topics of `a/b` are among those of `a`.
        let adds_levels = |placeholder, name: &str| name.contains('/') && self.filter.contains(placeholder);
        if allows && (adds_levels("%c", client_id) || adds_levels("%u", user.unwrap_or_default())) {
            return Ok(RuleExpansion::Ambiguous(None));
        }
        let Some(filter) = self.filter_for(client_id, user)? else { return Ok(RuleExpansion::MissingName) };
        // Topics such as `$bridge` belong to the broker, and `#` does not archive them.
        if allows && filter.as_str().starts_with('$') && !self.filter.starts_with('$') {
            return Ok(RuleExpansion::Ambiguous(None));
        }
        Ok(match invaded_rule(self, filter.as_str(), acl) {
            Some(other) => RuleExpansion::Ambiguous(Some(&other.filter)),
            None => RuleExpansion::Filter(filter),
        })
    }

    /// Expands this rule of `acl` for one client and appends the resulting core rules to `into`. Appends
    /// nothing if the rule does not apply to the client.
    ///
    /// # Errors
    /// As for [`permissions`].
    #[inline]
    pub fn rules_for(
        &self,
        acl: &[AclRule],
        client_id: &str,
        user: Option<&str>,
        into: &mut Vec<AclEntry>,
    ) -> Result<(), UnsafeName> {
        if self.selects(client_id, user)
            && let RuleExpansion::Filter(filter) = self.expand(acl, client_id, user)?
        {
            into.extend(self.entries(filter));
        }
        Ok(())
    }

    /// The core rules for the expanded `filter`.
    fn entries(&self, filter: TopicFilter) -> impl Iterator<Item = AclEntry> {
        let allow = self.access == AclAccess::Allow;
        self.action.actions().iter().map(move |&action| AclEntry { allow, action, filter: filter.clone() })
    }

    /// The filter with `%c` and `%u` substituted. `None` if the filter needs a name that the client
    /// did not provide.
    fn filter_for(&self, client_id: &str, user: Option<&str>) -> Result<Option<TopicFilter>, UnsafeName> {
        let mut text = String::with_capacity(self.filter.len());
        let mut rest = self.filter.as_str();
        while let Some(at) = rest.find('%') {
            text.push_str(&rest[..at]);
            let name = match rest.as_bytes().get(at + 1) {
                Some(b'c') => client_id,
                Some(b'u') => user.unwrap_or_default(),
                _ => {
                    text.push('%');
                    rest = &rest[at + 1..];
                    continue;
                }
            };
            if name.is_empty() {
                return Ok(None);
            }
            // Reject wildcards in the substituted name. Otherwise a client named "+"
            // would gain access to every other client's topics.
            if name.contains(['+', '#']) {
                return Err(UnsafeName);
            }
            text.push_str(name);
            rest = &rest[at + 2..];
        }
        text.push_str(rest);
        // For a client called "$share", `%c/data/#` would be a shared subscription to `#`.
        let is_reserved = |filter: &str| matches!(filter.split('/').next(), Some("$share" | "$SYS"));
        if is_reserved(&text) && !is_reserved(&self.filter) {
            return Err(UnsafeName);
        }
        TopicFilter::parse(&ByteString::from(text)).map(Some).map_err(|_| UnsafeName)
    }
}

/// The permissions of one client under `acl`. An empty list allows everything. Otherwise, anything
/// that no rule allows is denied.
///
/// # Errors
/// If substituting the client identifier or user name would change the meaning of a rule's filter.
pub fn permissions(acl: &[AclRule], client_id: &str, user: Option<&str>) -> Result<Permissions, UnsafeName> {
    AccessList::new(acl.into()).permissions(client_id, user)
}

/// The permissions of `user` outside MQTT, where no client identifier vouches for anything. A rule that
/// depends on the identifier allows nothing. A denial applies if it covers `forced_id`, the start of the
/// identifiers that this user must have.
///
/// # Errors
/// As for [`permissions`].
pub fn reader_permissions(
    acl: &[AclRule],
    forced_id: &str,
    user: Option<&str>,
) -> Result<Permissions, UnsafeName> {
    let needs_id =
        |rule: &AclRule| rule.filter.contains("%c") || rule.client.as_ref().is_some_and(|it| it != "*");
    let mut rules = Vec::new();
    for rule in acl.iter().filter(|rule| rule.access == AclAccess::Deny || !needs_id(rule)) {
        rule.rules_for(acl, forced_id, user, &mut rules)?;
    }
    rules.retain(|rule| rule.action == Action::Subscribe);
    Ok(Permissions { rules: rules.into(), otherwise: acl.is_empty() })
}

/// Finds the first rule under which this client identifier or user name gets the client refused, or else the
/// first rule that is skipped because of them.
pub fn explain_names<'a>(acl: &'a [AclRule], client_id: &str, user: Option<&str>) -> Option<NameProblem<'a>> {
    let mut skipped = None;
    for rule in acl.iter().filter(|rule| has_placeholder(&rule.filter) && rule.selects(client_id, user)) {
        let problem = |refuses_client, invaded| NameProblem { filter: &rule.filter, refuses_client, invaded };
        match rule.expand(acl, client_id, user) {
            Err(UnsafeName) => return Some(problem(true, None)),
            Ok(RuleExpansion::Ambiguous(invaded)) => _ = skipped.get_or_insert(problem(false, invaded)),
            Ok(RuleExpansion::Filter(_) | RuleExpansion::MissingName) => {}
        }
    }
    skipped
}

/// Whether `text` matches `pattern`, in which `*` matches any sequence of characters.
#[inline]
fn glob(pattern: &str, text: &str) -> bool {
    let mut pieces = pattern.split('*');
    let first = pieces.next().unwrap_or_default();
    let Some(mut rest) = text.strip_prefix(first) else { return false };
    let Some(last) = pieces.next_back() else { return rest.is_empty() };
    for piece in pieces {
        let Some(at) = rest.find(piece) else { return false };
        rest = &rest[at + piece.len()..];
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    use super::{AclAccess, AclAction, AclRule, UnsafeName, glob, permissions};
    use broker_core::TopicName;
    use broker_core::auth::Action;
    use bytestring::ByteString;

    fn rule(user: Option<&str>, access: AclAccess, action: AclAction, filter: &str) -> AclRule {
        AclRule { user: user.map(str::to_owned), client: None, access, action, filter: filter.to_owned() }
    }

    fn topic(text: &str) -> TopicName {
        TopicName::parse(ByteString::from(text)).expect("a valid topic")
    }

    #[test]
    fn empty_acl_allows_all_and_other_acls_deny_by_default() {
        let all = permissions(&[], "c1", None).expect("an empty ACL");
        assert!(all.allows(Action::Publish, &topic("a")));
        let one = [rule(None, AclAccess::Allow, AclAction::Publish, "a")];
        let some = permissions(&one, "c1", None).expect("no name in the rule");
        assert!(some.allows(Action::Publish, &topic("a")));
        assert!(!some.allows(Action::Subscribe, &topic("a")));
        assert!(!some.allows(Action::Publish, &topic("b")));
    }

    #[test]
    fn first_matching_rule_wins() {
        let acl = [
            rule(Some("alice"), AclAccess::Deny, AclAction::All, "secret/#"),
            rule(Some("a*"), AclAccess::Allow, AclAction::All, "#"),
        ];
        let alice = permissions(&acl, "c1", Some("alice")).expect("safe names");
        assert!(!alice.allows(Action::Publish, &topic("secret/x")));
        assert!(alice.allows(Action::Publish, &topic("open/x")));
        let anna = permissions(&acl, "c1", Some("anna")).expect("safe names");
        assert!(anna.allows(Action::Subscribe, &topic("secret/x")));
        let anonymous = permissions(&acl, "c1", None).expect("safe names");
        assert!(!anonymous.allows(Action::Subscribe, &topic("open/x")));
    }

    #[test]
    fn names_are_substituted_unless_they_would_widen_the_filter() {
        let acl = [rule(None, AclAccess::Allow, AclAction::All, "dev/%c/of/%u/#")];
        let mine = permissions(&acl, "c1", Some("bob")).expect("safe names");
        assert!(mine.allows(Action::Publish, &topic("dev/c1/of/bob/t")));
        assert!(!mine.allows(Action::Publish, &topic("dev/c2/of/bob/t")));
        for hostile in ["+", "#", "a+b"] {
            assert_eq!(permissions(&acl, hostile, Some("bob")), Err(UnsafeName), "{hostile}");
        }
        for (client_id, user) in [("c1/of", "bob"), ("c1", "bob/t"), ("+/of", "bob")] {
            assert!(permissions(&acl, client_id, Some(user)).expect("the rule is skipped").rules.is_empty());
        }
        let no_user = permissions(&acl, "c1", None).expect("the rule is skipped");
        assert!(!no_user.allows(Action::Publish, &topic("dev/c1/of/bob/t")));
    }

    #[test]
    fn a_name_cannot_become_a_reserved_first_level() {
        let acl = [rule(None, AclAccess::Allow, AclAction::All, "%c/data/#")];
        for reserved in ["$share", "$SYS"] {
            assert_eq!(permissions(&acl, reserved, None), Err(UnsafeName), "{reserved}");
        }
        let acl = [rule(None, AclAccess::Allow, AclAction::Subscribe, "$SYS/clients/%c")];
        let own = permissions(&acl, "c1", None).expect("the rule itself names $SYS");
        assert!(own.allows(Action::Subscribe, &topic("$SYS/clients/c1")));
    }

    #[test]
    fn anonymous_selects_clients_with_or_without_a_user_name() {
        let parse = |subject: &str, filter: &str| {
            toml::from_str::<AclRule>(&format!(
                "{subject}\naccess = 'allow'\naction = 'all'\nfilter = '{filter}'"
            ))
        };
        for (subject, expected) in [
            ("", [true, true]),
            ("anonymous = true", [true, false]),
            ("anonymous = false", [false, true]),
            ("user = ''", [false, false]),
        ] {
            let acl = [parse(subject, "a").expect(subject)];
            let allows = |user| {
                permissions(&acl, "c1", user).expect("safe names").allows(Action::Publish, &topic("a"))
            };
            assert_eq!([allows(None), allows(Some("anonymous"))], expected, "{subject}");
            let written = toml::to_string(&acl[0]).expect("TOML");
            assert_eq!(toml::from_str(&written).as_ref(), Ok(&acl[0]), "{written}");
        }
        assert!(parse("anonymous = true\nuser = 'alice'", "a").is_err());
        assert!(parse("anonymous = true", "%u/#").is_err());
    }

    #[test]
    fn a_name_is_never_expanded_twice() {
        let acl = [rule(None, AclAccess::Allow, AclAction::All, "%c/x")];
        let own = permissions(&acl, "%u", Some("bob")).expect("safe names");
        assert!(own.allows(Action::Publish, &topic("%u/x")));
        assert!(!own.allows(Action::Publish, &topic("bob/x")));
    }

    #[test]
    fn patterns_match_like_a_shell_does() {
        let cases = [
            ("a", "a", true),
            ("a", "ab", false),
            ("a*", "ab", true),
            ("*", "", true),
            ("*b", "ab", true),
            ("a*a", "a", false),
            ("a*b*c", "a-b-b-c", true),
            ("a*b*c", "a-c-b", false),
        ];
        for (pattern, text, expected) in cases {
            assert_eq!(glob(pattern, text), expected, "{pattern} ~ {text}");
        }
    }
}
