//! An HTTP client for the API of a node, over TCP, TLS or the admin socket.

use super::socket;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::join;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::{Body as _, Bytes, Frame, Incoming};
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue, TE};
use hyper::{HeaderMap, Method, Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use quorate_common::text_file;
use quorate_node::transport::Stream;
use quorate_node::transport::tls::{TlsConfigError, trust};
use rustls::pki_types::ServerName;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

/// Maximum size of a response body, in bytes. It is large because a backup chunk can hold the largest MQTT
/// packet.
const RESPONSE_BYTES_MAX: usize = 512 << 20;
/// Limits for reusing a connection. They are half of the server's limits, so that a request does
/// not race with the server closing the connection.
const REUSE_AGE_MAX: Duration = Duration::from_secs(30);
const REUSE_IDLE_MAX: Duration = Duration::from_secs(5);
/// Maximum size of a token file, in bytes.
const TOKEN_BYTES_MAX: u64 = 4_096;
/// The default ports, for a URL without a port.
const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// An HTTP client for one node.
#[derive(Clone, Debug)]
pub struct HttpClient {
    /// The host name or IP address, without IPv6 brackets.
    host: String,
    port: u16,
    /// The prefix of every request path, such as a reverse proxy's base path. No trailing slash.
    prefix: String,
    token: Option<HeaderValue>,
    transport: HttpTransport,
}

#[derive(Clone, Debug)]
enum HttpTransport {
    Tcp,
    /// HTTP over TLS. Without a CA file, the system's root certificates are trusted.
    Tls {
        ca_file: Option<PathBuf>,
    },
    /// The admin socket in this data directory.
    Socket(PathBuf),
}

/// An open connection that can be reused for further requests.
#[derive(Debug)]
pub struct HttpConnection {
    sender: http1::SendRequest<Full<Bytes>>,
    opened: Instant,
    used: Instant,
}

/// The status and body of an HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpResponse {
    pub status: StatusCode,
    pub body: Bytes,
}

/// The reason why a client cannot be created, or gets no response.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("`{url}` {cause}; write it like http://127.0.0.1:9883")]
    InvalidUrl { url: String, cause: UrlError },
    #[error(
        "cannot use the token in {path}: {cause}; use a copy of the node's `monitoring.token_file` or `admin.token_file`"
    )]
    InvalidTokenFile { path: PathBuf, cause: TokenFileError },
    #[error("cannot query {address}: {cause}")]
    Request { address: String, cause: HttpError },
    #[error("{address} did not respond within {} s", .timeout.as_secs_f32())]
    Timeout { address: String, timeout: Duration },
    #[error("no node responds ({})", .0.join("; "))]
    NoNode(Vec<String>),
}

/// The reason why a node's URL is invalid.
#[derive(Debug, thiserror::Error)]
pub enum UrlError {
    #[error("is not a valid URL ({0})")]
    Malformed(http::uri::InvalidUri),
    #[error("does not start with http:// or https://")]
    UnsupportedScheme,
    #[error("has no host")]
    MissingHost,
    #[error("contains a user name, but nodes authenticate requests by token")]
    HasUser,
}

/// The reason why a token file is unusable.
#[derive(Debug, thiserror::Error)]
pub enum TokenFileError {
    #[error(transparent)]
    Unreadable(io::Error),
    #[error("its first line is empty")]
    Empty,
    #[error("it contains characters that are not allowed in an HTTP header")]
    InvalidCharacters,
}

/// The cause of a failed HTTP request.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error(transparent)]
    InvalidRequest(http::Error),
    #[error("{}", without_os_code(.0))]
    Connect(io::Error),
    #[error(transparent)]
    Trust(Box<TlsConfigError>),
    #[error(
        "the TLS handshake failed: {0}; use a name that the node's certificate has, and pass its CA with --ca-file"
    )]
    Tls(io::Error),
    #[error("{}", with_sources(.0))]
    Protocol(hyper::Error),
    #[error("{0}")]
    Body(Box<dyn std::error::Error + Send + Sync>),
    #[error("the response exceeds the limit of {} MiB", RESPONSE_BYTES_MAX >> 20)]
    TooLarge,
}

