//! The client listeners of a node, with all defaults resolved.
//!
//! `listen`, `tls.listen` and `[websocket]` are shorthand for listeners whose policy follows from the
//! node-wide options. [`Listeners`] expands them and appends the `[[listener]]` tables.

use super::Config;
use super::sections::listener::{AuthMethod, ListenerOptions, ListenerProtocol, LoginPolicy};
use super::sections::proxy::IpNetwork;
use super::sections::tls::TlsOptions;
use crate::address::Address;
use std::path::PathBuf;

/// The part of the configuration that defines a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListenerSource {
    /// The node-wide options. Their TLS listeners share the certificates and the limit of `[tls]`.
    Shorthand,
    /// The `[[listener]]` table with this number, counted from 1.
    Table(usize),
}

/// Addresses that share a transport and a policy.
#[derive(Clone, Debug)]
pub struct ListenerConfig {
    pub source: ListenerSource,
    pub protocol: ListenerProtocol,
    pub addresses: Vec<Address>,
    /// Whether `addresses` are the default loopback addresses, of which the host may lack one.
    pub has_default_addresses: bool,
    pub login: LoginPolicy,
    /// `None` for a plaintext listener.
    pub(crate) tls: Option<TlsFiles>,
    /// Whether the issuer of a client certificate needs a current CRL.
    pub requires_crl: bool,
    /// The peers that send a PROXY header.
    pub proxies: Vec<IpNetwork>,
    /// The `connections_max` of a `[[listener]]` table. 0 if there is no such limit.
    pub connections_max: u32,
}

/// The files of a TLS listener.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
    pub client_ca: Option<PathBuf>,
}

/// All client listeners, in the order in which the node prints their `listening` lines at startup.
#[derive(Clone, Debug, Default)]
pub struct Listeners(Vec<ListenerConfig>);

impl Listeners {
    pub fn new(config: &Config) -> Self {
        Self::with_tables(config, &config.listener)
    }

    /// Omits the `[[listener]]` tables, whose files a connection to a member does not need.
    pub fn without_tables(config: &Config) -> Self {
        Self::with_tables(config, &[])
    }

    fn with_tables(config: &Config, tables: &[ListenerOptions]) -> Self {
        let protocols =
            [ListenerProtocol::Mqtt, ListenerProtocol::Mqtts, ListenerProtocol::Ws, ListenerProtocol::Wss];
        let shorthand = protocols.map(|protocol| ListenerConfig::from_shorthand(config, protocol));
        let tables =
            (1..).zip(tables).map(|(number, table)| ListenerConfig::from_table(config, number, table));
        Listeners(shorthand.into_iter().chain(tables).collect())
    }

    /// The listeners that have an address.
    pub fn iter(&self) -> impl Iterator<Item = &ListenerConfig> {
        self.0.iter().filter(|listener| !listener.addresses.is_empty())
    }

    /// The TLS listeners and their files. Includes `[tls]` even without addresses, because members
    /// and the dashboard use its certificate.
    pub fn with_tls(&self) -> impl Iterator<Item = (&ListenerConfig, &TlsFiles)> {
        self.0.iter().filter_map(|listener| Some((listener, listener.tls.as_ref()?)))
    }

    /// Whether there can be users who have a certificate and no password.
    pub fn have_certificate_users(&self) -> bool {
        self.0.iter().any(|listener| listener.login.authentication.is_certificate_sufficient())
    }

    /// Whether any listener admits clients without a user name.
    pub fn admit_anonymous(&self, checks_passwords: bool) -> bool {
        self.iter().any(|listener| listener.login.admits_anonymous(checks_passwords))
    }

    /// Whether every client needs a certificate.
    pub fn require_certificates(&self) -> bool {
        self.iter().all(|listener| listener.login.requires_certificate)
    }
}

impl ListenerConfig {
    fn from_shorthand(config: &Config, protocol: ListenerProtocol) -> Self {
        let tls = config.tls.as_ref().filter(|_| protocol.is_encrypted());
        let (addresses, has_default_addresses) = match protocol {
            ListenerProtocol::Mqtt => {
                let addresses = config.plaintext_addresses();
                let is_default = addresses == Config::default().plaintext_addresses();
                (addresses, is_default)
            }
            ListenerProtocol::Mqtts => {
                tls.map(|tls| (tls.listen.clone(), tls.has_default_listen())).unwrap_or_default()
            }
            ListenerProtocol::Ws => (config.websocket.listen.clone(), false),
            ListenerProtocol::Wss => (config.websocket.listen_tls.clone(), false),
        };
        let authentication = match tls.is_some_and(|tls| tls.client_ca.is_some()) {
            false => AuthMethod::Password,
            true if config.needs_certificates() => AuthMethod::Certificate,
            true => AuthMethod::CertificateOrPassword,
        };
        ListenerConfig {
            source: ListenerSource::Shorthand,
            protocol,
            addresses,
            has_default_addresses,
            login: LoginPolicy {
                allows_anonymous: config.allow_anonymous,
                ..LoginPolicy::of(authentication)
            },
            tls: tls.map(TlsFiles::from),
            requires_crl: false,
            proxies: config.proxy.from.clone(),
            connections_max: 0,
        }
    }

    fn from_table(config: &Config, number: usize, table: &ListenerOptions) -> Self {
        let inherited = config.tls.as_ref().map(|tls| (tls.certificate.clone(), tls.key.clone()));
        let pair = table.certificate.clone().zip(table.key.clone()).or(inherited);
        let tls =
            pair.map(|(certificate, key)| TlsFiles { certificate, key, client_ca: table.client_ca.clone() });
        ListenerConfig {
            source: ListenerSource::Table(number),
            protocol: table.protocol,
            addresses: table.listen.clone(),
            has_default_addresses: false,
            login: table.login(),
            tls: tls.filter(|_| table.protocol.is_encrypted()),
            requires_crl: table.require_crl == Some(true),
            proxies: table.proxy_from.as_ref().unwrap_or(&config.proxy.from).clone(),
            connections_max: table.connections_max,
        }
    }

    /// The dotted key of the option that sets the addresses.
    pub(crate) fn key(&self) -> String {
        match (self.source, self.protocol) {
            (ListenerSource::Table(number), _) => format!("listener.{number}.listen"),
            (ListenerSource::Shorthand, ListenerProtocol::Mqtt) => "listen".to_owned(),
            (ListenerSource::Shorthand, ListenerProtocol::Mqtts) => "tls.listen".to_owned(),
            (ListenerSource::Shorthand, ListenerProtocol::Ws) => "websocket.listen".to_owned(),
            (ListenerSource::Shorthand, ListenerProtocol::Wss) => "websocket.listen_tls".to_owned(),
        }
    }

    /// The name of the option that sets the listen addresses, as shown in error messages.
    pub fn option_name(&self) -> String {
        match self.source {
            ListenerSource::Table(number) => format!("`listen` of [[listener]] {number}"),
            ListenerSource::Shorthand => format!("`{}`", self.key()),
        }
    }
}

impl From<&TlsOptions> for TlsFiles {
    fn from(tls: &TlsOptions) -> Self {
        TlsFiles {
            certificate: tls.certificate.clone(),
            key: tls.key.clone(),
            client_ca: tls.client_ca.clone(),
        }
    }
}
