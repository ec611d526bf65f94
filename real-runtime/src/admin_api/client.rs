//! An HTTP client for the monitoring API of a node.

use crate::util::text_file;
use futures_util::future::{Either, select};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, CONNECTION, HOST, HeaderValue};
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;
use tokio::net::TcpStream;

/// Maximum size of a response body, in bytes.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// Maximum size of a token file, in bytes.
const TOKEN_BYTES_MAX: u64 = 4_096;
/// The default port, for a URL without a port.
const HTTP_PORT: u16 = 80;

/// An HTTP client for one node. Each request opens a new connection.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    /// The host name or IP address, without IPv6 brackets.
    host: String,
    port: u16,
    /// The prefix of every request path, such as a reverse proxy's base path. No trailing slash.
    prefix: String,
    token: Option<HeaderValue>,
}

/// The status and body of an HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Response {
    pub(crate) status: StatusCode,
    pub(crate) body: Bytes,
}

/// The reason why a client cannot be created, or gets no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    #[error("`{url}` {cause}; write it like http://127.0.0.1:9883")]
    InvalidUrl { url: String, cause: UrlError },
    #[error("cannot use the token in {path}: {cause}; use a copy of the node's `monitoring.token_file`")]
    InvalidTokenFile { path: PathBuf, cause: TokenFileError },
    #[error("cannot query {address}: {cause}")]
    Request { address: String, cause: HttpError },
    #[error("{address} did not respond within {} s", .timeout.as_secs_f32())]
    Timeout { address: String, timeout: Duration },
}

/// The reason why a node's URL is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UrlError {
    #[error("is not a valid URL ({0})")]
    Malformed(http::uri::InvalidUri),
    #[error("does not start with http://, the only scheme that this command supports")]
    UnsupportedScheme,
    #[error("has no host")]
    MissingHost,
    #[error("contains a user name, but nodes authenticate requests by token")]
    HasUser,
}

/// The reason why a token file is unusable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenFileError {
    #[error(transparent)]
    Unreadable(io::Error),
    #[error("its first line is empty")]
    Empty,
    #[error("it contains characters that are not allowed in an HTTP header")]
    InvalidCharacters,
}

/// The cause of a failed HTTP request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HttpError {
    #[error(transparent)]
    InvalidRequest(http::Error),
    #[error("{}", without_os_code(.0))]
    Connect(io::Error),
    #[error("{}", with_sources(.0))]
    Protocol(hyper::Error),
    #[error("{0}")]
    Body(Box<dyn std::error::Error + Send + Sync>),
}

impl Client {
    /// Creates a client for the node at `url`, such as `http://127.0.0.1:9883`. `http://` is
    /// optional.
    ///
    /// # Errors
    /// If `url` is invalid or unsupported.
    pub(crate) fn new(url: &str) -> Result<Self, ClientError> {
        let invalid = |cause| ClientError::InvalidUrl { url: url.to_owned(), cause };
        let full = if url.contains("://") { url.to_owned() } else { format!("http://{url}") };
        let parsed: Uri = full.parse().map_err(|error| invalid(UrlError::Malformed(error)))?;
        if parsed.scheme_str() != Some("http") {
            return Err(invalid(UrlError::UnsupportedScheme));
        }
        let authority = parsed.authority().ok_or_else(|| invalid(UrlError::MissingHost))?;
        if authority.as_str().contains('@') {
            return Err(invalid(UrlError::HasUser));
        }
        let host = authority.host().trim_start_matches('[').trim_end_matches(']');
        Ok(Client {
            host: host.to_owned(),
            port: authority.port_u16().unwrap_or(HTTP_PORT),
            prefix: parsed.path().trim_end_matches('/').to_owned(),
            token: None,
        })
    }

    /// Reads a token from the file at `path`, to send as the bearer token of every request.
    ///
    /// # Errors
    /// If the file is unreadable or holds no valid token.
    pub(crate) fn with_token_file(self, path: &Path) -> Result<Self, ClientError> {
        let invalid = |cause| ClientError::InvalidTokenFile { path: path.to_owned(), cause };
        let text = text_file::read(path, TOKEN_BYTES_MAX)
            .map_err(|error| invalid(TokenFileError::Unreadable(error)))?;
        let token = match text.lines().next().unwrap_or_default().trim() {
            "" => return Err(invalid(TokenFileError::Empty)),
            token => HeaderValue::from_str(&format!("Bearer {token}")),
        };
        let mut token = token.map_err(|_| invalid(TokenFileError::InvalidCharacters))?;
        token.set_sensitive(true);
        Ok(Client { token: Some(token), ..self })
    }