impl HttpClient {
    /// Creates a client for the node at `url`, such as `http://127.0.0.1:9883`. `http://` is
    /// optional.
    ///
    /// # Errors
    /// If `url` is invalid or unsupported.
    pub fn new(url: &str) -> Result<Self, ClientError> {
        let invalid = |cause| ClientError::InvalidUrl { url: url.to_owned(), cause };
        let full = if url.contains("://") { url.to_owned() } else { format!("http://{url}") };
        let parsed: Uri = full.parse().map_err(|error| invalid(UrlError::Malformed(error)))?;
        let (transport, default_port) = match parsed.scheme_str() {
            Some("http") => (HttpTransport::Tcp, HTTP_PORT),
            Some("https") => (HttpTransport::Tls { ca_file: None }, HTTPS_PORT),
            _ => return Err(invalid(UrlError::UnsupportedScheme)),
        };
        let authority = parsed.authority().ok_or_else(|| invalid(UrlError::MissingHost))?;
        if authority.as_str().contains('@') {
            return Err(invalid(UrlError::HasUser));
        }
        let host = authority.host().trim_start_matches('[').trim_end_matches(']');
        Ok(HttpClient {
            host: host.to_owned(),
            port: authority.port_u16().unwrap_or(default_port),
            prefix: parsed.path().trim_end_matches('/').to_owned(),
            token: None,
            transport,
        })
    }

    /// Reads a token from the file at `path`, to send as the bearer token of every request.
    ///
    /// # Errors
    /// If the file is unreadable or holds no valid token.
    pub fn with_token_file(self, path: &Path) -> Result<Self, ClientError> {
        let invalid = |cause| ClientError::InvalidTokenFile { path: path.to_owned(), cause };
        let text = text_file::read(path, TOKEN_BYTES_MAX)
            .map_err(|error| invalid(TokenFileError::Unreadable(error)))?;
        let token = match text.trim_start_matches('\u{FEFF}').lines().next().unwrap_or_default().trim() {
            "" => return Err(invalid(TokenFileError::Empty)),
            token => HeaderValue::from_str(&format!("Bearer {token}")),
        };
        let mut token = token.map_err(|_| invalid(TokenFileError::InvalidCharacters))?;
        token.set_sensitive(true);
        Ok(HttpClient { token: Some(token), ..self })
    }

