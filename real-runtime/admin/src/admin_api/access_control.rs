//! Access control for the HTTP API: tokens, roles and cross-origin requests.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Uri;
use hyper::header::{AUTHORIZATION, HOST, HeaderMap, ORIGIN};
use quorate_common::admin_types::v1::Role;
use quorate_common::config::Config;
use quorate_common::text_file;
use quorate_node::transport::host_header::literal_host;
use sha2::{Digest as _, Sha256};
use std::cell::RefCell;
use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use subtle::ConstantTimeEq as _;

/// Minimum length of the token, in bytes.
const TOKEN_BYTES_MIN: usize = 16;
/// Maximum size of a token file, in which any text may follow the first line.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The reason why a token file is unusable.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("cannot read the token in {0}: {1}; create a token with `openssl rand -hex 32`")]
    Unreadable(PathBuf, io::Error),
    #[error(
        "the token in {0} is shorter than {TOKEN_BYTES_MIN} characters; create a token with `openssl rand -hex 32`"
    )]
    TooShort(PathBuf),
    #[error(
        "the token in {0} contains spaces or characters other than printable ASCII; create a token with `openssl rand -hex 32`"
    )]
    InvalidCharacters(PathBuf),
    #[error(
        "the admin token in {0} equals the monitoring token, which must stay read-only; create another token with `openssl rand -hex 32`"
    )]
    SameAsMonitoring(PathBuf),
}

/// The reason why a request is refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unauthorized {
    #[error(
        "requests by host name need a token; use the IP address or `localhost`, or set `monitoring.token_file`"
    )]
    HostName,
    #[error(
        "the token is missing or wrong; send the token in `monitoring.token_file` as `Authorization: Bearer TOKEN`"
    )]
    Token,
}

/// The other end of an HTTP connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Peer {
    /// A client of a `[monitoring]` address.
    Network(SocketAddr),
    /// A local process on the admin socket, whose file mode admits only the node's own user.
    Socket { uid: Option<u32> },
}

impl Peer {
    /// The address to which bans and listeners' policies apply. The admin socket counts as loopback.
    pub(super) fn address(self) -> SocketAddr {
        match self {
            Peer::Network(address) => address,
            Peer::Socket { .. } => (Ipv4Addr::LOCALHOST, 0).into(),
        }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Peer::Network(address) => address.fmt(f),
            Peer::Socket { uid: Some(uid) } => write!(f, "admin socket, uid {uid}"),
            Peer::Socket { uid: None } => f.write_str("admin socket"),
        }
    }
}

/// The token checker ([`TokenChecker`]) of a running node, which a reload replaces.
pub type SharedTokenChecker = Rc<RefCell<TokenChecker>>;

/// Determines the [`Role`] of a request from its bearer token. If no monitoring token is
/// configured, a request whose `Host` header is an IP address or `localhost` may read.
#[derive(Clone, PartialEq, Eq)]
pub struct TokenChecker {
    monitor_file: Option<PathBuf>,
    admin_file: Option<PathBuf>,
    /// The SHA-256 hash of the monitoring token.
    monitor: Option<[u8; 32]>,
    /// The SHA-256 hash of the admin token.
    admin: Option<[u8; 32]>,
}

impl TokenChecker {
    /// Reads the configured tokens.
    ///
    /// # Errors
    /// If a token file is unreadable, a token is invalid, or both tokens are equal.
    pub fn read(config: &Config) -> Result<Self, TokenError> {
        let monitor = config.monitoring.as_ref().and_then(|monitoring| monitoring.token_file.as_deref());
        TokenChecker::new(monitor, config.admin.token_file.as_deref())
    }

    /// Reads the same token files again.
    ///
    /// # Errors
    /// As for [`TokenChecker::read`].
    pub fn reread(&self) -> Result<Self, TokenError> {
        TokenChecker::new(self.monitor_file.as_deref(), self.admin_file.as_deref())
    }

