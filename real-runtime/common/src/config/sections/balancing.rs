//! The `[balancing]` section: how clients are spread over the members of a cluster.

use super::proxy::IpNetwork;
use crate::address::Address;
use crate::config::invalid_option::{InvalidOption, invalid};
use crate::config::schema::section;
use serde::{Deserialize, Serialize};

section! {
    name = "balancing";

    /// Spreads clients over the nodes. A client is moved only if it is declared able to reach
    /// another node, here or with the flags of `quorate clients balance`.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct BalancingOptions {
        /// Move clients away whenever this node is overloaded, without a command.
        pub automatic: bool = false,
        /// Clients whose identifiers begin with one of these prefixes reconnect, and can reach the
        /// other nodes. `[""]` declares all clients.
        pub prefixes: Vec<String> = Vec::new(),
        /// The same for the clients at these addresses or networks, such as the address of a load
        /// balancer. With the PROXY protocol, the client's own address is matched.
        pub addresses: Vec<IpNetwork> = Vec::new(),
        /// Maximum number of clients that this node moves away per second.
        pub moves_per_second_max: u16 = 10,
        /// The address at which clients reach this node. Other nodes send it to the MQTT 5.0 clients
        /// that they move here. Leave it unset behind a load balancer.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"node-1.lab.example:8883\""]
        pub server_reference: Option<Address> = None,
        /// Announce the client listeners by multicast DNS while this node is ready: `listen` as
        /// `_mqtt._tcp`, and `tls.listen` as `_secure-mqtt._tcp`.
        pub announce: bool = false,
    }
}

impl BalancingOptions {
    /// Validates the section.
    pub(in crate::config) fn check(&self) -> Result<(), InvalidOption> {
        let refuse = |key, problem: &str| Err(invalid(key, format!("`{key}` {problem}")));
        if self.moves_per_second_max == 0 {
            return refuse("balancing.moves_per_second_max", "is 0; set it to at least 1");
        }
        if self.automatic && self.prefixes.is_empty() && self.addresses.is_empty() {
            return refuse(
                "balancing.automatic",
                "has no clients to move; declare them in `balancing.prefixes` or `balancing.addresses`",
            );
        }
        let is_wildcard = |address: &Address| {
            address.port() == 0 || address.socket_addr().is_some_and(|address| address.ip().is_unspecified())
        };
        if self.server_reference.as_ref().is_some_and(is_wildcard) {
            return refuse("balancing.server_reference", "is a wildcard; give the address that clients dial");
        }
        Ok(())
    }
}
