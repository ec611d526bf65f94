//! Applies the replicated settings and the node's own files to its clients.

use super::{Node, SharedNode};
use crate::access::bans::{self, BanIndex};
use crate::access::{FileUsersAndRules, SettingUpdate, limits, qos0_upgrades, revocations, rules, users};
use crate::auth::{Passwords, SCRAM};
use crate::transport::Stream;
use crate::util::tasks::spawn_blocking;
use broker_core::ClientPrincipal;
use broker_core::ids::ConnId;
use broker_core::internal::admin::SETTINGS_BYTES_MAX;
use broker_core::internal::admin::{self, AdminCommand, AdminError, Settings, SettingsChange};
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::view::ListQuery;
use quorate_common::config::{AclRule, AdmissionLimits, Config, Listeners, ProtectionOptions};
use serde_json::json;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::time::sleep;

/// Maximum number of attempts of a change that conflicts with concurrent changes.
const ATTEMPTS_MAX: u32 = 50;
/// Delay before retrying a conflicting settings change, multiplied by the attempt number. The newer settings
/// reach this node meanwhile.
const CONFLICT_BACKOFF: Duration = Duration::from_millis(4);

/// Maximum number of sessions that wait for deletion. A client that is not noted repeats its CONNECT.
const OWNERLESS_SESSIONS_MAX: usize = 4_096;

/// The batch size for committing a settings update that is too large for a single change.
const BATCH_BYTES: usize = 512 << 10;

/// Passes the admission limits and the fingerprints of revoked keys to the listeners. It is called
/// while the node is borrowed.
pub(crate) type ListenerUpdateHook = Box<dyn Fn(AdmissionLimits, BTreeSet<String>)>;

/// The origin of a change to users or rules. A new password closes the user's connections only if it comes
/// from the replicated settings.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChangeOrigin {
    Files,
    Settings,
}

/// The state that the node derives from the settings.
#[derive(Default)]
pub(super) struct AccessState {
    /// The settings that are in effect. `None` if everything must be derived anew.
    applied: Option<Settings>,
    /// The users in the password file who are marked as removed in the replicated settings.
    hidden_users: BTreeSet<String>,
    pub(super) bans: BanIndex,
    /// The `[protection]` section. `None` if the embedding program sets the core's limits itself.
    protection: Option<ProtectionOptions>,
    transport: Option<ListenerUpdateHook>,
    /// The client identifiers that block another user's clean start, each with its owner, who does not exist at
    /// this node.
    ownerless_sessions: BTreeMap<String, String>,
    /// The digests of the password file and of the file's rules, computed on demand.
    file_digests: OnceCell<[Vec<u8>; 2]>,
    /// The files and security settings in which the members differ.
    pub(super) member_differences: Vec<String>,
    cleanup_waker: Option<Waker>,
}

impl<S: Stream> Node<S> {
    /// Sets the configuration options that the replicated settings override or depend on.
    pub fn configure_access(&mut self, config: &Config, listeners: Listeners, transport: ListenerUpdateHook) {
        self.authenticator.configure(config, listeners);
        self.access.protection = Some(config.protection.clone());
        self.access.transport = Some(transport);
        self.events.set_limits(config);
        self.access.applied = None;
        self.on_settings_changed();
    }

    /// Replaces the rules and the passwords from the node's files in one step.
    pub fn replace_files(&mut self, acl: Option<Arc<[AclRule]>>, passwords: Option<Arc<Passwords>>) {
        // Apply pending replicated changes first: a new password closes connections only if it is applied as
        // a replicated change, not as part of a file reload.
        self.poll_commands();
        if let Some(acl) = acl {
            self.audit.record("changed", json!({ "what": "access rules", "rules": acl.len() }));
            self.authenticator.files.acl = acl;
        }
        if let Some(new) = passwords {
            self.audit.record("changed", json!({ "what": "users", "users": new.users() }));
            if let Some(file) = &mut self.authenticator.files.passwords {
                *file = new;
            }
        }
        self.access.file_digests.take();
        self.access.applied = None;
        self.apply_access(ChangeOrigin::Files);
    }

    /// Replaces the `[protection]` options, of which the [run-time limits](limits) take effect.
    pub fn replace_protection(&mut self, protection: ProtectionOptions) {
        self.access.protection = Some(protection);
        self.apply_limits_and_revocations(&self.settings());
    }

