//! An HTTP client for the monitoring API of a node.

use crate::util::text_file;
use futures_util::future::{Either, select};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, CONNECTION, HOST, HeaderValue};
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use std::fmt::Display;
use std::path::Path;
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
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) body: Bytes,
}

impl Client {
    /// Creates a client for the node at `url`, such as `http://127.0.0.1:9883`. `http://` is
    /// optional.
    ///
    /// # Errors
    /// Returns a one-sentence message if `url` is invalid or unsupported.
    pub(crate) fn new(url: &str) -> Result<Self, String> {
        let wrong = |why: &str| format!("`{url}` {why}; write it like http://127.0.0.1:9883");
        let full = if url.contains("://") { url.to_owned() } else { format!("http://{url}") };
        let parsed: Uri = full.parse().map_err(|error| wrong(&format!("is no URL ({error})")))?;
        if parsed.scheme_str() != Some("http") {
            return Err(wrong("does not begin with http://, the only protocol that this command speaks"));
        }
        let authority = parsed.authority().ok_or_else(|| wrong("names no host"))?;
        if authority.as_str().contains('@') {
            return Err(wrong("names a user, and nodes want a token instead"));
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
    /// Returns a one-sentence message if the file is unreadable or holds no valid token.
    pub(crate) fn with_token_file(self, path: &Path) -> Result<Self, String> {
        let wrong = |why: &dyn Display| {
            let path = path.display();
            format!(
                "cannot use the token in {path}: {why}; give the file that the node's `monitoring.token_file` names"
            )
        };
        let text = text_file::read(path, TOKEN_BYTES_MAX).map_err(|error| wrong(&error))?;
        let token = match text.lines().next().unwrap_or_default().trim() {
            "" => return Err(wrong(&"its first line is empty")),
            token => HeaderValue::from_str(&format!("Bearer {token}")),
        };
        let mut token = token.map_err(|_| wrong(&"it has characters that no token can have"))?;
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
    /// If the request fails, or does not complete within the timeout `patience`.
    pub(crate) async fn get(&self, path: &str, patience: Duration) -> Result<Answer, String> {
        match tokio::time::timeout(patience, self.exchange(path)).await {
            Ok(answer) => answer.map_err(|why| format!("{} cannot be asked: {why}", self.address())),
            Err(_) => Err(format!("{} has not answered for {} s", self.address(), patience.as_secs_f32())),
        }
    }

    async fn exchange(&self, path: &str) -> Result<Answer, String> {
        let mut request = Request::get(format!("{}{path}", self.prefix))
            .header(HOST, self.address())
            .header(CONNECTION, "close");
        if let Some(token) = &self.token {
            request = request.header(AUTHORIZATION, token);
        }
        let request = request.body(Empty::<Bytes>::new()).map_err(|error| error.to_string())?;
        let stream = TcpStream::connect((&*self.host, self.port)).await.map_err(|error| {
            // Strip the "(os error N)" suffix from the message.
            let text = error.to_string();
            text.split(" (os error").next().unwrap_or(&text).to_owned()
        })?;
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|error| causes(&error))?;
        let answer = pin!(async move {
            let response = sender.send_request(request).await.map_err(|error| causes(&error))?;
            let status = response.status();
            let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
            Ok(Answer { status, body: body.map_err(|error| error.to_string())?.to_bytes() })
        });
        // The connection future must be polled until the response is complete. It may finish before
        // the body has been read.
        match select(answer, pin!(connection)).await {
            Either::Left((answer, _)) => answer,
            Either::Right((_, answer)) => answer.await,
        }
    }
}

/// Formats a hyper error with its chain of sources, which hyper's `Display` omits.
fn causes(error: &hyper::Error) -> String {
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
            let why = Client::new(url).expect_err(url);
            assert!(why.contains("write it like http://127.0.0.1:9883"), "{why}");
        }
    }

    #[test]
    fn token_is_read_from_first_line_of_file() {
        let folder = tempfile::tempdir().expect("there is room for a folder");
        let path = folder.path().join("token");
        let client = || Client::new("h:1").expect("a URL");
        for (text, why) in
            [("\na", "its first line is empty"), ("a\u{1b}b", "characters that no token can have")]
        {
            fs::write(&path, text).expect("the folder is writable");
            assert!(client().with_token_file(&path).expect_err(text).contains(why));
        }
        fs::write(&path, "secret\nmore\n").expect("the folder is writable");
        let client = client().with_token_file(&path).expect("a token");
        assert_eq!(client.token.as_ref().and_then(|token| token.to_str().ok()), Some("Bearer secret"));
        assert!(!format!("{client:?}").contains("secret"), "it is not shown");
    }
}
