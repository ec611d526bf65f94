//! Access control for the monitoring API.

use crate::transport::host_header::literal_host;
use hyper::header::{AUTHORIZATION, HOST, HeaderMap};
use sha2::{Digest as _, Sha256};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use subtle::ConstantTimeEq as _;

/// Minimum length of the token, in bytes.
const TOKEN_BYTES_MIN: usize = 16;

/// The reason why `monitoring.token_file` is unusable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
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
    pub(super) fn new(token_file: Option<&Path>) -> Result<Self, TokenError> {
        let Some(path) = token_file else { return Ok(Guard { token: None }) };
        let text =
            fs::read_to_string(path).map_err(|error| TokenError::Unreadable(path.to_owned(), error))?;
        let token = text.trim_start_matches('\u{FEFF}').lines().next().unwrap_or_default().trim();
        if token.len() < TOKEN_BYTES_MIN {
            return Err(TokenError::TooShort(path.to_owned()));
        }
        if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(TokenError::InvalidCharacters(path.to_owned()));
        }
        Ok(Guard { token: Some(hash(token)) })
    }

    /// Checks whether a request with these headers is authorized.
    ///
    /// # Errors
    /// If it is not. The error's message is the body of the 401 response.
    pub(super) fn authorize(&self, headers: &HeaderMap) -> Result<(), Unauthorized> {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let Some(token) = &self.token else {
            // Prevent DNS rebinding: an attacker's page can point its own domain name at this host,
            // but the browser then sends that name in the `Host` header.
            let mut hosts = headers.get_all(HOST).iter();
            return match hosts.all(|host| host.to_str().ok().and_then(literal_host).is_some()) {
                true => Ok(()),
                false => Err(Unauthorized::HostName),
            };
        };
        let given = text(AUTHORIZATION).and_then(|value| value.strip_prefix("Bearer "));
        match given.is_some_and(|given| hash(given.trim()).ct_eq(token).into()) {
            true => Ok(()),
            false => Err(Unauthorized::Token),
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
        let guard = Guard::new(None).expect("no file is read");
        for host in ["127.0.0.1:9883", "[::1]:9883", "localhost", "LOCALHOST:1"] {
            assert!(guard.authorize(&with(HOST, host)).is_ok(), "{host}");
        }
        for host in
            ["evil.example:9883", "b\u{fc}cher.example", "localhost:\u{fc}", "localhost:1@evil.example", ""]
        {
            assert!(guard.authorize(&with(HOST, host)).is_err(), "{host}");
            let mut both = with(HOST, "localhost");
            both.append(HOST, header(host));
            assert!(guard.authorize(&both).is_err(), "{host} as the second header");
        }
    }

    #[test]
    fn bearer_token_must_match_first_line_of_file() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let path = dir.path().join("token");
        fs::write(&path, "\u{FEFF}0123456789abcdef\r\n# of the lab\r\n").expect("writable");
        let guard = Guard::new(Some(&path)).expect("long enough");
        assert!(guard.authorize(&with(AUTHORIZATION, "Bearer 0123456789abcdef")).is_ok());
        for wrong in ["Bearer 0123456789abcdeg", "0123456789abcdef", "Bearer "] {
            assert!(guard.authorize(&with(AUTHORIZATION, wrong)).is_err(), "{wrong}");
        }
        assert!(guard.authorize(&HeaderMap::new()).is_err());
        fs::write(&path, "short\n").expect("writable");
        assert!(Guard::new(Some(&path)).err().expect("too short").to_string().contains("openssl rand"));
    }
}