    /// The `[protection]` options of this node's configuration file.
    pub fn file_protection(&self) -> ProtectionOptions {
        self.access.protection.clone().unwrap_or_default()
    }

    /// The users and rules of this node's files.
    pub fn file_access(&self) -> &FileUsersAndRules {
        &self.authenticator.files
    }

    /// The users who can log in with a password.
    pub fn password_users(&self) -> Arc<Passwords> {
        self.authenticator.users().cloned().unwrap_or_default()
    }

    /// The first `count` names after `after` among the users with a password or an entry in the password
    /// file that match `search`, and the total number of these users.
    pub fn user_names(&self, search: &ListQuery, after: &str, count: usize) -> (Vec<String>, usize) {
        let (passwords, hidden) = (self.password_users(), &self.access.hidden_users);
        let later_hidden = hidden.range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        let is_match = |name: &&str| search.includes([*name]);
        let later_hidden = later_hidden.map(String::as_str).filter(is_match).take(count);
        let names: BTreeSet<&str> =
            passwords.names_after(after).filter(is_match).take(count).chain(later_hidden).collect_btree();
        let total = match search.search.is_empty() {
            true => passwords.users() + hidden.len(),
            false => {
                passwords.names_after("").chain(hidden.iter().map(String::as_str)).filter(is_match).count()
            }
        };
        (names.into_iter().take(count).map(str::to_owned).collect(), total)
    }

    /// Whether any access rules are in effect.
    pub fn has_rules(&self) -> bool {
        self.authenticator.has_rules()
    }

    /// See `FileUsersAndRules::digests`.
    pub fn file_digests(&self) -> &[Vec<u8>; 2] {
        self.access.file_digests.get_or_init(|| self.file_access().digests())
    }

    /// Records the files and security settings in which the members differ, for an alert.
    pub fn set_member_differences(&mut self, differences: Vec<String>) {
        self.access.member_differences = differences;
    }

    /// Commits the entries that `plan` derives from the current files and settings, and returns the
    /// second part of its result. After a concurrent change, `plan` runs again.
    ///
    /// Entries that exceed the size limit of one change are committed in several batches, so `plan` must
    /// tolerate settings that already contain some of its entries.
    ///
    /// # Errors
    /// If `plan` fails, or the change is not committed.
    pub async fn update_settings<T, E: From<AdminError>>(
        shared: &SharedNode<S>,
        plan: impl Fn(&FileUsersAndRules, &Settings) -> Result<(Vec<SettingUpdate>, T), E>,
    ) -> Result<T, E> {
        for attempt in 1..=ATTEMPTS_MAX {
            let settings = shared.borrow().settings();
            let planned = plan(shared.borrow().file_access(), &settings);
            // If `plan` fails, commit an empty change to confirm that it did not fail on stale settings.
            let (entries, result) = match planned {
                Ok((entries, value)) => (entries, Ok(value)),
                Err(error) => (Vec::new(), Err(error)),
            };
            let change = SettingsChange { expected_revision: Some(settings.revision()), entries };
            match Self::commit_in_batches(shared, settings, change).await {
                Ok(()) => return result,
                Err(AdminError::Conflict) => sleep(CONFLICT_BACKOFF * attempt).await,
                Err(error) => return Err(error.into()),
            }
        }
        Err(AdminError::Conflict.into())
    }

    /// Commits `change`, which was derived from `settings`.
    async fn commit_in_batches(
        shared: &SharedNode<S>,
        mut settings: Settings,
        change: SettingsChange,
    ) -> Result<(), AdminError> {
        let size = |(key, value): &SettingUpdate| key.len() + value.as_ref().map_or(0, |value| value.len());
        if change.entries.iter().map(size).sum::<usize>() <= SETTINGS_BYTES_MAX {
            return Self::execute_command(shared, AdminCommand::ChangeSettings(change)).await.map(drop);
        }
        // Try the whole change on a copy of the settings first, so that a refused change commits no entry.
        let checked = spawn_blocking(move || settings.apply(&change).map(|_| change));
        let change = checked.await.map_err(|_| AdminError::Unavailable)??;
        let (mut expected_revision, mut rest) =
            (change.expected_revision, change.entries.into_iter().peekable());
        while let Some(first) = rest.next() {
            let (mut bytes, mut entries) = (size(&first), vec![first]);
            while let Some(entry) = rest.next_if(|entry| bytes + size(entry) <= BATCH_BYTES) {
                bytes += size(&entry);
                entries.push(entry);
            }
            let batch = SettingsChange { expected_revision, entries };
            Self::execute_command(shared, AdminCommand::ChangeSettings(batch)).await?;
            expected_revision = expected_revision.map(|revision| revision + 1);
        }
        Ok(())
    }

