//! Logs in MQTT users over HTTP, so that they can read the history of the topics that they may subscribe to.

use super::auth::verify_password;
use super::{Node, SharedNode};
use crate::transport::Stream;
use broker_core::auth::{ClientIdPolicy, Credentials, Password, Permissions};
use quorate_common::config::{AuthMethod, ListenerConfig, reader_permissions};
use serde_json::json;
use std::net::SocketAddr;

/// The reason why a reader is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveLoginError {
    #[error(
        "the history needs a login; send an MQTT user's name and password with HTTP Basic authentication, or the \
         admin token"
    )]
    NoLogin,
    #[error("the user name or password is wrong")]
    WrongPassword,
    #[error("no listener of this node accepts a password alone; use the admin token")]
    NoPasswordListener,
    #[error("the user or the address is banned")]
    Banned,
    #[error("the user name cannot be used with the access rules")]
    UnsafeName,
    #[error("too many passwords are being checked; try again, or raise `auth.checks_waiting_max`")]
    Busy,
}

impl<S: Stream> Node<S> {
    /// The read permissions of the user with this `login`, or else of an anonymous client, at the address `peer`.
    ///
    /// # Errors
    /// If that client could not connect with MQTT.
    pub async fn authenticate_reader(
        shared: &SharedNode<S>,
        login: Option<(&str, &[u8])>,
        peer: SocketAddr,
        client_ids: &ClientIdPolicy,
    ) -> Result<Permissions, ArchiveLoginError> {
        // Without passwords, a user name is ignored.
        let login = login.filter(|_| shared.borrow().authenticator.checks_passwords());
        let user = login.map(|(user, _)| user);
        let forced_id = forced_id(client_ids, user).ok_or(ArchiveLoginError::NoLogin)?;
        shared.borrow_mut().check_reader(&forced_id, user, peer)?;
        if let Some((user, password)) = login {
            let (user_name, password) = (Some(user.into()), Some(Password::new(password.to_vec())));
            let credentials =
                Credentials { client_id: "".into(), user_name, password, peer: peer.to_string() };
            if !verify_password(shared, credentials).await.ok_or(ArchiveLoginError::Busy)? {
                return Err(shared.borrow_mut().refuse_reader(
                    Some(user),
                    peer,
                    ArchiveLoginError::WrongPassword,
                ));
            }
            // A ban may have been added during the check.
            shared.borrow_mut().check_reader(&forced_id, Some(user), peer)?;
        }
        reader_permissions(shared.borrow().authenticator.acl(), &forced_id, user)
            .map_err(|_| ArchiveLoginError::UnsafeName)
    }

    /// Like [`Node::authenticate_reader`] without a login. A refusal gives `None`, and is no failed login.
    pub fn anonymous_reader(&mut self, peer: SocketAddr, client_ids: &ClientIdPolicy) -> Option<Permissions> {
        let forced_id = forced_id(client_ids, None)?;
        self.admit_reader(&forced_id, None, peer).ok()?;
        reader_permissions(self.authenticator.acl(), &forced_id, None).ok()
    }

    /// Like [`Node::admit_reader`], and records a banned reader's attempt.
    fn check_reader(
        &mut self,
        forced_id: &str,
        user: Option<&str>,
        peer: SocketAddr,
    ) -> Result<(), ArchiveLoginError> {
        match self.admit_reader(forced_id, user, peer) {
            Err(ArchiveLoginError::Banned) => Err(self.refuse_reader(user, peer, ArchiveLoginError::Banned)),
            result => result,
        }
    }

    /// Applies the bans and the listeners' policies.
    fn admit_reader(
        &mut self,
        forced_id: &str,
        user: Option<&str>,
        peer: SocketAddr,
    ) -> Result<(), ArchiveLoginError> {
        let (listeners, has_passwords) =
            (self.authenticator.listeners(), self.authenticator.checks_passwords());
        let is_reachable =
            |it: &&ListenerConfig| peer.ip().is_loopback() || it.addresses.iter().any(|it| !it.is_loopback());
        let reachable = Vec::from_iter(listeners.iter().filter(is_reachable).map(|listener| listener.login));
        if user.is_none() {
            // An anonymous listener beside a protected one is meant for another network than that of the dashboard.
            let is_open = |it: &ListenerConfig| {
                it.login.admits_anonymous(has_passwords) && !it.login.requires_certificate
            };
            if reachable.is_empty() || !listeners.iter().all(is_open) {
                return Err(ArchiveLoginError::NoLogin);
            }
        } else if !reachable
            .iter()
            .any(|it| !it.requires_certificate && it.authentication != AuthMethod::None)
        {
            return Err(ArchiveLoginError::NoPasswordListener);
        }
        let now_ms = self.cluster_time_ms();
        match self.access.bans.matches(forced_id, user, &peer.to_string(), now_ms) {
            true => Err(ArchiveLoginError::Banned),
            false => Ok(()),
        }
    }

    /// Counts a failed login for the alert, and writes it to the audit log.
    fn refuse_reader(
        &mut self,
        user: Option<&str>,
        peer: SocketAddr,
        refusal: ArchiveLoginError,
    ) -> ArchiveLoginError {
        self.authenticator.refused_readers += 1;
        let user = user.map(|name| String::from_iter(name.chars().take(256)));
        self.audit.record(
            "refused",
            json!({ "address": peer.to_string(), "user": user, "why": refusal.to_string() }),
        );
        refusal
    }
}

/// The start of the client identifiers that `user` must have. `None` if the policy allows that client none.
fn forced_id(client_ids: &ClientIdPolicy, user: Option<&str>) -> Option<String> {
    match client_ids {
        ClientIdPolicy::Any => Some(String::new()),
        ClientIdPolicy::UserName => user.map(str::to_owned),
        ClientIdPolicy::Prefixed(prefixes) => prefixes.iter().find_map(|prefix| match user {
            Some(user) => Some(prefix.replace("%u", user)),
            None => (!prefix.contains("%u")).then(|| prefix.clone()),
        }),
    }
}