    /// Logs in as an MQTT user instead, which only the archive's routes accept.
    pub fn with_login(self, user: &str, password: &str) -> Self {
        let login =
            HeaderValue::from_str(&format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))));
        let mut login = login.expect("Base64 is valid in a header");
        login.set_sensitive(true);
        HttpClient { token: Some(login), ..self }
    }

    /// Sends the same token as `other`.
    pub fn with_token_of(self, other: &HttpClient) -> Self {
        HttpClient { token: other.token.clone(), ..self }
    }

    /// Creates a client for the admin socket in the data directory `data`.
    pub fn for_socket(data: &Path) -> Self {
        let transport = HttpTransport::Socket(data.to_owned());
        HttpClient {
            host: "localhost".to_owned(),
            port: HTTP_PORT,
            prefix: String::new(),
            token: None,
            transport,
        }
    }

    /// Trusts only the CAs in the file at `path`, instead of the system's. Has no effect without TLS.
    pub fn with_ca_file(mut self, path: &Path) -> Self {
        if let HttpTransport::Tls { ca_file } = &mut self.transport {
            *ca_file = Some(path.to_owned());
        }
        self
    }

    /// The data directory whose admin socket this client uses.
    pub fn socket_dir(&self) -> Option<&Path> {
        if let HttpTransport::Socket(data) = &self.transport { Some(data) } else { None }
    }

    /// The node's address, as `HOST:PORT` or as the path of its socket.
    pub fn address(&self) -> String {
        match &self.transport {
            HttpTransport::Socket(data) => socket::path(data).display().to_string(),
            HttpTransport::Tcp | HttpTransport::Tls { .. } => self.authority(),
        }
    }

    fn authority(&self) -> String {
        match self.host.contains(':') {
            true => format!("[{}]:{}", self.host, self.port),
            false => format!("{}:{}", self.host, self.port),
        }
    }

    /// Sends a GET request for `path`, such as `/ready`, on a new connection.
    ///
    /// # Errors
    /// If the request fails, or does not complete within `timeout`.
    pub async fn get(&self, path: &str, timeout: Duration) -> Result<HttpResponse, ClientError> {
        self.send(&mut None, Method::GET, path, None, timeout).await
    }

    /// Sends a request with an optional body and its media type. Reuses `connection` if that is
    /// still usable, and leaves the connection there afterwards. A request is never sent twice.
    ///
    /// # Errors
    /// If the request fails, or does not complete within `timeout`.
    pub async fn send(
        &self,
        connection: &mut Option<HttpConnection>,
        method: Method,
        path: &str,
        body: Option<(&'static str, Bytes)>,
        timeout: Duration,
    ) -> Result<HttpResponse, ClientError> {
        match tokio::time::timeout(timeout, self.exchange(connection, method, path, body)).await {
            Ok(result) => result.map_err(|cause| ClientError::Request { address: self.address(), cause }),
            Err(_) => Err(ClientError::Timeout { address: self.address(), timeout }),
        }
    }

    /// Sends a GET request for a stream, and passes each non-empty line to `on_line`, until the stream ends
    /// or `on_line` returns false. Only an error response is returned with its body.
    ///
    /// # Errors
    /// If the connection fails, or the response does not begin within `timeout`.
    pub async fn stream_lines(
        &self,
        path: &str,
        timeout: Duration,
        on_line: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<HttpResponse, ClientError> {
        let (mut line, mut is_too_large) = (Vec::new(), false);
        let on_frame = &mut |frame: Frame<Bytes>| {
            frame.into_data().unwrap_or_default().into_iter().all(|byte| {
                match byte {
                    b'\n' if line.is_empty() || on_line(&line) => line.clear(),
                    b'\n' => return false,
                    _ => line.push(byte),
                }
                is_too_large = line.len() > RESPONSE_BYTES_MAX;
                !is_too_large
            })
        };
        let response = self.stream(path, (timeout, None), on_frame).await?;
        match is_too_large {
            true => Err(ClientError::Request { address: self.address(), cause: HttpError::TooLarge }),
            false => Ok(response),
        }
    }

    /// Like [`Self::stream_lines`], with the frames of the body, including its trailers. `pause_max` limits the
    /// wait for each frame.
    ///
    /// # Errors
    /// If the connection fails or ends early, or a time limit is exceeded.
    pub async fn stream(
        &self,
        path: &str,
        (timeout, pause_max): (Duration, Option<Duration>),
        on_frame: &mut dyn FnMut(Frame<Bytes>) -> bool,
    ) -> Result<HttpResponse, ClientError> {
        let failed = |cause| ClientError::Request { address: self.address(), cause };
        let late = |timeout| move |_| ClientError::Timeout { address: self.address(), timeout };
        let started = tokio::time::timeout(timeout, self.start(&mut None, Method::GET, path, None)).await;
        let (_connection, mut response) = started.map_err(late(timeout))?.map_err(failed)?;
        if !response.status().is_success() {
            return tokio::time::timeout(timeout, read_body(response))
                .await
                .map_err(late(timeout))?
                .map_err(failed);
        }
        loop {
            let frame = match pause_max {
                Some(limit) => tokio::time::timeout(limit, response.frame()).await.map_err(late(limit))?,
                None => response.frame().await,
            };
            if !frame
                .transpose()
                .map_err(|error| failed(HttpError::Protocol(error)))?
                .is_some_and(&mut *on_frame)
            {
                return Ok(HttpResponse { status: response.status(), body: Bytes::new() });
            }
        }
    }

    async fn exchange(
        &self,
        idle: &mut Option<HttpConnection>,
        method: Method,
        path: &str,
        body: Option<(&'static str, Bytes)>,
    ) -> Result<HttpResponse, HttpError> {
        let (connection, response) = self.start(idle, method, path, body).await?;
        let response = read_body(response).await?;
        *idle = Some(HttpConnection { used: Instant::now(), ..connection });
        Ok(response)
    }

    /// Sends a request, and waits for the head of the response.
    async fn start(
        &self,
        idle: &mut Option<HttpConnection>,
        method: Method,
        path: &str,
        body: Option<(&'static str, Bytes)>,
    ) -> Result<(HttpConnection, hyper::Response<Incoming>), HttpError> {
        let uri = format!("{}{path}", self.prefix);
        let mut request =
            Request::builder().method(method).uri(uri).header(HOST, self.authority()).header(TE, "trailers");
        if let Some(token) = &self.token {
            request = request.header(AUTHORIZATION, token);
        }
        if let Some((media_type, _)) = body {
            request = request.header(CONTENT_TYPE, media_type);
        }
        let body = Full::new(body.map(|(_, content)| content).unwrap_or_default());
        let request = request.body(body).map_err(HttpError::InvalidRequest)?;
        let mut reusable = idle.take().filter(HttpConnection::is_fresh);
        if let Some(connection) = &mut reusable
            && connection.sender.ready().await.is_err()
        {
            reusable = None;
        }
        let mut connection = match reusable {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let response = connection.sender.send_request(request).await.map_err(HttpError::Protocol)?;
        Ok((connection, response))
    }

    async fn connect(&self) -> Result<HttpConnection, HttpError> {
        let tcp = async || {
            let stream = TcpStream::connect((&*self.host, self.port)).await?;
            stream.set_nodelay(true).map(|()| stream)
        };
        match &self.transport {
            HttpTransport::Tcp => HttpConnection::open(tcp().await).await,
            HttpTransport::Socket(data) => HttpConnection::open(socket::connect(data).await).await,
            HttpTransport::Tls { ca_file } => {
                let connector = ca_file.as_deref().map_or_else(trust::with_system_roots, trust::with_ca_file);
                let connector = connector.map_err(|error| HttpError::Trust(Box::new(error)))?;
                let name = ServerName::try_from(self.host.clone())
                    .map_err(|error| HttpError::Tls(io::Error::other(error)))?;
                let stream = connector.connect(name, tcp().await.map_err(HttpError::Connect)?).await;
                HttpConnection::open(Ok(stream.map_err(HttpError::Tls)?)).await
            }
        }
    }
}

impl HttpConnection {
    async fn open(stream: io::Result<impl Stream + Send>) -> Result<Self, HttpError> {
        let stream = TokioIo::new(stream.map_err(HttpError::Connect)?);
        let (sender, driver) = http1::handshake(stream).await.map_err(HttpError::Protocol)?;
        // The connection's task ends when `sender` is dropped. Its result can be ignored, because a
        // connection error also fails the request in progress.
        tokio::spawn(driver);
        Ok(HttpConnection { sender, opened: Instant::now(), used: Instant::now() })
    }

    /// Whether the server will keep the connection open long enough for another request.
    fn is_fresh(&self) -> bool {
        self.opened.elapsed() < REUSE_AGE_MAX && self.used.elapsed() < REUSE_IDLE_MAX
    }
}

/// Sends one `request` on an open `stream`, and reads the whole response. The tests and the simulated
/// operator need their own headers and sockets. The caller limits the time.
///
/// # Errors
/// If the connection fails, or the response is malformed or too large.
pub async fn send_once(
    stream: impl Stream,
    request: Request<Bytes>,
) -> Result<(HeaderMap, HttpResponse), HttpError> {
    let (mut sender, driver) = http1::handshake(TokioIo::new(stream)).await.map_err(HttpError::Protocol)?;
    let exchange = async move {
        let response = sender.send_request(request.map(Full::new)).await.map_err(HttpError::Protocol)?;
        Ok((response.headers().clone(), read_body(response).await?))
    };
    // The driver ends when `sender` is dropped. Its error also fails the request in progress.
    join(driver, exchange).await.1
}

async fn read_body(response: hyper::Response<Incoming>) -> Result<HttpResponse, HttpError> {
    let status = response.status();
    if response.body().size_hint().lower() > RESPONSE_BYTES_MAX as u64 {
        return Err(HttpError::TooLarge);
    }
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
    let body = body.map_err(|error| match error.is::<LengthLimitError>() {
        true => HttpError::TooLarge,
        false => HttpError::Body(error),
    })?;
    Ok(HttpResponse { status, body: body.to_bytes() })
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
    use super::HttpClient;
    use std::fs;

    #[test]
    fn common_url_forms_are_accepted() {
        for (url, address, prefix) in [
            ("http://127.0.0.1:9883", "127.0.0.1:9883", ""),
            ("127.0.0.1:9883", "127.0.0.1:9883", ""),
            ("http://[::1]:9883/", "[::1]:9883", ""),
            ("https://lab-1", "lab-1:443", ""),
            ("lab-1", "lab-1:80", ""),
            ("http://proxy/quorate/", "proxy:80", "/quorate"),
        ] {
            let client = HttpClient::new(url).expect(url);
            assert_eq!((client.address().as_str(), client.prefix.as_str()), (address, prefix), "{url}");
        }
        for url in ["", "mqtt://127.0.0.1:9883", "http://", "http://me@host:1", "a b", "::1"] {
            let message = HttpClient::new(url).expect_err(url).to_string();
            assert!(message.contains("write it like http://127.0.0.1:9883"), "{message}");
        }
    }

    #[test]
    fn token_is_read_from_first_line_of_file() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("token");
        let client = || HttpClient::new("h:1").expect("a URL");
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
