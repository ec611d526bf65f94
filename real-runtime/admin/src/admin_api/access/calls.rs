//! The calls between members (RPCs) for administering users, rules and security settings.

use crate::admin_api::state::ApiServer;
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::admin_types::to_json;
use quorate_common::admin_types::v1::access::NodeReload;
use quorate_common::config::ListenerSource;
use quorate_node::access::users;
use quorate_node::node::member_calls::MemberCall;
use quorate_node::transport::tls::PeerKind;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long a change of the replicated settings waits for the connected members to apply it.
pub(in crate::admin_api) const REVISION_TIMEOUT: Duration = Duration::from_secs(3);
const REVISION_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// An RPC that returns true once the called member has this revision of the replicated settings, or false
/// after [`REVISION_TIMEOUT`].
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::admin_api) struct AwaitRevision(pub(in crate::admin_api) u64);

/// Asks which of these users a member knows.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::admin_api) struct FindUsers(pub(in crate::admin_api) BTreeSet<String>);

#[derive(Debug, Serialize, Deserialize)]
pub(in crate::admin_api) struct FoundUsers {
    /// The users who can log in with a password.
    pub(in crate::admin_api) with_password: BTreeSet<String>,
    pub(super) accepts_certificates: bool,
}

/// Asks a member for the fingerprint of the public key in its own certificate.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::admin_api) struct GetKeyFingerprint;

/// Asks for the values or digests of a member's security settings, by their names.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct GetSecurityDigests;

/// Makes a member reload its configuration, password and certificate files. `quorate serve` registers the
/// handler.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReloadFiles;

impl MemberCall for AwaitRevision {
    const NAME: &'static str = "await_revision";
    type Response = bool;
}

impl MemberCall for FindUsers {
    const NAME: &'static str = "find_users";
    type Response = FoundUsers;
}

impl MemberCall for GetKeyFingerprint {
    const NAME: &'static str = "own_key";
    type Response = Option<String>;
}

impl MemberCall for GetSecurityDigests {
    const NAME: &'static str = "security_digests";
    type Response = BTreeMap<String, String>;
}

impl MemberCall for ReloadFiles {
    const NAME: &'static str = "reload_files";
    type Response = NodeReload;
}

pub(super) fn register(server: &Rc<ApiServer>) {
    let calls = server.cluster.node().borrow().member_calls();
    let node = server.cluster.node().clone();
    calls.register(async move |AwaitRevision(revision)| {
        let reached = async {
            while node.borrow().settings().revision() < revision {
                sleep(REVISION_POLL_INTERVAL).await;
            }
        };
        Ok(timeout(REVISION_TIMEOUT, reached).await.is_ok())
    });
    let shared = server.clone();
    calls.register(async move |FindUsers(names)| Ok(find_users(&shared, names)));
    let keys = server.keys.clone();
    calls.register(async move |GetKeyFingerprint| Ok(keys.own_fingerprint()));
    let shared = server.clone();
    calls.register(async move |GetSecurityDigests| Ok(security_digests(&shared)));
}

fn find_users(server: &ApiServer, mut names: BTreeSet<String>) -> FoundUsers {
    let node = server.cluster.node().borrow();
    let (settings, accepts_certificates) = (node.settings(), server.listeners().have_certificate_users());
    names.retain(|name| users::exists(node.file_access(), &settings, name));
    FoundUsers { with_password: names, accepts_certificates }
}

fn security_digests(server: &ApiServer) -> BTreeMap<String, String> {
    let [passwords, acl] = server.cluster.node().borrow().file_digests().clone();
    let [client_ca, cluster_ca] = [PeerKind::Clients(ListenerSource::Shorthand), PeerKind::Members]
        .map(|kind| server.keys.trust_digest(kind));
    let config = &server.config;
    let prefixes: BTreeSet<_> = config.client_id_prefixes.iter().collect_btree();
    // Members compare whole digests, so a new option needs a digest of its own. Otherwise members of an earlier
    // release would differ during a rolling upgrade.
    let mut messages = to_json(&server.config.messages);
    let upgrade_qos0 = messages.as_object_mut().and_then(|options| options.remove("upgrade_qos0"));
    let digests = [
        ("the password file", to_json(&passwords)),
        ("the [[acl]] rules", to_json(&acl)),
        ("the CAs or CRLs of `tls.client_ca`", to_json(&client_ca)),
        ("the CAs or CRLs of `cluster.ca`", to_json(&cluster_ca)),
        ("`allow_anonymous`", config.allow_anonymous.into()),
        ("`user_name_as_client_id`", config.user_name_as_client_id.into()),
        ("`client_id_prefixes`", to_json(&prefixes)),
        ("`wide_subscriptions`", config.wide_subscriptions.into()),
        ("[messages]", messages),
        ("`messages.upgrade_qos0`", upgrade_qos0.unwrap_or_default()),
        ("[validation]", to_json(&server.config.validation)),
    ];
    digests
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value.to_string()))
        .chain(listener_digests(server))
        .collect_btree()
}

/// Digests of the protocol, login policy and trusted CAs of each `[[listener]]` table, by port, for
/// comparison with other members. Members need not have the same ports.
fn listener_digests(server: &ApiServer) -> impl Iterator<Item = (String, String)> {
    let mut ports: BTreeMap<u16, BTreeSet<String>> = BTreeMap::new();
    for listener in server.listeners().iter().filter(|listener| listener.source != ListenerSource::Shorthand)
    {
        let trust = server.keys.trust_digest(PeerKind::Clients(listener.source));
        let digest = to_json(&(listener.protocol, listener.login, trust)).to_string();
        for address in listener.addresses.iter().filter(|address| address.port() != 0) {
            ports.entry(address.port()).or_default().insert(digest.clone());
        }
    }
    ports.into_iter().map(|(port, digests)| {
        (format!("the policy, CAs or CRLs of the [[listener]] on port {port}"), String::from_iter(digests))
    })
}
