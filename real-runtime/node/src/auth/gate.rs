//! Implementations of the core's `AuthProvider`, which authenticate a client's credentials and
//! determine its permissions.

use super::Passwords;
use super::password_cache::PasswordCache;
use broker_core::auth::{AuthProvider, Credentials, Decision, Permissions};
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::config::{AccessList, AclRule};
use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

/// Accepts clients without checking a password.
#[derive(Clone, Debug)]
pub struct AnonymousAuth {
    acl: Arc<AccessList>,
    are_names_reserved: bool,
}

/// Authenticates clients by user name and password.
#[derive(Clone, Debug)]
pub struct PasswordAuth {
    acl: Arc<AccessList>,
    passwords: Arc<Passwords>,
    /// Cache of successful checks against `passwords`.
    cache: Arc<PasswordCache>,
    allows_anonymous: bool,
}

impl AnonymousAuth {
    /// Creates a provider that authorizes clients with `acl`.
    pub fn new(acl: Arc<[AclRule]>) -> Self {
        AnonymousAuth { acl: Arc::new(AccessList::new(acl)), are_names_reserved: false }
    }

    /// Reserves user names for clients that authenticate with a certificate. Any other client that
    /// sends a user name is refused.
    pub fn reserve_user_names(self) -> Self {
        AnonymousAuth { are_names_reserved: true, ..self }
    }

    pub(crate) fn acl(&self) -> &AccessList {
        &self.acl
    }

    /// Replaces the access rules.
    pub(crate) fn replace_acl(&mut self, acl: Arc<[AclRule]>) {
        self.acl = Arc::new(AccessList::new(acl));
    }

    /// The permissions of a client, or `None` if it must not be connected. `user` is the name that
    /// the client claims, and `certified_user` is the name in its verified certificate.
    pub(crate) fn permissions(
        &self,
        client_id: &str,
        user: Option<&str>,
        certified_user: Option<&str>,
    ) -> Option<Arc<Permissions>> {
        if self.are_names_reserved && user.is_some() && certified_user.is_none() {
            return None;
        }
        // An unauthenticated user name grants no permissions.
        permissions_under(&self.acl, client_id, certified_user)
    }
}

impl PasswordAuth {
    /// Creates a provider that authorizes clients with `acl`. If `allows_anonymous` is set, it also
    /// accepts clients without a user name.
    pub fn new(acl: Arc<[AclRule]>, passwords: Arc<Passwords>, allows_anonymous: bool) -> Self {
        let cache = Arc::new(PasswordCache::new(passwords.clone()));
        PasswordAuth { acl: Arc::new(AccessList::new(acl)), passwords, cache, allows_anonymous }
    }

    /// Replaces the passwords, and returns the users who were added, removed or given another password. The
    /// other users stay in the password cache. If `candidates` is given, only those users are compared.
    pub(crate) fn update(
        &mut self,
        passwords: Arc<Passwords>,
        candidates: Option<&[&str]>,
    ) -> BTreeSet<String> {
        let (old, new) = (&self.passwords, &passwords);
        let all = || old.entries().chain(new.entries()).map(|(name, _)| name).collect();
        let names = candidates.map_or_else(all, <[&str]>::to_vec).into_iter();
        let changed: BTreeSet<String> =
            names.filter(|name| old.hash_of(name) != new.hash_of(name)).map(str::to_owned).collect_btree();
        if !changed.is_empty() {
            // Checks in progress keep the old version of the cache, so they cannot add an old password.
            (self.passwords, self.cache) =
                (passwords.clone(), Arc::new(self.cache.updated(passwords, &changed)));
        }
        changed
    }

    pub(crate) fn cache(&self) -> &Arc<PasswordCache> {
        &self.cache
    }

    pub(crate) fn passwords(&self) -> &Arc<Passwords> {
        &self.passwords
    }

    pub(crate) fn acl(&self) -> &AccessList {
        &self.acl
    }

