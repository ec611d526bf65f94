//! Client authentication. Password hashing is deliberately slow, so it runs on blocking threads.
//! Both the number of concurrent checks and the number of waiting clients are limited.

use super::{Node, SharedNode};
use crate::access::FileUsersAndRules;
use crate::auth::{
    AnonymousAuth, Exchange, PasswordAuth, PasswordCache, Passwords, decision, permissions_under,
};
use crate::transport::Stream;
use crate::util::tasks::spawn_blocking;
use broker_core::auth::{AuthProvider as _, AuthRequest, AuthResponse, Credentials, Decision, Permissions};
use broker_core::ids::ConnId;
use broker_core::internal::admin;
use broker_core::internal::base::collect::CollectBTree as _;
use bytestring::ByteString;
use quorate_common::config::{AccessList, AclRule, AuthMethod, Config, Listeners, LoginPolicy};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tokio::sync::oneshot;

/// Authenticates connecting clients and determines their permissions.
#[derive(Debug)]
pub struct Authenticator {
    /// The users and rules of the node's own files.
    pub(super) files: FileUsersAndRules,
    /// Authenticates against the merged files and replicated settings.
    gate: AuthBackend,
    limits: AuthLimits,
    /// The node-wide `allow_anonymous`, which `gate` enforces.
    allows_anonymous: bool,
    listeners: Listeners,
    /// The listener's login policy, for each connection on which it differs from the policy of `gate`.
    overrides: BTreeMap<ConnId, LoginPolicy>,
    /// Number of password checks in progress.
    running: u32,
    /// Number of logins that missed the password cache.
    cache_misses: u64,
    /// Clients waiting for a password check.
    waiting: VecDeque<(AuthWaiter, Credentials)>,
    /// The number of HTTP requests with a wrong password or a ban.
    pub(super) refused_readers: u64,
    /// SCRAM exchanges in progress.
    exchanges: BTreeMap<ConnId, Exchange>,
    /// Clients that have completed SCRAM and whose permissions the core will request next.
    scram_verified: BTreeMap<ConnId, String>,
    /// Clients that connected with an empty client identifier, with their user names. Their
    /// permissions can depend on the identifier that the broker will assign.
    users_without_client_id: BTreeMap<ConnId, Option<ByteString>>,
}

/// Limits on password checks.
#[derive(Clone, Copy, Debug)]
pub struct AuthLimits {
    /// Maximum number of concurrent password checks.
    pub at_once_max: u32,
    /// Maximum number of running and queued password checks combined.
    pub waiting_max: u32,
}

#[derive(Debug)]
enum AuthBackend {
    Anonymous(AnonymousAuth),
    Passwords(PasswordAuth),
}

/// The recipient of the result of a password check.
#[derive(Debug)]
enum AuthWaiter {
    Client(ConnId),
    /// An HTTP request, which learns whether the password is correct.
    Reader(oneshot::Sender<bool>),
}

/// The result of the fast path of authentication.
enum FastAuthResult {
    Decided(Decision),
    /// The password must be hashed on a blocking thread.
    NeedsCheck,
    /// The queue of password checks is full.
    QueueFull,
}

impl AuthLimits {
    /// The limits in the `[auth]` section of `config`.
    pub fn of(config: &Config) -> Self {
        let at_once_max = u32::from(config.auth.checks_at_once_max);
        AuthLimits { at_once_max, waiting_max: config.auth.checks_waiting_max }
    }
}

impl Authenticator {
    /// Lets clients connect without a password.
    pub fn anonymous(gate: AnonymousAuth) -> Self {
        // The limits on password checks take effect only once users are added to the replicated settings.
        Self::with(AuthBackend::Anonymous(gate), AuthLimits::of(&Config::default()))
    }

    /// Checks passwords with `gate`.
    pub fn passwords(gate: PasswordAuth, limits: AuthLimits) -> Self {
        Self::with(AuthBackend::Passwords(gate), limits)
    }

