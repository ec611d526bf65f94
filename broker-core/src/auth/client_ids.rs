//! Policies that bind client identifiers to user names.

use bytestring::ByteString;

/// The placeholder for the user name in a prefix.
const USER: &str = "%u";
/// Maximum characters of a client-supplied string that appear in an error message.
const ESCAPED_CHARS_MAX: usize = 64;

/// Restricts the client identifiers that a user may use. Effective only if user names are
/// authenticated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ClientIdPolicy {
    /// Any identifier is allowed.
    #[default]
    Any,
    /// The user name replaces the identifier that the client sent. A client without a user name is
    /// refused.
    UserName,
    /// The identifier must start with one of these prefixes, in which `%u` expands to the user
    /// name. Prefixes with `%u` never match a client without a user name.
    Prefixed(Vec<String>),
}

/// The effective identifier of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ResolvedClientId {
    /// Use this identifier.
    Given(ByteString),
    /// The broker generates an identifier with this prefix.
    Assigned(String),
}

impl ClientIdPolicy {
    /// Applies the policy to a client that sent `client_id`. An empty `client_id` asks the broker
    /// to assign one.
    ///
    /// # Errors
    /// If the policy refuses the client. The string gives the reason.
    pub(crate) fn resolve(
        &self,
        client_id: &ByteString,
        user: Option<&ByteString>,
    ) -> Result<ResolvedClientId, String> {
        let prefixes = match self {
            ClientIdPolicy::Any if client_id.is_empty() => {
                return Ok(ResolvedClientId::Assigned(String::new()));
            }
            ClientIdPolicy::Any => return Ok(ResolvedClientId::Given(client_id.clone())),
            ClientIdPolicy::UserName => {
                let given = user.filter(|user| !user.is_empty()).cloned().map(ResolvedClientId::Given);
                return given.ok_or_else(|| {
                    "a user name is required, because the broker uses it as the client identifier".to_owned()
                });
            }
            ClientIdPolicy::Prefixed(prefixes) => prefixes,
        };
        // A certificate's name can contain a colon. With the prefix `%u:`, the identifiers of the user
        // `a:b` would be among those of the user `a`.
        let is_ambiguous =
            |prefix: &String| prefix.contains("%u:") && user.is_some_and(|user| user.contains(':'));
        let mut expanded = prefixes.iter().filter_map(|prefix| match user {
            Some(_) if is_ambiguous(prefix) => None,
            Some(user) => Some(prefix.replace(USER, user)),
            None => Some(prefix.clone()).filter(|prefix| !prefix.contains(USER)),
        });
        let name = if client_id.is_empty() {
            expanded.next().map(ResolvedClientId::Assigned)
        } else {
            expanded
                .any(|prefix| client_id.starts_with(&prefix))
                .then(|| ResolvedClientId::Given(client_id.clone()))
        };
        name.ok_or_else(|| {
            let whose = user.map_or_else(
                || "without a user name".to_owned(),
                |user| format!("of user `{}`", escaped(user)),
            );
            let hint = match prefixes.iter().any(is_ambiguous) {
                true => {
                    "; `%u:` in `client_id_prefixes` is ambiguous for a user name with ':', so add a prefix \
                         with another separator"
                }
                false => "",
            };
            format!("a client {whose} may not use the client identifier `{}`{hint}", escaped(client_id))
        })
    }
}

/// Truncates and escapes a client-supplied string, to prevent log injection.
pub(crate) fn escaped(text: &str) -> String {
    let mut escaped: String = text.chars().take(ESCAPED_CHARS_MAX).flat_map(char::escape_debug).collect();
    if text.chars().nth(ESCAPED_CHARS_MAX).is_some() {
        escaped.push_str("...");
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::{ByteString, ClientIdPolicy, ResolvedClientId};

    fn name(ids: &ClientIdPolicy, client_id: &str, user: Option<&str>) -> Result<ResolvedClientId, String> {
        ids.resolve(&client_id.into(), user.map(ByteString::from).as_ref())
    }

    fn given(client_id: &str) -> Result<ResolvedClientId, String> {
        Ok(ResolvedClientId::Given(client_id.into()))
    }

    #[test]
    fn user_name_replaces_client_identifier() {
        let ids = ClientIdPolicy::UserName;
        assert_eq!(name(&ids, "bob", Some("alice")), given("alice"));
        assert_eq!(name(&ids, "", Some("alice")), given("alice"));
        for user in [None, Some("")] {
            assert!(name(&ids, "alice", user).is_err(), "{user:?}");
        }
    }

    #[test]
    fn an_identifier_begins_with_one_of_the_prefixes() {
        let ids = ClientIdPolicy::Prefixed(vec!["%u:".to_owned(), "guest-".to_owned()]);
        assert_eq!(name(&ids, "alice:1", Some("alice")), given("alice:1"));
        assert_eq!(name(&ids, "guest-1", Some("alice")), given("guest-1"));
        assert_eq!(name(&ids, "guest-1", None), given("guest-1"));
        assert_eq!(name(&ids, "", Some("alice")), Ok(ResolvedClientId::Assigned("alice:".to_owned())));
        assert_eq!(name(&ids, "", None), Ok(ResolvedClientId::Assigned("guest-".to_owned())));
        let refused =
            [("bob:1", Some("alice")), ("alice", Some("alice")), ("%u:1", None), ("%u:1", Some("u"))];
        for (client_id, user) in refused {
            assert!(name(&ids, client_id, user).is_err(), "{client_id} of {user:?}");
        }
        assert!(name(&ClientIdPolicy::Prefixed(vec!["%u:".to_owned()]), "", None).is_err());
    }

    #[test]
    fn client_input_is_escaped_and_truncated_in_errors() {
        let ids = ClientIdPolicy::Prefixed(vec!["%u:".to_owned()]);
        let why = name(&ids, "x\nok", Some(&"a".repeat(1_000))).expect_err("the identifier lacks the prefix");
        assert!(why.contains("`x\\nok`") && why.contains("aaa...`") && why.len() < 200, "{why}");
    }
}