    /// The node's address, as `HOST:PORT`.
    pub(crate) fn address(&self) -> String {
        match self.host.contains(':') {
            true => format!("[{}]:{}", self.host, self.port),
            false => format!("{}:{}", self.host, self.port),
        }
    }

    /// Sends a GET request for `path`, such as `/ready`.
    ///
    /// # Errors
    /// If the request fails, or does not complete within `timeout`.
    pub(crate) async fn get(&self, path: &str, timeout: Duration) -> Result<Response, ClientError> {
        match tokio::time::timeout(timeout, self.exchange(path)).await {
            Ok(result) => result.map_err(|cause| ClientError::Request { address: self.address(), cause }),
            Err(_) => Err(ClientError::Timeout { address: self.address(), timeout }),
        }
    }

    async fn exchange(&self, path: &str) -> Result<Response, HttpError> {
        let mut request = Request::get(format!("{}{path}", self.prefix))
            .header(HOST, self.address())
            .header(CONNECTION, "close");
        if let Some(token) = &self.token {
            request = request.header(AUTHORIZATION, token);
        }
        let request = request.body(Empty::<Bytes>::new()).map_err(HttpError::InvalidRequest)?;
        let stream = TcpStream::connect((&*self.host, self.port)).await.map_err(HttpError::Connect)?;
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(HttpError::Protocol)?;
        let response = pin!(async move {
            let response = sender.send_request(request).await.map_err(HttpError::Protocol)?;
            let status = response.status();
            let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
            Ok(Response { status, body: body.map_err(HttpError::Body)?.to_bytes() })
        });
        // The connection future must be polled until the response is complete. It may finish before
        // the body has been read.
        match select(response, pin!(connection)).await {
            Either::Left((result, _)) => result,
            Either::Right((_, response)) => response.await,
        }
    }
}

/// The message of `error` without the suffix "(os error N)".
fn without_os_code(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or(&text).to_owned()
}

/// Formats a hyper error with its chain of sources, which hyper's `Display` omits.
fn with_sources(error: &hyper::Error) -> String {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(inner) = cause {
        text = format!("{text}: {inner}");
        cause = inner.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::Client;
    use std::fs;

    #[test]
    fn common_url_forms_are_accepted() {
        for (url, address, prefix) in [
            ("http://127.0.0.1:9883", "127.0.0.1:9883", ""),
            ("127.0.0.1:9883", "127.0.0.1:9883", ""),
            ("http://[::1]:9883/", "[::1]:9883", ""),
            ("lab-1", "lab-1:80", ""),
            ("http://proxy/quorate/", "proxy:80", "/quorate"),
        ] {
            let client = Client::new(url).expect(url);
            assert_eq!((client.address().as_str(), client.prefix.as_str()), (address, prefix), "{url}");
        }
        for url in ["", "https://127.0.0.1:9883", "http://", "http://me@host:1", "a b", "::1"] {
            let message = Client::new(url).expect_err(url).to_string();
            assert!(message.contains("write it like http://127.0.0.1:9883"), "{message}");
        }
    }

    #[test]
    fn token_is_read_from_first_line_of_file() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("token");
        let client = || Client::new("h:1").expect("a URL");
        for (text, message) in
            [("\na", "its first line is empty"), ("a\u{1b}b", "not allowed in an HTTP header")]
        {
            fs::write(&path, text).expect("the directory is writable");
            assert!(client().with_token_file(&path).expect_err(text).to_string().contains(message));
        }
        fs::write(&path, "secret\nmore\n").expect("the directory is writable");
        let client = client().with_token_file(&path).expect("a token");
        assert_eq!(client.token.as_ref().and_then(|token| token.to_str().ok()), Some("Bearer secret"));
        assert!(!format!("{client:?}").contains("secret"), "Debug output hides the token");
    }
}