    fn with(gate: AuthBackend, limits: AuthLimits) -> Self {
        let files = match &gate {
            AuthBackend::Anonymous(gate) => {
                FileUsersAndRules { passwords: None, acl: gate.acl().rules().clone() }
            }
            AuthBackend::Passwords(gate) => FileUsersAndRules {
                passwords: Some(gate.passwords().clone()),
                acl: gate.acl().rules().clone(),
            },
        };
        Authenticator {
            files,
            gate,
            limits,
            allows_anonymous: false,
            listeners: Listeners::default(),
            overrides: BTreeMap::new(),
            running: 0,
            cache_misses: 0,
            waiting: VecDeque::new(),
            refused_readers: 0,
            exchanges: BTreeMap::new(),
            scram_verified: BTreeMap::new(),
            users_without_client_id: BTreeMap::new(),
        }
    }

    /// Stores the login options, which take effect once users are added to the replicated settings.
    pub(super) fn configure(&mut self, config: &Config, listeners: Listeners) {
        self.limits = AuthLimits::of(config);
        self.allows_anonymous = config.allow_anonymous;
        self.listeners = listeners;
    }

    pub(super) fn accepts_certificates(&self) -> bool {
        self.listeners.have_certificate_users()
    }

    /// Whether clients without a user name can connect while passwords are checked.
    pub(super) fn admits_anonymous(&self) -> bool {
        self.listeners.admit_anonymous(true)
    }

    fn is_overridden_by(&self, conn: ConnId, authentication: AuthMethod) -> bool {
        self.overrides.get(&conn).is_some_and(|login| login.authentication == authentication)
    }

    pub(super) fn checks_passwords(&self) -> bool {
        matches!(self.gate, AuthBackend::Passwords(_))
    }

    /// Puts the rules into effect, and returns whether they have changed.
    pub(super) fn apply_acl(&mut self, acl: Arc<[AclRule]>) -> bool {
        let has_changed = acl != *self.acl();
        match &mut self.gate {
            _ if !has_changed => {}
            AuthBackend::Anonymous(gate) => gate.replace_acl(acl),
            AuthBackend::Passwords(gate) => gate.replace_acl(acl),
        }
        has_changed
    }

    /// Replaces the users and their passwords. If `candidates` is given, only those users are compared.
    /// Returns the users whose earlier logins are no longer valid.
    pub(super) fn apply_users(
        &mut self,
        passwords: Arc<Passwords>,
        candidates: Option<&[&str]>,
    ) -> BTreeSet<String> {
        let gate = match &mut self.gate {
            AuthBackend::Passwords(gate) => gate,
            AuthBackend::Anonymous(gate) => {
                // Invalidate all users: a connected client may have used a name without a password.
                let names = passwords.entries().map(|(name, _)| name.to_owned()).collect_btree();
                self.gate = AuthBackend::Passwords(PasswordAuth::new(
                    gate.acl().rules().clone(),
                    passwords,
                    self.allows_anonymous,
                ));
                return names;
            }
        };
        let earlier = gate.passwords().clone();
        let mut changed_users = gate.update(passwords, candidates);
        self.exchanges.values_mut().for_each(|exchange| exchange.fail_if_user_in(&changed_users));
        self.scram_verified.retain(|_, user| !changed_users.contains(user));
        // Omit newly added users, because no client can have logged in with their passwords yet.
        changed_users.retain(|user| earlier.contains_user(user));
        changed_users
    }

    /// The users of the password file and of the replicated settings. `None` if passwords are not checked.
    pub(super) fn users(&self) -> Option<&Arc<Passwords>> {
        let AuthBackend::Passwords(gate) = &self.gate else { return None };
        Some(gate.passwords())
    }

    pub(super) fn acl(&self) -> &Arc<[AclRule]> {
        self.access_list().rules()
    }

    fn access_list(&self) -> &AccessList {
        match &self.gate {
            AuthBackend::Anonymous(gate) => gate.acl(),
            AuthBackend::Passwords(gate) => gate.acl(),
        }
    }

