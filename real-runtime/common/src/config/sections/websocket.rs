//! The `[websocket]` section: listeners for MQTT over WebSocket.

use crate::address::Address;
use crate::config::Config;
use crate::config::invalid_option::{InvalidOption, invalid};
use crate::config::schema::section;
use serde::{Deserialize, Serialize};

section! {
    name = "websocket";

    /// MQTT over WebSocket, for browsers.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct WebSocketOptions {
        /// The listen addresses for MQTT over WebSocket without TLS (`ws://`), such as
        /// "127.0.0.1:8083". The URL path is ignored. Without `password_file` or `allow_anonymous`
        /// only loopback addresses are accepted.
        pub listen: Vec<Address>,
        /// The listen addresses for WebSocket over TLS (`wss://`), using the `[tls]` certificate.
        /// Pages loaded over `https://` can use only these addresses.
        pub listen_tls: Vec<Address>,
        /// Allowed origins, such as "https://lab.example", in addition to the node's own IP address or
        /// `localhost`, and with TLS or authentication its own host name. Other origins are refused,
        /// because a browser lets any page connect to any host that its user can reach. If the list is
        /// empty, a client that must log in with a password may have any origin.
        pub origins: Vec<String>,
    }
}

/// Validates the `[websocket]` section.
pub(in crate::config) fn check(config: &Config) -> Result<(), InvalidOption> {
    let WebSocketOptions { listen, listen_tls, origins } = &config.websocket;
    if !listen_tls.is_empty() && config.tls.is_none() {
        let message = "`websocket.listen_tls` needs a certificate; set `tls.certificate` and `tls.key`";
        return Err(invalid("websocket.listen_tls", message));
    }
    let is_protected = config.password_file.is_some() || config.allow_anonymous;
    let is_external = |address: &&Address| !address.is_loopback();
    let unprotected = match is_protected {
        true => None,
        // Client certificates protect only the TLS listeners.
        false if config.accepts_client_certificates() => listen.iter().find(is_external),
        false => listen.iter().chain(listen_tls).find(is_external),
    };
    if let Some(address) = unprotected {
        let message = format!(
            "refusing to listen for WebSocket clients on {address} without authentication: anyone who can \
             reach this address could read and publish every message; set `password_file`, or \
             `allow_anonymous = true` to accept the risk"
        );
        let key = if listen.contains(address) { "websocket.listen" } else { "websocket.listen_tls" };
        return Err(invalid(key, message));
    }
    match origins.iter().find(|origin| !origin.contains("://") || origin.ends_with('/')) {
        None => Ok(()),
        Some(origin) => {
            let message = format!(
                "`{origin}` in `websocket.origins` is not a valid origin; write it like \
                 \"https://lab.example:8000\""
            );
            Err(invalid("websocket.origins", message))
        }
    }
}
