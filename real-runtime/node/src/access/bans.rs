//! Bans by client identifier, user name or IP network.

use super::SettingUpdate;
use super::stored::{decode, encode};
use broker_core::internal::admin::Settings;
use quorate_common::config::IpNetwork;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;

pub(crate) const PREFIX: &str = "ban/";

/// The clients that a ban applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BannedClients {
    Client(String),
    User(String),
    Address(IpNetwork),
}

/// The stored details of a ban.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ban {
    /// The end of the ban, as Unix time in milliseconds. `None` for a permanent ban.
    pub until_ms: Option<u64>,
    pub reason: Option<String>,
}

impl BannedClients {
    /// The key of this target's ban.
    pub(crate) fn key(&self) -> String {
        match self {
            BannedClients::Client(client) => format!("{PREFIX}client/{client}"),
            BannedClients::User(user) => format!("{PREFIX}user/{user}"),
            BannedClients::Address(network) => format!("{PREFIX}address/{network}"),
        }
    }

    fn from_key(key: &str) -> Option<Self> {
        match key.strip_prefix(PREFIX)?.split_once('/')? {
            ("client", client) => Some(BannedClients::Client(client.to_owned())),
            ("user", user) => Some(BannedClients::User(user.to_owned())),
            ("address", network) => network.parse().ok().map(BannedClients::Address),
            _ => None,
        }
    }
}

impl Ban {
    pub fn is_active(&self, now_ms: u64) -> bool {
        self.until_ms.is_none_or(|until_ms| now_ms < until_ms)
    }
}

/// All stored bans, including expired ones.
pub fn all(settings: &Settings) -> impl Iterator<Item = (BannedClients, Ban)> {
    settings.with_prefix(PREFIX).filter_map(|(key, value)| {
        Some((BannedClients::from_key(key)?, decode(key, value).unwrap_or_default()))
    })
}

/// The entries that set or remove the ban of `target`, and remove all expired bans.
pub fn set(
    settings: &Settings,
    target: &BannedClients,
    ban: Option<&Ban>,
    now_ms: u64,
) -> Vec<SettingUpdate> {
    let expired = all(settings).filter(|(other, ban)| other != target && !ban.is_active(now_ms));
    expired.map(|(other, _)| (other.key(), None)).chain([(target.key(), ban.map(encode))]).collect()
}

/// The bans, indexed for the check of each CONNECT.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct BanIndex {
    clients: BTreeMap<String, Ban>,
    users: BTreeMap<String, Ban>,
    networks: Vec<(IpNetwork, Ban)>,
}

impl BanIndex {
    pub fn read(settings: &Settings) -> Self {
        let mut index = BanIndex::default();
        for (target, ban) in all(settings) {
            match target {
                BannedClients::Client(client) => drop(index.clients.insert(client, ban)),
                BannedClients::User(user) => drop(index.users.insert(user, ban)),
                BannedClients::Address(network) => index.networks.push((network, ban)),
            }
        }
        index
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.clients.is_empty() && self.users.is_empty() && self.networks.is_empty()
    }

    /// Whether a ban applies at `now_ms` to a client that connects from the socket address `peer`.
    pub fn matches(&self, client_id: &str, user: Option<&str>, peer: &str, now_ms: u64) -> bool {
        let address = peer.parse::<SocketAddr>().ok().map(|peer| peer.ip());
        let by_address =
            self.networks.iter().filter(|(network, _)| address.is_some_and(|ip| network.contains(ip)));
        let by_name =
            self.clients.get(client_id).into_iter().chain(user.and_then(|user| self.users.get(user)));
        by_name.chain(by_address.map(|(_, ban)| ban)).any(|ban| ban.is_active(now_ms))
    }
}
