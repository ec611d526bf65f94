//! Client authentication. Password hashing is deliberately slow, so it runs on blocking threads.
//! Both the number of concurrent checks and the number of waiting clients are limited.

use super::{Node, SharedNode};
use crate::auth::{Anonymous, Exchange, PasswordGate, Passwords, decision};
use crate::config::AclRule;
use crate::transport::Stream;
use crate::util::tasks::spawn_blocking;
use broker_core::auth::{AuthAnswer, AuthProvider as _, AuthRequest, Credentials, Decision, Permissions};
use broker_core::ids::ConnId;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Authenticates connecting clients and determines their permissions.
#[derive(Debug)]
pub struct Authenticator {
    gate: Gate,
    bounds: AuthLimits,
    /// Number of password checks in progress.
    running: u32,
    /// Clients waiting for a password check.
    waiting: VecDeque<(ConnId, Credentials)>,
    /// SCRAM exchanges in progress.
    exchanges: BTreeMap<ConnId, Exchange>,
    /// Clients that have completed SCRAM and whose permissions the core will request next.
    proven: BTreeSet<ConnId>,
    /// Clients that connected with an empty client identifier, with their user names. Their
    /// permissions can depend on the identifier that the broker will assign.
    nameless: BTreeMap<ConnId, Option<ByteString>>,
}

/// Limits on password checks.
#[derive(Clone, Copy, Debug)]
pub struct AuthLimits {
    /// Maximum number of concurrent checks.
    pub at_once_max: u32,
    /// Maximum number of running and queued checks combined.
    pub waiting_max: u32,
}

#[derive(Debug)]
enum Gate {
    Anonymous(Anonymous),
    Passwords(PasswordGate),
}

/// When an authentication request is answered.
enum When {
    Now(Decision),
    Later,
    /// The queue of password checks is full.
    Never,
}

impl Authenticator {
    /// Lets clients connect without a password.
    pub fn anonymous(gate: Anonymous) -> Self {
        Self::with(Gate::Anonymous(gate), AuthLimits { at_once_max: 0, waiting_max: 0 })
    }

    /// Checks passwords with `gate`.
    pub fn passwords(gate: PasswordGate, bounds: AuthLimits) -> Self {
        Self::with(Gate::Passwords(gate), bounds)
    }

    fn with(gate: Gate, bounds: AuthLimits) -> Self {
        Authenticator {
            gate,
            bounds,
            running: 0,
            waiting: VecDeque::new(),
            exchanges: BTreeMap::new(),
            proven: BTreeSet::new(),
            nameless: BTreeMap::new(),
        }
    }

    /// Replaces the passwords, if password authentication is enabled.
    pub(super) fn replace(&mut self, passwords: Arc<Passwords>) {
        match &mut self.gate {
            Gate::Anonymous(_) => {}
            Gate::Passwords(gate) => gate.replace(passwords),
        }
    }

    pub(super) fn has_rules(&self) -> bool {
        match &self.gate {
            Gate::Anonymous(gate) => gate.has_rules(),
            Gate::Passwords(gate) => gate.has_rules(),
        }
    }

    /// Replaces the access rules.
    pub(super) fn replace_acl(&mut self, acl: Arc<[AclRule]>) {
        match &mut self.gate {
            Gate::Anonymous(gate) => gate.replace_acl(acl),
            Gate::Passwords(gate) => gate.replace_acl(acl),
        }
    }

    /// The permissions of a client that was admitted as `user`, or `None` if it must be
    /// disconnected. `proven` is the user authenticated by the transport, without a password.
    pub(super) fn rights(
        &self,
        client_id: &str,
        user: Option<&str>,
        proven: Option<&str>,
    ) -> Option<Arc<Permissions>> {
        match &self.gate {
            Gate::Anonymous(gate) => gate.rights(client_id, user, proven),
            Gate::Passwords(gate) => gate.rights(client_id, user, proven),
        }
    }

    /// Decides immediately unless a slow password check is needed. `proven` is the user
    /// authenticated by the transport, without a password.
    fn answer(&mut self, credentials: &Credentials, proven: Option<&str>) -> When {
        if proven.is_some() {
            return When::Now(decision(self.rights(&credentials.client_id, None, proven)));
        }
        match &mut self.gate {
            Gate::Anonymous(gate) => When::Now(gate.authenticate(credentials)),
            Gate::Passwords(gate) if !gate.is_slow(credentials) => When::Now(gate.authenticate(credentials)),
            Gate::Passwords(_)
                if self.running as usize + self.waiting.len() >= self.bounds.waiting_max as usize =>
            {
                When::Never
            }
            Gate::Passwords(_) => When::Later,
        }
    }

