//! Released methods and trait implementations of the configuration types.

use super::config::Config;
use crate::address::Address;
use crate::config::{ClusterOptions, LogLevel};
use broker_core::ids::NodeId;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::str::FromStr;

#[doc(hidden)]
impl Address {
    pub fn number(&self) -> Option<SocketAddr> {
        self.socket_addr()
    }
}

impl Config {
    /// The released name of [`Config::plaintext_addresses`].
    #[doc(hidden)]
    pub fn listens_on(&self) -> Vec<Address> {
        self.plaintext_addresses()
    }

    /// The released name of [`Config::accepts_client_certificates`].
    #[doc(hidden)]
    pub fn certifies_users(&self) -> bool {
        self.accepts_client_certificates()
    }
}

impl ClusterOptions {
    /// The released name of [`ClusterOptions::effective_shards`].
    #[doc(hidden)]
    pub fn shards_held(&self) -> u16 {
        self.effective_shards()
    }

    /// The released name of [`ClusterOptions::handshake_name`].
    #[doc(hidden)]
    pub fn known_as(&self) -> String {
        self.handshake_name()
    }

    /// The released name of [`ClusterOptions::member_addresses`].
    #[doc(hidden)]
    pub fn reached_at(&self) -> BTreeMap<NodeId, Address> {
        self.member_addresses()
    }

    /// The released name of [`ClusterOptions::listen_address`].
    #[doc(hidden)]
    pub fn listens_on(&self) -> Address {
        self.listen_address()
    }

    /// The released name of [`ClusterOptions::needs_plaintext_warning`].
    #[doc(hidden)]
    pub fn is_carelessly_clear(&self) -> bool {
        self.needs_plaintext_warning()
    }
}

impl FromStr for LogLevel {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        LogLevel::parse(text).map_err(|error| error.to_string())
    }
}

impl TryFrom<String> for LogLevel {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}