    /// The current password hash of `user`.
    pub(super) fn hash_of(&self, user: Option<&str>) -> Option<&str> {
        self.users()?.hash_of(user?)
    }

    pub(super) fn has_rules(&self) -> bool {
        !self.acl().is_empty()
    }

    /// The permissions of a client that was admitted as `user`, or `None` if it must be
    /// disconnected. `certified_user` is the user authenticated by the transport, without a
    /// password.
    pub(super) fn permissions(
        &self,
        conn: ConnId,
        client_id: &str,
        user: Option<&str>,
        certified_user: Option<&str>,
    ) -> Option<Arc<Permissions>> {
        if let (None, Some(login)) = (certified_user.or(user), self.overrides.get(&conn)) {
            let is_admitted = login.admits_anonymous(self.checks_passwords());
            return is_admitted.then(|| permissions_under(self.access_list(), client_id, None))?;
        }
        match &self.gate {
            AuthBackend::Anonymous(gate) => gate.permissions(client_id, user, certified_user),
            AuthBackend::Passwords(gate) => gate.permissions(client_id, user, certified_user),
        }
    }

    /// The permissions that the owner of a disconnected session would get, or `None` if the owner cannot log in. If
    /// certificates are accepted, any user may have one.
    pub(super) fn permissions_of_absent(
        &self,
        client_id: &str,
        owner: Option<&str>,
    ) -> Option<Arc<Permissions>> {
        let user = match (owner, self.users()) {
            (Some(name), _) if self.accepts_certificates() => Some(name),
            (Some(name), Some(users)) => Some(users.contains_user(name).then_some(name)?),
            (None, Some(_)) if !self.admits_anonymous() => return None,
            // An unauthenticated user name grants no permissions.
            _ => None,
        };
        permissions_under(self.access_list(), client_id, user)
    }

    /// Authenticates a client immediately, unless its password must be hashed. `certified_user` is
    /// the user that the transport has authenticated, such as by a TLS client certificate.
    fn try_decide(
        &mut self,
        conn: ConnId,
        credentials: &Credentials,
        certified_user: Option<&str>,
    ) -> FastAuthResult {
        if certified_user.is_some() || credentials.user_name.is_none() {
            return FastAuthResult::Decided(decision(self.permissions(
                conn,
                &credentials.client_id,
                None,
                certified_user,
            )));
        }
        let is_queue_full = self.is_queue_full();
        match &mut self.gate {
            AuthBackend::Anonymous(gate) => FastAuthResult::Decided(gate.authenticate(credentials)),
            AuthBackend::Passwords(gate) if !gate.is_slow(credentials) => {
                FastAuthResult::Decided(gate.authenticate(credentials))
            }
            AuthBackend::Passwords(_) if is_queue_full => FastAuthResult::QueueFull,
            AuthBackend::Passwords(_) => FastAuthResult::NeedsCheck,
        }
    }

    fn is_queue_full(&self) -> bool {
        self.running as usize + self.waiting.len() >= self.limits.waiting_max as usize
    }

    pub(super) fn listeners(&self) -> &Listeners {
        &self.listeners
    }

    /// Processes one step of a client's SCRAM exchange.
    pub(super) fn step_scram(&mut self, request: &AuthRequest) -> AuthResponse {
        if self.is_overridden_by(request.conn, AuthMethod::None) {
            return AuthResponse::Refused(
                "SCRAM is not available with `authentication = \"none\"`".to_owned(),
            );
        }
        let AuthBackend::Passwords(gate) = &self.gate else {
            return AuthResponse::Refused("SCRAM needs users with passwords, and there are none".to_owned());
        };
        if request.is_first {
            return match gate.passwords().start_scram(&request.data) {
                Ok((exchange, answer)) => {
                    self.exchanges.insert(request.conn, exchange);
                    AuthResponse::Continue(answer)
                }
                Err(error) => AuthResponse::Refused(error.to_string()),
            };
        }
        let Some(exchange) = self.exchanges.remove(&request.conn) else {
            return AuthResponse::Refused(
                "the client continued a SCRAM exchange that it had not started".to_owned(),
            );
        };
        match exchange.verify_proof(&request.data) {
            Ok((user, data)) => {
                self.scram_verified.insert(request.conn, user.clone());
                AuthResponse::Proven { user: user.into(), data }
            }
            Err(error) => AuthResponse::Refused(error.to_string()),
        }
    }

