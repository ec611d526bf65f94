//! The owner of a session.

use crate::base::lazy_box::StaticEmpty;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The user who created a session. No other user may resume it or take it over.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SessionOwner {
    /// A client that gave no user name.
    #[default]
    Anonymous,
    /// The clients that gave this user name.
    User(ByteString),
}

impl StaticEmpty for SessionOwner {
    const NOTHING: &'static Self = &SessionOwner::Anonymous;
}

impl SessionOwner {
    /// The owner for a client that connects with this user name.
    pub(crate) fn of(user_name: Option<&ByteString>) -> Self {
        user_name.map_or(SessionOwner::Anonymous, |name| SessionOwner::User(name.clone()))
    }
}

impl fmt::Display for SessionOwner {
    /// For logs: names chosen by clients are quoted and escaped.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SessionOwner::Anonymous => f.write_str("an anonymous client"),
            SessionOwner::User(name) => write!(f, "user {:?}", &**name),
        }
    }
}

/// The user identity with which a client attaches to a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerClaim {
    /// The connecting user.
    pub user: SessionOwner,
    /// Whether the user may take over the sessions of anonymous clients, because anonymous access
    /// has been disabled.
    pub takes_anonymous: bool,
}

impl OwnerClaim {
    /// Whether the user may attach to a session that belongs to `owner`.
    pub(crate) fn covers(&self, owner: &SessionOwner) -> bool {
        self.user == *owner || (self.takes_anonymous && *owner == SessionOwner::Anonymous)
    }
}

#[cfg(test)]
mod tests {
    use super::{OwnerClaim, SessionOwner};

    #[test]
    fn claim_covers_own_sessions_and_optionally_anonymous_ones() {
        let user = |name: &'static str| SessionOwner::User(name.into());
        let claim = |user: SessionOwner, takes_anonymous| OwnerClaim { user, takes_anonymous };
        assert!(claim(user("a"), false).covers(&user("a")));
        assert!(!claim(user("a"), true).covers(&user("b")));
        assert!(!claim(SessionOwner::Anonymous, false).covers(&user("a")));
        assert!(!claim(user("a"), false).covers(&SessionOwner::Anonymous));
        assert!(claim(user("a"), true).covers(&SessionOwner::Anonymous));
    }

    #[test]
    fn user_name_is_escaped_in_logs() {
        assert_eq!(SessionOwner::User("a\n\"b".into()).to_string(), "user \"a\\n\\\"b\"");
    }
}