    /// Processes one step of a client's SCRAM exchange.
    pub(super) fn judge(&mut self, request: &AuthRequest) -> AuthAnswer {
        let Gate::Passwords(gate) = &self.gate else {
            return AuthAnswer::Refused("there is no password file".to_owned());
        };
        if request.is_first {
            return match gate.begin_scram(&request.data) {
                Ok((exchange, answer)) => {
                    self.exchanges.insert(request.conn, exchange);
                    AuthAnswer::Continue(answer)
                }
                Err(why) => AuthAnswer::Refused(why),
            };
        }
        let Some(exchange) = self.exchanges.remove(&request.conn) else {
            return AuthAnswer::Refused("it has not begun to prove anything".to_owned());
        };
        match exchange.finish(&request.data) {
            Ok((user, data)) => {
                self.proven.insert(request.conn);
                AuthAnswer::Proven { user: user.into(), data }
            }
            Err(why) => AuthAnswer::Refused(why.to_owned()),
        }
    }

    /// Drops the state of a closed connection.
    pub(super) fn forget(&mut self, conn: ConnId) {
        self.exchanges.remove(&conn);
        self.proven.remove(&conn);
        self.nameless.remove(&conn);
    }

    /// Remembers the user name of a client that connects with an empty client identifier.
    pub(super) fn remember_user_without_client_id(&mut self, conn: ConnId, credentials: &Credentials) {
        if credentials.client_id.is_empty() && self.has_rules() {
            self.nameless.insert(conn, credentials.user_name.clone());
        }
    }

    /// Called once a client is connected. Returns its user name if the broker assigned its client
    /// identifier.
    pub(super) fn take_user_without_client_id(&mut self, conn: ConnId) -> Option<Option<ByteString>> {
        self.nameless.remove(&conn)
    }

    /// Dequeues the longest-waiting client that is still connected, if the concurrency limit allows
    /// another check.
    fn next_check(&mut self) -> Option<(ConnId, Credentials, PasswordGate)> {
        let Gate::Passwords(gate) = &self.gate else { return None };
        if self.running >= self.bounds.at_once_max {
            return None;
        }
        self.waiting.pop_front().map(|(conn, credentials)| (conn, credentials, gate.clone()))
    }
}

/// Authenticates a client and reports the decision to the core, immediately or after a password
/// check.
pub(super) fn ask<S: Stream>(shared: &SharedNode<S>, conn: ConnId, credentials: Credentials) {
    let mut node = shared.borrow_mut();
    let Node { authenticator, broker, .. } = &mut *node;
    let proven = broker.proven_user(conn);
    let answer = match authenticator.proven.remove(&conn) {
        // SCRAM has already verified the user, so only the permissions need to be looked up.
        true => When::Now(decision(authenticator.rights(
            &credentials.client_id,
            credentials.user_name.as_deref(),
            None,
        ))),
        false => authenticator.answer(&credentials, proven),
    };
    match answer {
        When::Now(decision) => node.authenticated(conn, decision),
        When::Never => {
            node.limit_reached("auth.checks_waiting_max", &credentials.peer);
            node.authenticated(conn, Decision::Unavailable);
        }
        When::Later => {
            node.authenticator.waiting.push_back((conn, credentials));
            drop(node);
            check_next(shared);
        }
    }
}

/// Starts the next password check if the concurrency limit allows. Each check calls this again when
/// it ends.
fn check_next<S: Stream>(shared: &SharedNode<S>) {
    let mut node = shared.borrow_mut();
    let (conn, credentials, mut gate) = loop {
        let Some(check) = node.authenticator.next_check() else { return };
        // A waiting client is idle, so its socket may be parked. `link` finds those too.
        if node.link(check.0).is_some() {
            break check;
        }
    };
    node.authenticator.running += 1;
    let shared = shared.clone();
    let (client_id, user) = (credentials.client_id.clone(), credentials.user_name.clone());
    let check = spawn_blocking(move || gate.authenticate(&credentials));
    tokio::task::spawn_local(async move {
        let answer = check.await.unwrap_or_else(|error| {
            tracing::error!(
                name: "password_check_failed", target: "auth",
                %error, "a password check broke off"
            );
            Decision::Unavailable
        });
        {
            let mut node = shared.borrow_mut();
            node.authenticator.running -= 1;
            // Users and rules may have been reloaded since the check began.
            let answer = match answer {
                Decision::Allowed(_) => {
                    decision(node.authenticator.rights(&client_id, user.as_deref(), None))
                }
                refused => refused,
            };
            node.authenticated(conn, answer);
        }
        check_next(&shared);
    });
}