    /// Drops the state of a closed connection.
    pub(super) fn forget(&mut self, conn: ConnId) {
        self.overrides.remove(&conn);
        self.exchanges.remove(&conn);
        self.scram_verified.remove(&conn);
        self.users_without_client_id.remove(&conn);
    }

    /// Remembers the user name of a client that connects with an empty client identifier.
    pub(super) fn remember_user_without_client_id(&mut self, conn: ConnId, credentials: &Credentials) {
        if credentials.client_id.is_empty() && self.has_rules() {
            self.users_without_client_id.insert(conn, credentials.user_name.clone());
        }
    }

    /// Removes and returns the user name recorded for a client that connected with an empty client
    /// identifier. Returns `None` if there is no record, and `Some(None)` if the client gave no
    /// user name.
    pub(super) fn take_user_without_client_id(&mut self, conn: ConnId) -> Option<Option<ByteString>> {
        self.users_without_client_id.remove(&conn)
    }

    /// Dequeues the longest-waiting client that is still connected, if the concurrency limit allows
    /// another check.
    fn next_check(&mut self) -> Option<(AuthWaiter, Credentials, PasswordAuth)> {
        let AuthBackend::Passwords(gate) = &self.gate else { return None };
        if self.running >= self.limits.at_once_max {
            return None;
        }
        self.waiting.pop_front().map(|(waiter, credentials)| (waiter, credentials, gate.clone()))
    }
}

impl<S: Stream> Node<S> {
    /// The cache of verified passwords, which each change of users replaces. `None` without passwords.
    pub fn password_cache(&self) -> Option<Arc<PasswordCache>> {
        let AuthBackend::Passwords(gate) = &self.authenticator.gate else { return None };
        Some(gate.cache().clone())
    }

    /// The number of logins that were queued for a slow password check.
    pub fn password_cache_misses(&self) -> u64 {
        self.authenticator.cache_misses
    }

    /// Applies a listener's policy to the connection that was just opened, before its task first runs.
    pub(super) fn set_policy_of_last_client(&mut self, login: LoginPolicy) {
        let conn = self.last_conn;
        let differs_from_gate = match login.authentication {
            AuthMethod::None => {
                admin::of_mut(&mut *self.broker).into_iter().for_each(|admin| admin.ignore_credentials(conn));
                true
            }
            AuthMethod::CertificateAndPassword => true,
            AuthMethod::Password | AuthMethod::Certificate | AuthMethod::CertificateOrPassword => {
                login.allows_anonymous != self.authenticator.allows_anonymous
            }
        };
        if differs_from_gate {
            self.authenticator.overrides.insert(conn, login);
        }
    }

    /// The user name of a client that authenticated by certificate alone. `None` if the listener also
    /// requires a password, so that changes of that password affect the client.
    pub(super) fn certified_user(&self, conn: ConnId) -> Option<&str> {
        let needs_password = self.authenticator.is_overridden_by(conn, AuthMethod::CertificateAndPassword);
        self.broker.proven_user(conn).filter(|_| !needs_password)
    }
}

