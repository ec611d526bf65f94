//! Authentication of clients, and authorization of publishes and subscriptions.
//!
//! The core emits a request ([`crate::Output::Authenticate`]) and continues when the result arrives
//! as an input ([`crate::Input::Authenticated`]), so a check may be slow or remote. The result
//! carries the client's [`Permissions`] as data. The core evaluates them on publish, on subscribe
//! and on delivery.

mod client_ids;
mod entries;

pub use crate::base::password::Password;
pub use client_ids::ClientIdPolicy;
pub(crate) use client_ids::{ResolvedClientId, escaped};
pub use entries::AclEntries;

use crate::base::ids::ConnId;
use crate::topic::{TopicFilter, TopicName};
use bytes::Bytes;
use bytestring::ByteString;
use std::sync::Arc;

/// Authenticates clients and determines their permissions. Implemented by drivers.
pub trait AuthProvider {
    /// Checks `credentials`. The driver passes the decision to the core as an input, now or later.
    fn authenticate(&mut self, credentials: &Credentials) -> Decision;
}

/// The credentials from a client's CONNECT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// The client identifier; empty if the broker is to assign one.
    pub client_id: ByteString,
    /// The user name, if one was given and is not empty.
    pub user_name: Option<ByteString>,
    /// The password, if one was given.
    pub password: Option<Password>,
    /// The client's remote address, as formatted by the driver.
    pub peer: String,
}

/// The result of checking [`Credentials`].
#[derive(Clone, Debug)]
pub enum Decision {
    /// The client is accepted with these permissions.
    Allowed(Arc<Permissions>),
    /// 0x86 Bad User Name or Password (v3.1.1: 0x04).
    BadUserNameOrPassword,
    /// 0x87 Not authorized (v3.1.1: 0x05).
    NotAuthorized,
    /// 0x88 Server unavailable (v3.1.1: 0x03): the check could not be performed.
    Unavailable,
}

/// A client's step in an enhanced authentication exchange. \[MQTT-4.12\]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthRequest {
    /// The connection.
    pub conn: ConnId,
    /// The method, such as `SCRAM-SHA-256`.
    pub method: ByteString,
    /// The authentication data sent by the client.
    pub data: Bytes,
    /// Whether this step starts a new exchange.
    pub is_first: bool,
}

/// The result of an [`AuthRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthResponse {
    /// Send this challenge to the client and continue the exchange.
    Continue(Bytes),
    /// The client is authenticated.
    Proven {
        /// The authenticated user name.
        user: ByteString,
        /// The final authentication data to send to the client.
        data: Bytes,
    },
    /// The client is refused. The reason is logged but not sent to the client.
    Refused(String),
}

/// An operation that requires authorization.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Publishing to a topic, including as a will message.
    Publish,
    /// Subscribing to a topic and receiving its messages.
    Subscribe,
}

/// One rule of an access control list. The driver expands `%c` and `%u` before passing it to the
/// core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclEntry {
    /// Allow or deny.
    pub allow: bool,
    /// The operation that the rule applies to.
    pub action: Action,
    /// The topics that the rule applies to.
    pub filter: TopicFilter,
}

/// An ordered access control list. The first matching rule decides; `otherwise` is the default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permissions {
    /// The rules, first match wins.
    pub rules: AclEntries,
    /// Whether to allow an operation that no rule matches.
    pub otherwise: bool,
}

impl Permissions {
    /// Permissions that allow everything.
    pub fn all() -> Self {
        Permissions { rules: AclEntries::default(), otherwise: true }
    }

    /// Permissions that allow nothing.
    pub fn none() -> Self {
        Permissions { rules: AclEntries::default(), otherwise: false }
    }

    /// Whether `action` is allowed on `topic`.
    pub fn allows(&self, action: Action, topic: &TopicName) -> bool {
        let mut relevant = self.rules.iter().filter(|rule| rule.action == action);
        relevant.find(|rule| rule.filter.matches(topic)).map_or(self.otherwise, |rule| rule.allow)
    }

    /// Whether the client `client_id` may publish to `topic`.
    ///
    /// The filter `#` does not match `$SYS`, where a mosquitto bridge reports its state. As an
    /// exception, a rule for `#` decides on the client's own state topic if no rule matches it.
    pub(crate) fn allows_publish_by(&self, client_id: &str, topic: &TopicName) -> bool {
        let relevant = || self.rules.iter().filter(|rule| rule.action == Action::Publish);
        if let Some(rule) = relevant().find(|rule| rule.filter.matches(topic)) {
            return rule.allow;
        }
        self.otherwise
            || (is_bridge_state_of(client_id, topic)
                && relevant().find(|rule| rule.filter.as_str() == "#").is_some_and(|rule| rule.allow))
    }

