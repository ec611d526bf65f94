//! The `[websocket]` section: listeners for MQTT over WebSocket.

use crate::config::Config;
use crate::config::bounds::InvalidOption;
use crate::config::bounds::complaint;
use crate::config::schema::section;
use crate::util::address::Address;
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
        /// Allowed origins, such as "https://lab.example", in addition to pages from the same IP
        /// address or `localhost`. Other origins are refused, because a browser lets any page
        /// connect to any host that its user can reach.
        pub origins: Vec<String>,
    }
}

/// Validates the `[websocket]` section.
pub(in crate::config) fn check(config: &Config) -> Result<(), InvalidOption> {
    let WebSocketOptions { listen, listen_tls, origins } = &config.websocket;
    if !listen_tls.is_empty() && config.tls.is_none() {
        let sentence = "`websocket.listen_tls` needs a certificate; set `tls.certificate` and `tls.key`";
        return Err(complaint("websocket.listen_tls", sentence.to_owned()));
    }
    let is_protected = config.password_file.is_some() || config.allow_anonymous;
    let far = |address: &&Address| !address.is_loopback();
    let unsafe_one = match is_protected {
        true => None,
        // Client certificates protect only the TLS listeners.
        false if config.certifies_users() => listen.iter().find(far),
        false => listen.iter().chain(listen_tls).find(far),
    };
    if let Some(address) = unsafe_one {
        let sentence = format!(
            "will not listen on {address} for browsers, because without a password file everybody who reaches that address could \
             read and write every message; set `password_file`, or `allow_anonymous = true` if that is what you want"
        );
        let key = if listen.contains(address) { "websocket.listen" } else { "websocket.listen_tls" };
        return Err(complaint(key, sentence));
    }
    match origins.iter().find(|origin| !origin.contains("://") || origin.ends_with('/')) {
        None => Ok(()),
        Some(wrong) => {
            let sentence = format!(
                "`{wrong}` in `websocket.origins` is no origin; write it like \"https://lab.example:8000\""
            );
            Err(complaint("websocket.origins", sentence))
        }
    }
}
