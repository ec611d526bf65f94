//! Decides which `Origin` may open a WebSocket.
//!
//! A browser lets any page connect to any address that its user can reach. That gives a foreign page
//! access if the listener admits anonymous clients, or if the browser presents its user's certificate.
//! A password is different: the page must know it.

use crate::transport::host_header::{host_of, literal_host};

/// The security properties of a connection, which determine the allowed `Origin` headers. The default
/// describes plaintext without authentication.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ConnectionSecurity {
    /// Whether the listener refuses clients that have neither a password nor a certificate.
    pub(crate) requires_authentication: bool,
    pub(crate) is_encrypted: bool,
    /// Whether a client certificate has identified a user.
    pub(crate) has_certificate: bool,
}

impl ConnectionSecurity {
    /// Whether a request with these `Origin` and `Host` headers is allowed. `listed` is
    /// `websocket.origins`; if it is set, other foreign origins are refused on every listener.
    pub(super) fn allows(self, origin: &[u8], host: &[u8], listed: &[String]) -> bool {
        let needs_password = self.requires_authentication && !self.has_certificate;
        (needs_password && listed.is_empty())
            || listed.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(origin))
            || self.is_own_host(origin, host)
    }

    fn is_own_host(self, origin: &[u8], host: &[u8]) -> bool {
        let (Ok(origin), Ok(host)) = (str::from_utf8(origin), str::from_utf8(host)) else { return false };
        // Not always a URL: Paho for Python omits the brackets of an IPv6 address.
        let authority = origin.split_once("://").map_or(origin, |(_, authority)| authority);
        // Anybody can point a name at this node (DNS rebinding). With TLS, the browser then rejects the
        // node's certificate; with authentication, the page gains nothing.
        let is_trusted = self.is_encrypted || self.requires_authentication || literal_host(host).is_some();
        is_trusted && origin != "null" && host_of(authority).eq_ignore_ascii_case(host_of(host))
    }
}

#[cfg(test)]
mod tests {
    use super::ConnectionSecurity;

    #[test]
    fn anonymous_listener_allows_its_own_address_and_listed_origins() {
        let listed = ["https://lab.example".to_owned()];
        for (origin, host, expected) in [
            ("http://localhost:8000", "localhost:8083", true),
            ("http://[::1]:8000", "[::1]:8083", true),
            ("http://::1:8083", "::1:8083", true),
            ("http://192.0.2.1", "192.0.2.1:8083", true),
            ("https://lab.example", "192.0.2.1:8083", true),
            ("https://elsewhere.example", "localhost:8083", false),
            ("https://lab.example.elsewhere.example", "192.0.2.1", false),
            ("http://localhost.elsewhere.example", "localhost", false),
            ("http://localhost:80@evil.example", "localhost", false),
            ("http://b\u{fc}cher.example", "localhost", false),
            ("", "localhost", false),
            ("null", "localhost", false),
            ("null", "", false),
            ("http://evil.example", "evil.example:8083", false),
        ] {
            let is_allowed =
                ConnectionSecurity::default().allows(origin.as_bytes(), host.as_bytes(), &listed);
            assert_eq!(is_allowed, expected, "{origin} to {host}");
        }
        assert!(!ConnectionSecurity::default().allows(b"http://localhost:\xff", b"localhost", &[]));
        assert!(!ConnectionSecurity::default().allows(b"http://localhost", b"localhost:\xff", &[]));
    }

    #[test]
    fn foreign_origin_needs_a_password_and_an_empty_list() {
        let listed = ["https://lab.example".to_owned()];
        for (requires_authentication, is_encrypted, has_certificate, listed, foreign) in [
            (true, false, false, &[][..], true),
            (true, true, false, &[], true),
            (true, false, false, &listed, false),
            (true, true, true, &[], false),
            (false, true, false, &[], false),
        ] {
            let security = ConnectionSecurity { requires_authentication, is_encrypted, has_certificate };
            let allows = |origin: &[u8]| security.allows(origin, b"broker.example:8083", listed);
            assert!(allows(b"http://Broker.example:8083"), "{security:?}");
            assert_eq!(allows(b"https://evil.example"), foreign, "{security:?}");
        }
    }
}
