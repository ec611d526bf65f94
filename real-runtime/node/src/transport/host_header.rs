//! Parses the `Host` and `Origin` headers for the checks against DNS rebinding and cross-origin
//! requests.

use std::net::IpAddr;

/// The host of `authority` (`HOST` or `HOST:PORT`), if it is an IP address or `localhost`. Other
/// names are not trusted, because anybody can register one and point it at this host.
pub fn literal_host(authority: &str) -> Option<&str> {
    let host = host_of(authority);
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    (host.eq_ignore_ascii_case("localhost") || bare.parse::<IpAddr>().is_ok()).then_some(host)
}

/// `authority` without its port.
pub(crate) fn host_of(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    }
}