    /// Whether the client may act as another site's bridge, which it may unless a rule denies it the topic
    /// `$bridge`. `otherwise` does not apply, because the rules for existing bridges do not name that topic.
    pub(crate) fn allows_bridge(&self) -> bool {
        self.bridge_rule().unwrap_or(true)
    }

    /// Whether a bridge may state the arrival times of its messages. Any client can claim to be a bridge, so that
    /// takes a rule which allows it the topic `$bridge`.
    pub(crate) fn allows_origin_times(&self) -> bool {
        self.bridge_rule().unwrap_or(false)
    }

    /// The decision of the first rule for publishing to `$bridge`, which no wildcard at the first level matches.
    fn bridge_rule(&self) -> Option<bool> {
        let topic = TopicName::of_parsed(ByteString::from_static("$bridge"));
        let mut relevant = self.rules.iter().filter(|rule| rule.action == Action::Publish);
        relevant.find(|rule| rule.filter.matches(&topic)).map(|rule| rule.allow)
    }

    /// Whether a subscription to `filter` is allowed. The first subscribe rule whose filter covers
    /// all topics of `filter` decides, or else `otherwise`. Each message of an accepted
    /// subscription is still checked on delivery.
    pub fn allows_filter(&self, filter: &TopicFilter) -> bool {
        let mut relevant = self.rules.iter().filter(|rule| rule.action == Action::Subscribe);
        relevant.find(|rule| covers(&rule.filter, filter)).map_or(self.otherwise, |rule| rule.allow)
    }

    /// Names the rule that has denied a publish, for the operator.
    pub(crate) fn explain_denied_publish(&self, topic: &TopicName) -> String {
        let mut relevant = self.rules.iter().filter(|rule| rule.action == Action::Publish);
        match relevant.find(|rule| rule.filter.matches(topic)) {
            _ if topic.is_reserved() => "the topic is reserved for the broker".to_owned(),
            Some(rule) => format!("the deny rule for {:?} matches", rule.filter.as_str()),
            None => "no rule matches".to_owned(),
        }
    }

    /// Names the rule that has denied a subscription, for the operator.
    pub(crate) fn explain_denied_filter(&self, filter: &TopicFilter) -> String {
        let relevant = || self.rules.iter().filter(|rule| rule.action == Action::Subscribe);
        let cause = match relevant().find(|rule| covers(&rule.filter, filter)) {
            Some(rule) => format!("the deny rule for {:?} matches", rule.filter.as_str()),
            None if self.rules.is_empty() => "no rule matches".to_owned(),
            None => "no rule covers the whole filter".to_owned(),
        };
        let mut earlier = relevant().take_while(|rule| !covers(&rule.filter, filter));
        match earlier.find(|rule| rule.allow && filter.share().is_none() && covers(filter, &rule.filter)) {
            Some(rule) => {
                format!("{cause}; subscribe to {:?}, or set `wide_subscriptions`", rule.filter.as_str())
            }
            None => cause,
        }
    }
}

/// Whether `topic` is the topic on which a mosquitto bridge with this identifier reports its state.
pub(crate) fn is_bridge_state_of(client_id: &str, topic: &TopicName) -> bool {
    let rest = topic.as_str().strip_prefix("$SYS/broker/connection/");
    rest.and_then(|rest| rest.strip_suffix("/state")) == Some(client_id)
}

/// The user name for authentication and authorization. Many devices send an empty name when none is
/// configured, so that counts as no name. The stored owner of a session still keeps the empty name.
pub(crate) fn login_name(user_name: Option<&ByteString>) -> Option<&ByteString> {
    user_name.filter(|name| !name.is_empty())
}

/// Whether every topic that matches `narrow` also matches `wide`.
pub(crate) fn covers(wide: &TopicFilter, narrow: &TopicFilter) -> bool {
    let mut narrow_levels = narrow.levels();
    if wide.as_str().starts_with(['+', '#']) && narrow.as_str().starts_with('$') {
        return false;
    }
    for level in wide.levels() {
        match (level, narrow_levels.next()) {
            ("#", _) => return true,
            ("+", Some(other)) if other != "#" => {}
            (level, Some(other)) if level == other => {}
            _ => return false,
        }
    }
    narrow_levels.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::{ByteString, Credentials, Password};

    #[test]
    fn credentials_debug_output_redacts_password() {
        let credentials = Credentials {
            client_id: ByteString::from_static("c1"),
            user_name: Some(ByteString::from_static("alice")),
            password: Some(Password::new("hunter2")),
            peer: "127.0.0.1:1".to_owned(),
        };
        let printed = format!("{credentials:?}");
        assert!(printed.contains("alice") && printed.contains("password: Some(<hidden>)"), "{printed}");
        // The password appears neither as text nor as a list of bytes.
        assert!(!printed.contains("hunter2") && !printed.contains("104, 117"), "{printed}");
    }
}
