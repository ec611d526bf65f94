//! Asks the gatekeeper who may connect. Checking a password is slow on purpose, so it happens on
//! separate threads. Both the number of checks at a time and the number of waiting clients are
//! limited.

use super::{Node, SharedNode};
use crate::auth::{Anonymous, Exchange, PasswordGate, Passwords, decision};
use crate::config::AclRule;
use crate::net::Stream;
use crate::tasks::spawn_blocking;
use broker_core::auth::{AuthAnswer, AuthRequest, Credentials, Decision, Gatekeeper as _, Permissions};
use broker_core::ids::ConnId;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Decides who may connect.
#[derive(Debug)]
pub struct Authenticator {
    gate: Gate,
    bounds: CheckBounds,
    /// How many checks are under way.
    running: u32,
    /// Clients whose password still has to be checked.
    waiting: VecDeque<(ConnId, Credentials)>,
    /// Clients that are to prove with SCRAM that they know their password.
    exchanges: BTreeMap<ConnId, Exchange>,
    /// Clients that have done so, and whose rights are asked for next.
    proven: BTreeSet<ConnId>,
    /// Clients that leave their identifier to the broker, and their users. Their rights can depend on
    /// the identifier that they will get.
    nameless: BTreeMap<ConnId, Option<ByteString>>,
}

/// How many password checks there may be.
#[derive(Clone, Copy, Debug)]
pub struct CheckBounds {
    /// Checks that may run at the same time.
    pub at_once_max: u32,
    /// Checks that may run or wait, counted together.
    pub waiting_max: u32,
}

#[derive(Debug)]
enum Gate {
    Anonymous(Anonymous),
    Passwords(PasswordGate),
}

/// When a client's question is answered.
enum When {
    Now(Decision),
    Later,
    /// Too many clients wait already.
    Never,
}

impl Authenticator {
    /// Lets clients connect without a password.
    pub fn anonymous(gate: Anonymous) -> Self {
        Self::with(Gate::Anonymous(gate), CheckBounds { at_once_max: 0, waiting_max: 0 })
    }

    /// Checks passwords with `gate`.
    pub fn passwords(gate: PasswordGate, bounds: CheckBounds) -> Self {
        Self::with(Gate::Passwords(gate), bounds)
    }

    fn with(gate: Gate, bounds: CheckBounds) -> Self {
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

    /// Replaces the passwords, if clients are asked for any.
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

    /// Uses these access rules from now on.
    pub(super) fn replace_acl(&mut self, acl: Arc<[AclRule]>) {
        match &mut self.gate {
            Gate::Anonymous(gate) => gate.replace_acl(acl),
            Gate::Passwords(gate) => gate.replace_acl(acl),
        }
    }

    /// The permissions of a client that was let in as `user`, or `None` if it may no longer be
    /// connected. `proven` is the user that the client has proved to be without a password.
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

    /// Answers at once, if that needs no slow check. `proven` is the user that the client has
    /// proved to be without a password.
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

    /// Judges a step of a client that uses SCRAM.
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

    /// The connection is gone.
    pub(super) fn forget(&mut self, conn: ConnId) {
        self.exchanges.remove(&conn);
        self.proven.remove(&conn);
        self.nameless.remove(&conn);
    }

    /// A client asks to connect.
    pub(super) fn note_name(&mut self, conn: ConnId, credentials: &Credentials) {
        if credentials.client_id.is_empty() && self.has_rules() {
            self.nameless.insert(conn, credentials.user_name.clone());
        }
    }

    /// A client is connected. Returns its user if it has got its identifier from the broker.
    pub(super) fn take_nameless(&mut self, conn: ConnId) -> Option<Option<ByteString>> {
        self.nameless.remove(&conn)
    }

    /// The next check to begin, if one may begin now. It is that of the client that has waited
    /// longest and is still connected.
    fn next_check(&mut self) -> Option<(ConnId, Credentials, PasswordGate)> {
        let Gate::Passwords(gate) = &self.gate else { return None };
        if self.running >= self.bounds.at_once_max {
            return None;
        }
        self.waiting.pop_front().map(|(conn, credentials)| (conn, credentials, gate.clone()))
    }
}

/// Answers whether a client may connect, now or later.
pub(super) fn ask<S: Stream>(shared: &SharedNode<S>, conn: ConnId, credentials: Credentials) {
    let mut node = shared.borrow_mut();
    let Node { authenticator, broker, .. } = &mut *node;
    let proven = broker.proven_user(conn);
    let answer = match authenticator.proven.remove(&conn) {
        // Its name is in the password file: what it may do is known at once.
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

/// Begins the next check, if one may begin now. Each check begins the next one when it ends.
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