    /// Takes the client identifiers that block another user's clean start, each with its owner, once there are any.
    /// This node does not know these owners.
    pub fn poll_ownerless_sessions(&mut self, context: &Context<'_>) -> Poll<BTreeMap<String, String>> {
        if self.access.ownerless_sessions.is_empty() {
            self.access.cleanup_waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(std::mem::take(&mut self.access.ownerless_sessions))
    }

    /// Passes the current permissions of some disconnected sessions to their shards, so that a withdrawal locks
    /// their queues. Each call continues with further sessions.
    pub fn review_absent_sessions(&mut self) {
        let Some(admin) = admin::of_mut(&mut *self.broker) else { return };
        let current =
            |client_id: &str, owner: Option<&str>| self.authenticator.permissions_of_absent(client_id, owner);
        if admin.review_absent_sessions(self.clock.now(), &current) {
            self.schedule_turn();
        }
    }

    /// Whether `user` certainly cannot log in to this node. False if the node accepts client
    /// certificates, whose users it cannot list, or if its password file is empty.
    fn is_user_known_absent(&self, user: &str) -> bool {
        let (files, settings) = (self.file_access(), self.settings());
        users::are_required(files, &settings)
            && !self.authenticator.accepts_certificates()
            && files.passwords.as_ref().is_none_or(|file| file.users() > 0)
            && !users::exists(files, &settings, user)
    }

    /// Called in the first event-loop turn, and whenever the replicated settings have changed.
    pub(super) fn on_settings_changed(&mut self) {
        self.apply_access(ChangeOrigin::Settings);
        self.apply_monitoring_settings();
        self.apply_qos0_upgrades();
        self.apply_replicated_bridges();
    }

    fn apply_qos0_upgrades(&mut self) {
        let filters = qos0_upgrades::filters(&self.settings());
        if let Some(core) =
            self.broker.inspect_mut().and_then(|core| core.downcast_mut::<broker_core::broker::Node>())
        {
            core.set_qos0_upgrades(filters);
        }
    }

    /// Updates the state that depends on the changed keys.
    fn apply_access(&mut self, origin: ChangeOrigin) {
        let settings = self.settings();
        let earlier = self.access.applied.replace(settings.clone());
        let changed = earlier.as_ref().map(|earlier| settings.changed_keys(earlier));
        let touches =
            |prefix: &str| changed.as_ref().is_none_or(|keys| keys.iter().any(|key| key.starts_with(prefix)));
        let checked_passwords = self.authenticator.checks_passwords();
        let changed_users = self.apply_users(&settings, changed.as_deref());
        let mut affects_all = checked_passwords != self.authenticator.checks_passwords();
        if touches(rules::KEY) {
            affects_all |= self.authenticator.apply_acl(rules::effective(self.file_access(), &settings));
        }
        if touches(bans::PREFIX) {
            let bans = BanIndex::read(&settings);
            affects_all |= bans != self.access.bans;
            self.access.bans = bans;
        }
        if affects_all || !changed_users.is_empty() {
            self.recheck_clients(&changed_users, origin, affects_all);
            self.review_absent_sessions();
        }
        if touches(limits::PREFIX) || touches(revocations::PREFIX) {
            self.apply_limits_and_revocations(&settings);
        }
    }

    /// Updates the users of the `changed` keys, or all users. Returns the users whose earlier logins are no
    /// longer valid.
    fn apply_users(&mut self, settings: &Settings, changed: Option<&[&str]>) -> BTreeSet<String> {
        let (files, earlier) = (self.file_access().clone(), self.authenticator.users());
        let names: Option<Vec<&str>> = earlier
            .and(changed)
            .map(|keys| keys.iter().filter_map(|key| key.strip_prefix(users::PREFIX)).collect());
        let passwords = match earlier.zip(names.as_deref()) {
            Some((earlier, names)) => Some(users::updated(earlier, &files, settings, names)),
            None => users::effective(&files, settings),
        };
        let Some(passwords) = passwords else { return BTreeSet::new() };
        if earlier.is_none() {
            self.broker.set_auth_methods(&[SCRAM]);
            if let Some(admin) = admin::of_mut(&mut *self.broker) {
                admin.allow_anonymous(self.authenticator.admits_anonymous());
            }
            tracing::info!(
                name: "passwords_required", target: "auth",
                "the replicated settings have users, so this node checks passwords"
            );
        }
        let hidden = &mut self.access.hidden_users;
        let candidates = names.clone().unwrap_or_else(|| {
            hidden.clear();
            files.passwords.iter().flat_map(|file| file.entries()).map(|(name, _)| name).collect()
        });
        for name in candidates {
            match files.hash_of(name).is_some() && !passwords.contains_user(name) {
                true => hidden.insert(name.to_owned()),
                false => hidden.remove(name),
            };
        }
        self.authenticator.apply_users(passwords, names.as_deref())
    }

    fn apply_limits_and_revocations(&mut self, settings: &Settings) {
        let Some(file) = &self.access.protection else { return };
        let protection = limits::effective(file, settings);
        self.broker.set_rate_limits(protection.rates());
        self.events.set_protection(&protection);
        self.schedule_turn();
        if let Some(transport) = &self.access.transport {
            transport(
                protection.admission(),
                revocations::all(settings).map(|(key, _)| key.to_owned()).collect_btree(),
            );
        }
    }

    /// Rechecks authenticated clients, including those awaiting CONNACK, against the current bans, users and
    /// rules: all if `affects_all`, otherwise those of `changed_users`. If the replicated settings changed,
    /// clients that logged in with a password of `changed_users` are disconnected.
    fn recheck_clients(&mut self, changed_users: &BTreeSet<String>, origin: ChangeOrigin, affects_all: bool) {
        for ClientPrincipal { conn, client_id, user } in self.broker.connected() {
            let has_changed = user.as_deref().is_some_and(|user| changed_users.contains(user));
            if !(has_changed || affects_all) || self.refuse_if_banned(conn, &client_id, user.as_deref()) {
                continue;
            }
            if has_changed && origin == ChangeOrigin::Settings && self.certified_user(conn).is_none() {
                self.broker.set_permissions(conn, None);
                self.schedule_turn();
            } else {
                self.apply_permissions(conn, &client_id, user.as_deref());
            }
        }
    }

    pub(super) fn apply_permissions(&mut self, conn: ConnId, client_id: &str, user: Option<&str>) {
        let certified_user = self.certified_user(conn);
        let permissions = self.authenticator.permissions(conn, client_id, user, certified_user);
        self.broker.set_permissions(conn, permissions);
        self.schedule_turn();
    }

    /// Closes the connection and returns true if a ban applies to the client.
    pub(super) fn refuse_if_banned(&mut self, conn: ConnId, client_id: &str, user: Option<&str>) -> bool {
        if self.access.bans.is_empty() {
            return false;
        }
        let now_ms = self.cluster_time_ms();
        let Some(admin) = admin::of_mut(&mut *self.broker) else { return false };
        let peer = admin.peer_address(conn).unwrap_or_default();
        let is_banned = self.access.bans.matches(client_id, user, peer, now_ms);
        if is_banned {
            admin.refuse_banned(self.clock.now(), conn);
            self.schedule_turn();
        }
        is_banned
    }

    /// Schedules the deletion of the sessions that have blocked another user's clean start, if their owners no
    /// longer exist.
    pub(super) fn note_blocking_sessions(&mut self) {
        let Some(admin) = admin::of_mut(&mut *self.broker) else { return };
        for (client_id, owner) in admin.take_blocking_sessions() {
            if self.is_user_known_absent(&owner)
                && self.access.ownerless_sessions.len() < OWNERLESS_SESSIONS_MAX
            {
                self.access.ownerless_sessions.insert(client_id.to_string(), owner.to_string());
                self.access.cleanup_waker.take().into_iter().for_each(Waker::wake);
            }
        }
    }
}
