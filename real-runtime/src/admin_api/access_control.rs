//! Access control for the monitoring API.

use crate::transport::host_header::literal_host;
use hyper::header::{AUTHORIZATION, HOST, HeaderMap};
use sha2::{Digest as _, Sha256};
use std::fs;
use std::path::Path;
use subtle::ConstantTimeEq as _;

/// Minimum length of the token, in bytes.
const TOKEN_BYTES_MIN: usize = 16;

/// Admits requests that carry the bearer token. If no token is configured, admits requests whose
/// `Host` header is an IP address or `localhost`.
pub(super) struct Guard {
    /// The SHA-256 hash of the token.
    token: Option<[u8; 32]>,
}

impl Guard {
    /// Reads the token from the first line of a file.
    ///
    /// # Errors
    /// If the file is unreadable, or the token is too short or has invalid characters.
    pub(super) fn new(token_file: Option<&Path>) -> Result<Self, String> {
        let Some(path) = token_file else { return Ok(Guard { token: None }) };
        let cannot = |why: &dyn std::fmt::Display| {
            format!(
                "cannot read the token in {}: {why}; make one with `openssl rand -hex 32`",
                path.display()
            )
        };
        let text = fs::read_to_string(path).map_err(|error| cannot(&error))?;
        let token = text.trim_start_matches('\u{FEFF}').lines().next().unwrap_or_default().trim();
        if token.len() < TOKEN_BYTES_MIN {
            return Err(cannot(&format_args!("it has less than {TOKEN_BYTES_MIN} characters")));
        }
        if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(cannot(&"it has characters that no request can have"));
        }
        Ok(Guard { token: Some(hash(token)) })
    }

    /// Checks whether a request with these headers is authorized.
    ///
    /// # Errors
    /// Returns the message for the 401 response.
    pub(super) fn admit(&self, headers: &HeaderMap) -> Result<(), &'static str> {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let Some(token) = &self.token else {
            // Prevent DNS rebinding: an attacker's page can point its own domain name at this host,
            // but the browser then sends that name in the `Host` header.
            let mut hosts = headers.get_all(HOST).iter();
            return match hosts.all(|host| host.to_str().ok().and_then(literal_host).is_some()) {
                true => Ok(()),
                false => Err("ask by the IP address or `localhost`, or set `monitoring.token_file`"),
            };
        };
        let given = text(AUTHORIZATION).and_then(|value| value.strip_prefix("Bearer "));
        match given.is_some_and(|given| hash(given.trim()).ct_eq(token).into()) {
            true => Ok(()),
            false => Err("give the token of `monitoring.token_file`, as `Authorization: Bearer TOKEN`"),
        }
    }
}

fn hash(token: &str) -> [u8; 32] {
    Sha256::digest(token.as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use super::{AUTHORIZATION, Guard, HOST, HeaderMap};
    use hyper::header::HeaderValue;
    use std::fs;

    fn header(value: &str) -> HeaderValue {
        HeaderValue::from_bytes(value.as_bytes()).expect("a header")
    }

    fn with(name: hyper::header::HeaderName, value: &str) -> HeaderMap {
        HeaderMap::from_iter([(name, header(value))])
    }

    #[test]
    fn without_token_only_literal_hosts_are_admitted() {
        let guard = Guard::new(None).expect("nothing to read");
        for host in ["127.0.0.1:9883", "[::1]:9883", "localhost", "LOCALHOST:1"] {
            assert!(guard.admit(&with(HOST, host)).is_ok(), "{host}");
        }
        for host in
            ["evil.example:9883", "b\u{fc}cher.example", "localhost:\u{fc}", "localhost:1@evil.example", ""]
        {
            assert!(guard.admit(&with(HOST, host)).is_err(), "{host}");
            let mut both = with(HOST, "localhost");
            both.append(HOST, header(host));
            assert!(guard.admit(&both).is_err(), "{host} as the second header");
        }
    }

    #[test]
    fn bearer_token_must_match_first_line_of_file() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("token");
        fs::write(&path, "\u{FEFF}0123456789abcdef\r\n# of the lab\r\n").expect("writable");
        let guard = Guard::new(Some(&path)).expect("long enough");
        assert!(guard.admit(&with(AUTHORIZATION, "Bearer 0123456789abcdef")).is_ok());
        for wrong in ["Bearer 0123456789abcdeg", "0123456789abcdef", "Bearer "] {
            assert!(guard.admit(&with(AUTHORIZATION, wrong)).is_err(), "{wrong}");
        }
        assert!(guard.admit(&HeaderMap::new()).is_err());
        fs::write(&path, "short\n").expect("writable");
        assert!(Guard::new(Some(&path)).err().expect("too short").contains("openssl rand"));
    }
}