    fn new(monitor_file: Option<&Path>, admin_file: Option<&Path>) -> Result<Self, TokenError> {
        let monitor = monitor_file.map(read_token).transpose()?;
        let admin = admin_file.map(read_token).transpose()?;
        match admin_file {
            Some(path) if admin == monitor => Err(TokenError::SameAsMonitoring(path.to_owned())),
            _ => Ok(TokenChecker {
                monitor_file: monitor_file.map(Path::to_owned),
                admin_file: admin_file.map(Path::to_owned),
                monitor,
                admin,
            }),
        }
    }

    /// Whether any request from the network can have the admin role.
    pub(super) fn has_admin_token(&self) -> bool {
        self.admin.is_some()
    }

    /// Whether the request carries the monitoring token.
    pub(super) fn has_monitoring_token(&self, headers: &HeaderMap) -> bool {
        carries(headers, self.monitor.as_ref())
    }

    /// The role of a request from `peer` with these headers.
    ///
    /// # Errors
    /// If the request is not authorized for any role. The error's message is the body of the 401 response.
    pub(super) fn role(&self, headers: &HeaderMap, peer: Peer) -> Result<Role, Unauthorized> {
        if matches!(peer, Peer::Socket { .. }) || carries(headers, self.admin.as_ref()) {
            return Ok(Role::Admin);
        }
        if self.monitor.is_some() {
            return self.has_monitoring_token(headers).then_some(Role::Monitor).ok_or(Unauthorized::Token);
        }
        // Prevent DNS rebinding: an attacker's page can point its own domain name at this host, but
        // the browser then sends that name in the `Host` header.
        let mut hosts = headers.get_all(HOST).iter();
        match hosts.all(|host| host.to_str().ok().and_then(literal_host).is_some()) {
            true => Ok(Role::Monitor),
            false => Err(Unauthorized::HostName),
        }
    }
}

/// The reason for refusing a request that [`is_cross_origin`].
pub(super) const CROSS_ORIGIN: &str =
    "requests from pages of another origin are refused; use this node's dashboard";

/// Whether a browser sent the request on behalf of a page from another origin.
///
/// `Sec-Fetch-Site` takes precedence, because it stays correct behind a reverse proxy that rewrites
/// `Host`. Browsers omit it on plain HTTP outside loopback.
pub(super) fn is_cross_origin(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site != "same-origin" && site != "none";
    }
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    headers.get_all(ORIGIN).iter().any(|origin| {
        let origin = Uri::try_from(origin.as_bytes()).ok().filter(|origin| origin.scheme().is_some());
        // Authorities are compared without regard to case.
        !origin.as_ref().and_then(Uri::authority).zip(host).is_some_and(|(authority, host)| authority == host)
    })
}

/// The user name and the password of HTTP Basic authentication (RFC 7617).
pub(super) fn basic_login(headers: &HeaderMap) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let login = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("Basic"))?;
    let colon = login.iter().position(|byte| *byte == b':')?;
    Some((String::from_utf8(login[..colon].to_vec()).ok()?, login[colon + 1..].to_vec()))
}

/// Whether the bearer token in `headers` has the hash `token`.
fn carries(headers: &HeaderMap, token: Option<&[u8; 32]>) -> bool {
    let given = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.split_once(' '));
    // The name of a scheme is case-insensitive (RFC 9110, section 11.1).
    let given = given.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("Bearer")).map(|(_, token)| token);
    given.zip(token).is_some_and(|(given, token)| hash(given.trim()).ct_eq(token).into())
}

/// Reads the token from the first line of a file, and returns its hash.
fn read_token(path: &Path) -> Result<[u8; 32], TokenError> {
    let text = text_file::read(path, FILE_BYTES_MAX)
        .map_err(|error| TokenError::Unreadable(path.to_owned(), error))?;
    let token = text.lines().next().unwrap_or_default().trim();
    if token.len() < TOKEN_BYTES_MIN {
        return Err(TokenError::TooShort(path.to_owned()));
    }
    if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(TokenError::InvalidCharacters(path.to_owned()));
    }
    Ok(hash(token))
}