    /// Replaces the access rules.
    pub(crate) fn replace_acl(&mut self, acl: Arc<[AclRule]>) {
        self.acl = Arc::new(AccessList::new(acl));
    }

    /// The current permissions of a client that authenticated as `user`, or `None` if it must no
    /// longer be connected. `certified_user` is the user name in its verified certificate.
    pub(crate) fn permissions(
        &self,
        client_id: &str,
        user: Option<&str>,
        certified_user: Option<&str>,
    ) -> Option<Arc<Permissions>> {
        let is_allowed = match (certified_user, user) {
            (Some(_), _) => true,
            (None, Some(user)) => self.passwords.contains_user(user),
            (None, None) => self.allows_anonymous,
        };
        is_allowed.then(|| permissions_under(&self.acl, client_id, certified_user.or(user)))?
    }

    /// Whether authenticating `credentials` requires hashing the password, which takes tens of
    /// milliseconds. A cached password does not, nor does a correct one with a fast hash.
    pub(crate) fn is_slow(&self, credentials: &Credentials) -> bool {
        match (&credentials.user_name, &credentials.password) {
            (Some(user), Some(password)) => !self.is_verified_cheaply(user, password.reveal()),
            _ => false,
        }
    }

    /// A wrong password always joins the queue, so that it takes as long as an unknown user's.
    fn is_verified_cheaply(&self, user: &str, password: &[u8]) -> bool {
        self.passwords.matches_fast_hash(user, password) || self.cache.has(user, password)
    }

    fn verify(&self, user: &str, password: &[u8]) -> bool {
        if self.is_verified_cheaply(user, password) {
            return true;
        }
        let is_valid = self.passwords.verify(user, password);
        if is_valid {
            self.cache.add(user, password);
        }
        is_valid
    }
}

impl AuthProvider for AnonymousAuth {
    fn authenticate(&mut self, credentials: &Credentials) -> Decision {
        if self.are_names_reserved && credentials.user_name.is_some() {
            return Decision::BadUserNameOrPassword;
        }
        // The user name is unauthenticated, so it must not match any rule.
        decision(permissions_under(&self.acl, &credentials.client_id, None))
    }
}

impl AuthProvider for PasswordAuth {
    fn authenticate(&mut self, credentials: &Credentials) -> Decision {
        match (&credentials.user_name, &credentials.password) {
            (None, _) if self.allows_anonymous => {
                decision(permissions_under(&self.acl, &credentials.client_id, None))
            }
            (None, _) => Decision::NotAuthorized,
            (Some(user), Some(password)) if self.verify(user, password.reveal()) => {
                decision(permissions_under(&self.acl, &credentials.client_id, Some(user)))
            }
            (Some(_), _) => Decision::BadUserNameOrPassword,
        }
    }
}

/// The client's permissions under `acl`. `None` if substituting its client identifier or user name
/// for `%c` or `%u` would change the meaning of a rule's filter.
pub(crate) fn permissions_under(
    acl: &AccessList,
    client_id: &str,
    user: Option<&str>,
) -> Option<Arc<Permissions>> {
    /// The allow-all permissions for an empty ACL, shared by all clients.
    static WITHOUT_RULES: LazyLock<Arc<Permissions>> = LazyLock::new(|| Arc::new(Permissions::all()));
    if acl.rules().is_empty() {
        return Some(WITHOUT_RULES.clone());
    }
    acl.permissions(client_id, user).map(Arc::new).ok()
}

pub(crate) fn decision(permissions: Option<Arc<Permissions>>) -> Decision {
    permissions.map_or(Decision::NotAuthorized, Decision::Allowed)
}

#[cfg(test)]
mod tests {
    use super::{
        AclRule, AnonymousAuth, Arc, AuthProvider as _, Credentials, Decision, PasswordAuth, Passwords,
    };
    use broker_core::TopicName;
    use broker_core::auth::{Action, Password};
    use bytestring::ByteString;

    fn credentials(user: Option<&'static str>, password: Option<&'static str>) -> Credentials {
        Credentials {
            client_id: ByteString::from("c1"),
            user_name: user.map(ByteString::from_static),
            password: password.map(Password::new),
            peer: "127.0.0.1:1".to_owned(),
        }
    }

