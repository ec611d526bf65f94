//! The `[[listener]]` tables: client listeners with their own authentication, certificates and limit.

use super::proxy::IpNetwork;
use crate::address::Address;
use crate::config::Config;
use crate::config::invalid_option::{InvalidOption, invalid};
use crate::config::schema::section;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Maximum number of addresses in all tables together.
const ADDRESSES_MAX: usize = 256;

section! {
    name = "listener";

    /// Client listeners with their own policy, one table each. All listeners share the node's users
    /// and access rules. If the file has such a table, `listen` at the top of the file and `tls.listen`
    /// default to no addresses. Changes need a restart, but certificate files are reloaded on SIGHUP.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct ListenerOptions {
        /// The listen addresses, in the same form as `listen` at the top of the file. Required.
        #[example = "[\"0.0.0.0:8884\"]"]
        pub listen: Vec<Address>,
        /// "mqtt" (TCP), "mqtts" (TLS), "ws" (WebSocket) or "wss" (WebSocket over TLS).
        #[serde(default)]
        pub protocol: ListenerProtocol,
        /// "password": a user name and its password. "certificate": a client certificate, whose common
        /// name (CN) is the user name. "certificate-or-password": either. "certificate-and-password": a
        /// certificate, and the password of the user that it names. "none": every client is anonymous,
        /// and its user name and password are ignored. Passwords require `password_file`.
        #[serde(default)]
        pub authentication: AuthMethod,
        /// With "password" or "certificate-or-password": whether clients may also connect without a
        /// user name. The option at the top of the file does not apply to this listener.
        #[serde(default)]
        pub allow_anonymous: bool,
        /// With "password" or "none": whether clients also need a valid certificate. Its name is not used.
        #[serde(default)]
        pub require_certificate: bool,
        /// The server certificate for "mqtts" or "wss". If omitted, `tls.certificate`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[example = "\"./certs/public.crt\""]
        pub certificate: Option<PathBuf>,
        /// The private key of `certificate`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[example = "\"./certs/public.key\""]
        pub key: Option<PathBuf>,
        /// The certificate authority for client certificates on "mqtts" or "wss", with revocation lists
        /// as for `tls.client_ca`. That option does not apply to this listener.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[example = "\"./certs/devices.crt\""]
        pub client_ca: Option<PathBuf>,
        /// Whether a client certificate is refused unless `client_ca` has a current revocation list (CRL)
        /// of its issuer, as with mosquitto's `crlfile`. If omitted, a CA needs no list.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[example = "true"]
        pub require_crl: Option<bool>,
        /// Replaces `proxy.from` for this listener. If an "mqtt" or "ws" listener uses client
        /// certificates, these proxies verify them and send the result in a PROXY version 2 header. Any
        /// process that connects from such an address can then claim any certificate.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[example = "[\"192.0.2.10\"]"]
        pub proxy_from: Option<Vec<IpNetwork>>,
        /// Maximum total connections on these addresses; further connections are closed immediately.
        /// With 0 only `limits.connections_max` applies.
        #[serde(default)]
        pub connections_max: u32,
    }
}

/// The transport of a listener.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ListenerProtocol {
    #[default]
    Mqtt,
    Mqtts,
    Ws,
    Wss,
}

/// The credentials that establish a client's user name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AuthMethod {
    None,
    #[default]
    Password,
    Certificate,
    CertificateOrPassword,
    CertificateAndPassword,
}

/// The conditions under which a listener admits a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LoginPolicy {
    pub authentication: AuthMethod,
    /// Whether a client without a user name is admitted while the node checks passwords.
    pub allows_anonymous: bool,
    /// Whether the transport refuses a client without a valid certificate.
    pub requires_certificate: bool,
}

impl ListenerProtocol {
    /// The URL scheme, as in the line `listening SCHEME ADDR:PORT`.
    pub fn scheme(self) -> &'static str {
        match self {
            ListenerProtocol::Mqtt => "mqtt",
            ListenerProtocol::Mqtts => "mqtts",
            ListenerProtocol::Ws => "ws",
            ListenerProtocol::Wss => "wss",
        }
    }

    pub fn is_encrypted(self) -> bool {
        matches!(self, ListenerProtocol::Mqtts | ListenerProtocol::Wss)
    }

    pub fn is_websocket(self) -> bool {
        matches!(self, ListenerProtocol::Ws | ListenerProtocol::Wss)
    }
}

impl AuthMethod {
    /// Whether the common name of a client certificate is the user name.
    pub fn uses_common_name(self) -> bool {
        !matches!(self, Self::None | Self::Password)
    }

    /// Whether a certificate authenticates a user without a password.
    pub(crate) fn is_certificate_sufficient(self) -> bool {
        matches!(self, Self::Certificate | Self::CertificateOrPassword)
    }

    fn requires_common_name(self) -> bool {
        matches!(self, Self::Certificate | Self::CertificateAndPassword)
    }

    fn uses_passwords(self) -> bool {
        !matches!(self, Self::None | Self::Certificate)
    }
}

impl LoginPolicy {
    /// The policy for `authentication` without further options.
    pub(crate) fn of(authentication: AuthMethod) -> Self {
        LoginPolicy {
            authentication,
            allows_anonymous: authentication == AuthMethod::None,
            requires_certificate: authentication.requires_common_name(),
        }
    }