/// Authenticates a client and reports the decision to the core, immediately or after a password
/// check.
pub(super) fn authenticate<S: Stream>(shared: &SharedNode<S>, conn: ConnId, credentials: Credentials) {
    let mut node = shared.borrow_mut();
    if node.refuse_if_banned(conn, &credentials.client_id, credentials.user_name.as_deref()) {
        return;
    }
    let certified_user = node.certified_user(conn).map(str::to_owned);
    let authenticator = &mut node.authenticator;
    let answer = match authenticator.scram_verified.remove(&conn).is_some() {
        // SCRAM has already verified the user, so only the permissions need to be looked up.
        true => FastAuthResult::Decided(decision(authenticator.permissions(
            conn,
            &credentials.client_id,
            credentials.user_name.as_deref(),
            None,
        ))),
        false => authenticator.try_decide(conn, &credentials, certified_user.as_deref()),
    };
    match answer {
        FastAuthResult::Decided(decision) => node.authenticated(conn, decision),
        FastAuthResult::QueueFull => {
            node.limit_reached("auth.checks_waiting_max", &credentials.peer);
            node.authenticated(conn, Decision::Unavailable);
        }
        FastAuthResult::NeedsCheck => {
            node.authenticator.cache_misses += 1;
            node.authenticator.waiting.push_back((AuthWaiter::Client(conn), credentials));
            drop(node);
            check_next(shared);
        }
    }
}

/// Checks the password of an HTTP request, with the cache and the queue of the MQTT clients. Returns `None` if
/// that queue is full.
pub(super) async fn verify_password<S: Stream>(
    shared: &SharedNode<S>,
    credentials: Credentials,
) -> Option<bool> {
    let (sender, result) = oneshot::channel();
    {
        let authenticator = &mut shared.borrow_mut().authenticator;
        let AuthBackend::Passwords(gate) = &mut authenticator.gate else { return Some(false) };
        if !gate.is_slow(&credentials) {
            return Some(matches!(gate.authenticate(&credentials), Decision::Allowed(_)));
        }
        if authenticator.is_queue_full() {
            return None;
        }
        authenticator.waiting.push_back((AuthWaiter::Reader(sender), credentials));
    }
    check_next(shared);
    result.await.ok()
}

/// Starts the next password check if the concurrency limit allows. Each check calls this again when
/// it ends.
fn check_next<S: Stream>(shared: &SharedNode<S>) {
    let mut node = shared.borrow_mut();
    let (waiter, credentials, mut gate) = loop {
        let Some(check) = node.authenticator.next_check() else { return };
        // Skip clients that have disconnected. A waiting client is idle and may be parked, so look
        // it up with `Node::client`, which also finds parked sockets.
        let is_waiting = match &check.0 {
            AuthWaiter::Client(conn) => node.client(*conn).is_some(),
            AuthWaiter::Reader(sender) => !sender.is_closed(),
        };
        if is_waiting {
            break check;
        }
    };
    node.authenticator.running += 1;
    let shared = shared.clone();
    let (client_id, user) = (credentials.client_id.clone(), credentials.user_name.clone());
    let checked_hash = node.authenticator.hash_of(user.as_deref()).map(str::to_owned);
    let check = spawn_blocking(move || gate.authenticate(&credentials));
    tokio::task::spawn_local(async move {
        let answer = check.await.unwrap_or_else(|error| {
            tracing::error!(
                name: "password_check_failed", target: "auth",
                %error, "a password check panicked, so the client was refused; please report this bug"
            );
            Decision::Unavailable
        });
        {
            let mut node = shared.borrow_mut();
            node.authenticator.running -= 1;
            // Users, access rules and bans may have changed during the password check.
            let is_current = node.authenticator.hash_of(user.as_deref()) == checked_hash.as_deref();
            match waiter {
                AuthWaiter::Client(conn) => {
                    let answer = match answer {
                        Decision::Allowed(_) if !is_current => Decision::BadUserNameOrPassword,
                        Decision::Allowed(_) => {
                            decision(node.authenticator.permissions(conn, &client_id, user.as_deref(), None))
                        }
                        refused => refused,
                    };
                    if !node.refuse_if_banned(conn, &client_id, user.as_deref()) {
                        node.authenticated(conn, answer);
                    }
                }
                // The request may have ended meanwhile.
                AuthWaiter::Reader(sender) => {
                    _ = sender.send(is_current && matches!(answer, Decision::Allowed(_)));
                }
            }
        }
        check_next(&shared);
    });
}