fn hash(token: &str) -> [u8; 32] {
    Sha256::digest(token.as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use super::{AUTHORIZATION, HOST, HeaderMap, Peer, Role, TokenChecker, is_cross_origin};
    use hyper::header::HeaderValue;
    use std::fs;
    use std::net::{IpAddr, Ipv4Addr, SocketAddr};

    const PEER: Peer = Peer::Network(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1));

    fn header(value: &str) -> HeaderValue {
        HeaderValue::from_bytes(value.as_bytes()).expect("a header")
    }

    fn with(name: hyper::header::HeaderName, value: &str) -> HeaderMap {
        HeaderMap::from_iter([(name, header(value))])
    }

    #[test]
    fn without_token_only_literal_hosts_are_admitted() {
        let guard = TokenChecker::new(None, None).expect("no file is read");
        for host in ["127.0.0.1:9883", "[::1]:9883", "localhost", "LOCALHOST:1"] {
            assert!(guard.role(&with(HOST, host), PEER).is_ok(), "{host}");
        }
        for host in
            ["evil.example:9883", "b\u{fc}cher.example", "localhost:\u{fc}", "localhost:1@evil.example", ""]
        {
            assert!(guard.role(&with(HOST, host), PEER).is_err(), "{host}");
            let mut both = with(HOST, "localhost");
            both.append(HOST, header(host));
            assert!(guard.role(&both, PEER).is_err(), "{host} as the second header");
        }
    }

    #[test]
    fn bearer_token_must_match_first_line_of_file() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let path = dir.path().join("token");
        fs::write(&path, "\u{FEFF}0123456789abcdef\r\n# of the lab\r\n").expect("writable");
        let guard = TokenChecker::new(Some(&path), None).expect("long enough");
        for right in ["Bearer 0123456789abcdef", "bearer 0123456789abcdef", "BEARER  0123456789abcdef"] {
            assert!(guard.role(&with(AUTHORIZATION, right), PEER).is_ok(), "{right}");
        }
        for wrong in ["Basic 0123456789abcdef", "Bearer 0123456789abcdeg", "0123456789abcdef", "Bearer "] {
            assert!(guard.role(&with(AUTHORIZATION, wrong), PEER).is_err(), "{wrong}");
        }
        assert!(guard.role(&HeaderMap::new(), PEER).is_err());
        fs::write(&path, "short\n").expect("writable");
        assert!(
            TokenChecker::new(Some(&path), None)
                .err()
                .expect("too short")
                .to_string()
                .contains("openssl rand")
        );
    }

    #[test]
    fn only_the_admin_token_and_the_socket_give_the_admin_role() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let (monitor, admin) = (dir.path().join("monitor"), dir.path().join("admin"));
        fs::write(&monitor, "0123456789abcdef").expect("writable");
        fs::write(&admin, "fedcba9876543210").expect("writable");
        let guard = TokenChecker::new(Some(&monitor), Some(&admin)).expect("valid tokens");
        let role = |token| guard.role(&with(AUTHORIZATION, &format!("Bearer {token}")), PEER).ok();
        assert_eq!(role("0123456789abcdef"), Some(Role::Monitor));
        assert_eq!(role("fedcba9876543210"), Some(Role::Admin));
        assert_eq!(guard.role(&HeaderMap::new(), Peer::Socket { uid: None }).ok(), Some(Role::Admin));
        let error = TokenChecker::new(Some(&admin), Some(&admin)).err().expect("equal tokens");
        assert!(error.to_string().contains("read-only"), "{error}");
    }

    #[test]
    fn requests_of_other_origins_are_recognized() {
        for (name, value, expected) in [
            ("origin", "http://lab:9883", false),
            ("origin", "http://lab:9884", true),
            ("origin", "https://evil.example", true),
            ("origin", "null", true),
            ("sec-fetch-site", "same-origin", false),
            ("sec-fetch-site", "none", false),
            ("sec-fetch-site", "same-site", true),
            ("sec-fetch-site", "cross-site", true),
            ("accept", "*/*", false),
        ] {
            let mut headers = with(HOST, "lab:9883");
            headers.insert(name, header(value));
            assert_eq!(is_cross_origin(&headers), expected, "{name}: {value}");
        }
    }
}