    fn one_user() -> Arc<Passwords> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("passwords");
        Passwords::set(&path, "alice", b"one", false).expect("a new file");
        Arc::new(Passwords::read(&path).expect("the file is valid"))
    }

    #[test]
    fn password_gate_accepts_only_the_correct_password() {
        let passwords = one_user();
        let mut gate = PasswordAuth::new(Arc::from([]), passwords.clone(), false);
        let decide =
            |gate: &mut PasswordAuth, user, password| gate.authenticate(&credentials(user, password));
        assert!(matches!(decide(&mut gate, Some("alice"), Some("one")), Decision::Allowed(_)));
        assert!(matches!(decide(&mut gate, Some("alice"), Some("two")), Decision::BadUserNameOrPassword));
        assert!(matches!(decide(&mut gate, Some("alice"), None), Decision::BadUserNameOrPassword));
        assert!(matches!(decide(&mut gate, Some("bob"), Some("one")), Decision::BadUserNameOrPassword));
        assert!(matches!(decide(&mut gate, None, None), Decision::NotAuthorized));
        let mut open = PasswordAuth::new(Arc::from([]), passwords, true);
        assert!(matches!(decide(&mut open, None, None), Decision::Allowed(_)));
        assert!(matches!(decide(&mut open, Some("bob"), Some("x")), Decision::BadUserNameOrPassword));
    }

    #[test]
    fn verified_password_is_cached_until_reload() {
        let passwords = one_user();
        let mut gate = PasswordAuth::new(Arc::from([]), passwords.clone(), false);
        let (right, wrong) =
            (credentials(Some("alice"), Some("one")), credentials(Some("alice"), Some("two")));
        assert!(gate.is_slow(&right));
        // In production, password checks run on other threads, each with a clone of `gate`. The
        // clones must share the password cache.
        let mut elsewhere = gate.clone();
        assert!(matches!(elsewhere.authenticate(&wrong), Decision::BadUserNameOrPassword));
        assert!(matches!(elsewhere.authenticate(&right), Decision::Allowed(_)));
        assert!(!gate.is_slow(&right) && gate.is_slow(&wrong));
        assert!(matches!(gate.authenticate(&right), Decision::Allowed(_)));
        let hash = Passwords::hash(b"two", true).expect("a hash");
        gate.update(Arc::new(passwords.overlaid([("alice", Some(hash))])), None);
        assert!(gate.is_slow(&right));
    }

    #[test]
    fn check_in_progress_cannot_cache_a_replaced_password() {
        let passwords = one_user();
        let mut gate = PasswordAuth::new(Arc::from([]), passwords.clone(), false);
        let (mut in_progress, old) = (gate.clone(), credentials(Some("alice"), Some("one")));
        let hash = Passwords::hash(b"two", true).expect("a hash");
        assert_eq!(
            gate.update(Arc::new(passwords.overlaid([("alice", Some(hash))])), None),
            ["alice".into()].into()
        );
        assert!(matches!(in_progress.authenticate(&old), Decision::Allowed(_)));
        assert!(matches!(gate.authenticate(&old), Decision::BadUserNameOrPassword));
    }

    #[test]
    fn unauthenticated_user_name_grants_no_permissions() {
        let text = "[[acl]]\nuser = \"alice\"\naccess = \"allow\"\naction = \"all\"\nfilter = \"#\"\n";
        let config: quorate_common::config::Config = toml::from_str(text).expect("a rule");
        let acl: Arc<[AclRule]> = Arc::from(config.acl);
        let topic = TopicName::parse(ByteString::from_static("a")).expect("valid");
        let Decision::Allowed(unverified) =
            AnonymousAuth::new(acl).authenticate(&credentials(Some("alice"), None))
        else {
            panic!("anonymous clients are accepted");
        };
        assert!(!unverified.allows(Action::Publish, &topic));
    }
}
