//! The `[tls]` section: TLS listeners for clients, and certificates.

use crate::address::Address;
use crate::config::Config;
use crate::config::invalid_option::{InvalidOption, invalid};
use crate::config::schema::section;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

/// The standard port for MQTT over TLS.
const PORT: u16 = 8883;

section! {
    name = "tls";

    /// TLS listeners for clients, in addition to the plaintext listeners. A `[[listener]]` can use this
    /// certificate or its own.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct TlsOptions {
        /// The listen addresses for MQTT over TLS. To accept only TLS, set `listen = []` at the top
        /// of the file. Without `password_file`, `client_ca` or `allow_anonymous` only loopback
        /// addresses are accepted.
        #[serde(default = "default_listen")]
        pub listen: Vec<Address>,
        /// This node's certificate in PEM format, followed by any intermediate certificates.
        /// `quorate certs` creates one. Quorate reads it again when it changes, and on SIGHUP; existing
        /// connections are unaffected.
        #[example = "\"./certs/broker.crt\""]
        pub certificate: PathBuf,
        /// The certificate's private key, in PEM format and without a passphrase.
        #[example = "\"./certs/broker.key\""]
        pub key: PathBuf,
        /// The certificate authority (CA) for client certificates. A client with such a certificate
        /// needs no password: its user name is the certificate's common name (CN), regardless of
        /// its CONNECT. Without `password_file` and `allow_anonymous`, these listeners refuse
        /// clients without a certificate. Revocation lists (CRLs) are read from this file and from
        /// the adjacent file with the extension `.crl`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[example = "\"./certs/ca.crt\""]
        pub client_ca: Option<PathBuf>,
        /// Maximum total connections on these addresses; further connections are closed
        /// immediately. This reserves capacity for non-TLS clients during an external connection
        /// flood. With 0 only `limits.connections_max` applies.
        #[serde(default)]
        pub connections_max: u32,
    }
}

fn default_listen() -> Vec<Address> {
    let local = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
    local.map(|host| Address::Number(SocketAddr::new(host, PORT))).to_vec()
}

impl TlsOptions {
    /// Whether `listen` has its default value.
    pub(crate) fn has_default_listen(&self) -> bool {
        self.listen == default_listen()
    }
}

impl Config {
    /// Whether clients can authenticate with a certificate, which then determines their user name.
    pub(crate) fn accepts_client_certificates(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some())
    }

    /// Whether TLS clients must present a certificate, because neither passwords nor anonymous
    /// access are enabled.
    pub fn needs_certificates(&self) -> bool {
        self.accepts_client_certificates() && self.password_file.is_none() && !self.allow_anonymous
    }
}

/// Validates the `[tls]` section.
pub(in crate::config) fn check(config: &Config) -> Result<(), InvalidOption> {
    let peers_use_tls = config.cluster.as_ref().is_some_and(|cluster| cluster.ca.is_some());
    let Some(tls) = &config.tls else {
        if peers_use_tls {
            let message =
                "`cluster.ca` requires a certificate for this node; set `tls.certificate` and `tls.key`";
            return Err(invalid("cluster.ca", message));
        }
        return Ok(());
    };
    let refuse = |message: String| Err(invalid("tls.listen", message));
    if config.listener.is_empty()
        && tls.listen.is_empty()
        && (config.plaintext_addresses().is_empty() || !peers_use_tls)
    {
        return refuse(
            "`tls.listen` is empty; add at least one address, such as \"127.0.0.1:8883\"".to_owned(),
        );
    }
    if config.password_file.is_some() || config.allow_anonymous || config.accepts_client_certificates() {
        return Ok(());
    }
    match tls.listen.iter().find(|address| !address.is_loopback()) {
        None => Ok(()),
        Some(address) => refuse(format!(
            "refusing to listen on {address} without authentication: TLS encrypts the traffic, but anyone \
             could connect; set `password_file` or `tls.client_ca`, or `allow_anonymous = true` to accept \
             the risk"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::{Config, check};

    const TLS: &str = "[tls]\ncertificate = \"c\"\nkey = \"k\"\n";

    fn rejection(text: &str) -> Option<String> {
        let config: Config = toml::from_str(text).unwrap_or_else(|error| panic!("{error}"));
        check(&config).err().map(|error| error.sentence)
    }

    #[test]
    fn tls_without_authentication_is_loopback_only() {
        let open = format!("{TLS}listen = [\"0.0.0.0:8883\"]\n");
        assert_eq!(rejection(TLS), None);
        let message = rejection(&open).expect("no authentication is set");
        assert!(message.contains("0.0.0.0:8883") && message.contains("`tls.client_ca`"), "{message}");
        for more in ["password_file = \"p\"\n", "allow_anonymous = true\n"] {
            assert_eq!(rejection(&[more, &open].concat()), None);
        }
        assert_eq!(rejection(&[&open, "client_ca = \"a\"\n"].concat()), None);
    }

    #[test]
    fn empty_listen_is_valid_only_for_peer_tls() {
        assert!(rejection(&format!("{TLS}listen = []\n")).is_some());
        let cluster = "[cluster]\nname = \"lab\"\nnode = 1\nlisten = \"127.0.0.1:7001\"\nca = \"a\"\n\
             members = [{ node = 1, address = \"127.0.0.1:7001\" }]\n";
        assert_eq!(rejection(&format!("{TLS}listen = []\n{cluster}")), None, "for members only");
        let message = rejection(cluster).expect("no certificate is set");
        assert!(message.contains("set `tls.certificate` and `tls.key`"), "{message}");
    }
}