    /// Whether clients are asked for a certificate.
    pub fn uses_certificates(self) -> bool {
        self.requires_certificate || self.authentication.uses_common_name()
    }

    /// Whether a client without a user name is admitted, given whether the node `checks_passwords`.
    pub fn admits_anonymous(self, checks_passwords: bool) -> bool {
        self.allows_anonymous || !(checks_passwords || self.authentication.requires_common_name())
    }
}

impl ListenerOptions {
    pub(crate) fn login(&self) -> LoginPolicy {
        let mut login = LoginPolicy::of(self.authentication);
        login.allows_anonymous |= self.allow_anonymous;
        login.requires_certificate |= self.require_certificate;
        login
    }

    /// The keys and paths of the input files.
    pub(in crate::config) fn input_files(&mut self) -> [(&'static str, Option<&mut PathBuf>); 3] {
        [
            ("listener.certificate", self.certificate.as_mut()),
            ("listener.key", self.key.as_mut()),
            ("listener.client_ca", self.client_ca.as_mut()),
        ]
    }

    /// The first invalid option of this table, and its error message.
    fn first_error(&self, config: &Config) -> Option<(&'static str, &'static str)> {
        let (login, method, is_tls) = (self.login(), self.authentication, self.protocol.is_encrypted());
        let proxies = self.proxy_from.as_deref().unwrap_or_default();
        let trusts_proxy = login.uses_certificates() && !is_tls;
        let rules = [
            (
                self.listen.is_empty(),
                "listen",
                "`listen` is empty; add an address, such as \"127.0.0.1:1883\"",
            ),
            (
                !is_tls && (self.certificate.is_some() || self.key.is_some() || self.client_ca.is_some()),
                "protocol",
                "`certificate`, `key` and `client_ca` need TLS; set `protocol` to \"mqtts\" or \"wss\"",
            ),
            (
                self.certificate.is_some() != self.key.is_some(),
                "key",
                "set both `certificate` and `key`, or neither",
            ),
            (
                is_tls && self.certificate.is_none() && config.tls.is_none(),
                "protocol",
                "TLS needs a server certificate; set `certificate` and `key` in this table or in [tls]",
            ),
            (
                self.client_ca.is_some() && !login.uses_certificates(),
                "client_ca",
                "`client_ca` has no effect, because clients are not asked for a certificate; choose an \
                 `authentication` with certificates, or set `require_certificate = true`",
            ),
            (
                is_tls && login.uses_certificates() && self.client_ca.is_none(),
                "authentication",
                "client certificates need a certificate authority; set `client_ca` in this table",
            ),
            (
                self.require_crl == Some(true) && self.client_ca.is_none(),
                "require_crl",
                "`require_crl` has no effect without `client_ca`; set that, or remove the option",
            ),
            (
                trusts_proxy && proxies.is_empty(),
                "authentication",
                "client certificates need TLS; set `protocol` to \"mqtts\" or \"wss\", or list the proxies \
                 that terminate TLS in `proxy_from`",
            ),
            (
                trusts_proxy && proxies.iter().any(IpNetwork::is_everything),
                "proxy_from",
                "`proxy_from` includes every address, so anyone could claim a certificate; list only the \
                 proxies",
            ),
            (
                self.allow_anonymous && method.requires_common_name(),
                "allow_anonymous",
                "`allow_anonymous` contradicts `authentication`, which requires a certificate with a user \
                 name; remove it, or choose \"certificate-or-password\"",
            ),
            (
                self.require_certificate && method == AuthMethod::CertificateOrPassword,
                "require_certificate",
                "`require_certificate` contradicts \"certificate-or-password\"; remove it, or choose another \
                 `authentication`",
            ),
            (
                method.uses_passwords() && config.password_file.is_none(),
                "authentication",
                "clients log in with a password, but there is no password file; set `password_file` at the \
                 top of the file (see `quorate passwd`), or `authentication = \"none\"` to admit anyone",
            ),
            (
                login.allows_anonymous && config.client_ids_need_user_name(),
                "authentication",
                "clients without a user name are admitted, but `user_name_as_client_id` or \
                 `client_id_prefixes` requires one; require a login, or allow a prefix without %u",
            ),
        ];
        rules.into_iter().find(|(is_violated, ..)| *is_violated).map(|(_, key, message)| (key, message))
    }
}

/// Validates the `[[listener]]` tables.
pub(in crate::config) fn check(config: &Config) -> Result<(), InvalidOption> {
    let addresses: usize = config.listener.iter().map(|table| table.listen.len()).sum();
    if addresses > ADDRESSES_MAX {
        let message = format!(
            "the [[listener]] tables have {addresses} addresses, but the limit is {ADDRESSES_MAX}; use a \
             wildcard address such as 0.0.0.0"
        );
        return Err(invalid("listener", message));
    }
    for (number, table) in (1..).zip(&config.listener) {
        if let Some((key, message)) = table.first_error(config) {
            return Err(invalid(
                &format!("listener.{number}.{key}"),
                format!("[[listener]] {number}: {message}"),
            ));
        }
    }
    Ok(())
}
