//! The `[monitoring]` section: HTTP endpoints for the dashboard, metrics and health checks.

use crate::address::Address;
use crate::config::Config;
use crate::config::invalid_option::{InvalidOption, invalid};
use crate::config::schema::section;
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

/// The default port for the dashboard and metrics.
pub const MONITORING_PORT: u16 = 9883;

section! {
    name = "monitoring";

    /// The dashboard and metrics. Without this section both are disabled.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct MonitoringOptions {
        /// The listen addresses for the dashboard, `/metrics` (Prometheus), `/health` and `/ready`,
        /// without TLS.
        pub listen: Vec<Address> = vec![SocketAddr::from((Ipv4Addr::LOCALHOST, MONITORING_PORT)).into()],
        /// The listen addresses for the same endpoints over TLS (`https://`), using the `[tls]`
        /// certificate.
        pub listen_tls: Vec<Address> = Vec::new(),
        /// A file whose first line is the required access token, for example from
        /// `openssl rand -hex 32`. Without a token only loopback addresses are accepted. The
        /// dashboard prompts for the token; programs send `Authorization: Bearer TOKEN`.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"./monitoring-token\""]
        pub token_file: Option<PathBuf> = None,
    }
}

/// Validates the `[monitoring]` section.
pub(in crate::config) fn check(config: &Config) -> Result<(), InvalidOption> {
    let Some(MonitoringOptions { listen, listen_tls, token_file }) = &config.monitoring else {
        return Ok(());
    };
    if !listen_tls.is_empty() && config.tls.is_none() {
        let message = "`monitoring.listen_tls` needs a certificate; set `tls.certificate` and `tls.key`";
        return Err(invalid("monitoring.listen_tls", message));
    }
    let external = listen.iter().chain(listen_tls).find(|address| !address.is_loopback());
    match external.filter(|_| token_file.is_none()) {
        None => Ok(()),
        Some(address) => {
            let message = format!(
                "refusing to serve monitoring on {address} without a token: anyone who can reach this \
                 address could see clients and topics; set `monitoring.token_file`"
            );
            let key = if listen.contains(address) { "monitoring.listen" } else { "monitoring.listen_tls" };
            Err(invalid(key, message))
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    #[test]
    fn non_loopback_address_requires_a_token() {
        let rejection = |text: &str| {
            let config: Config = toml::from_str(text).expect("well-formed");
            config.check().err().map(|error| error.sentence)
        };
        assert_eq!(rejection("[monitoring]"), None);
        let external = "[monitoring]\nlisten = [\"0.0.0.0:9883\"]\n";
        assert!(rejection(external).expect("no token is set").contains("monitoring.token_file"));
        assert_eq!(rejection(&format!("{external}token_file = \"token\"")), None);
        assert!(
            rejection("[monitoring]\nlisten_tls = [\"127.0.0.1:1\"]")
                .expect("no key")
                .contains("tls.certificate")
        );
    }
}
