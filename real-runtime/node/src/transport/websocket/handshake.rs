//! The server side of the opening handshake (RFC 6455, section 4.2).

use super::origin::ConnectionSecurity;
use crate::transport::Stream;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use httparse::{EMPTY_HEADER, Header, Request};
use std::io;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

const REQUEST_BYTES_MAX: usize = 64 << 10;
const HEADERS_MAX: usize = 128;
const READ_BYTES: usize = 1 << 10;
/// Maximum bytes of a header's value in an error message.
const QUOTED_BYTES_MAX: usize = 256;
/// Older clients include the MQTT version in the name.
const SUBPROTOCOLS: [&str; 3] = ["mqtt", "mqttv3.1", "mqttv3.1.1"];

/// The reason why a WebSocket upgrade failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UpgradeError {
    /// The request has this `Origin` header, which is not allowed. The value is quoted and escaped.
    #[error("the origin {0} is not allowed; to allow it, add it to `websocket.origins`")]
    ForbiddenOrigin(String),
    /// The request offers no MQTT subprotocol.
    #[error("the client does not offer the WebSocket subprotocol `mqtt`")]
    MissingSubprotocol,
    /// The request is not a valid upgrade request, or the connection failed.
    #[error("the WebSocket upgrade failed: {0}")]
    Handshake(Box<dyn std::error::Error + Send + Sync>),
    /// The request asks for this WebSocket version. The value is quoted and escaped.
    #[error("the client asks for WebSocket version {0}, but only version 13 is supported")]
    UnsupportedVersion(String),
    /// The request's header section is too large.
    #[error("the WebSocket upgrade request has more than {REQUEST_BYTES_MAX} bytes or {HEADERS_MAX} headers")]
    TooLarge,
}

impl UpgradeError {
    /// The HTTP response that reports this error to the client.
    fn to_response(&self) -> String {
        let status = match self {
            UpgradeError::ForbiddenOrigin(_) => "403 Forbidden",
            UpgradeError::MissingSubprotocol | UpgradeError::Handshake(_) => "400 Bad Request",
            UpgradeError::UnsupportedVersion(_) => "426 Upgrade Required",
            UpgradeError::TooLarge => "431 Request Header Fields Too Large",
        };
        let body = format!("{self}\n");
        format!(
            "HTTP/1.1 {status}\r\nUpgrade: websocket\r\nConnection: Upgrade, close\r\n\
             Sec-WebSocket-Version: 13\r\nContent-Type: text/plain; charset=utf-8\r\n\
             X-Content-Type-Options: nosniff\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
    }
}

/// Reads and answers the upgrade request. Returns the bytes that the client has sent after it.
pub(super) async fn accept(
    stream: &mut impl Stream,
    origins: &[String],
    security: ConnectionSecurity,
) -> Result<Bytes, UpgradeError> {
    let request = read_request(stream).await;
    match request.and_then(|(request, early)| Ok((respond(&request, origins, security)?, early))) {
        Ok((response, early)) => send(stream, &response).await.map(|()| early).map_err(failed),
        Err(error) => {
            // The cause of the refusal is reported even if the client has gone.
            let _ = send(stream, &error.to_response()).await;
            Err(error)
        }
    }
}

async fn send(stream: &mut impl Stream, response: &str) -> io::Result<()> {
    stream.write_all(response.as_bytes()).await?;
    stream.flush().await
}

/// Reads up to the first empty line. Returns the request and the bytes after it.
async fn read_request(stream: &mut impl Stream) -> Result<(Vec<u8>, Bytes), UpgradeError> {
    let (mut request, mut buffer) = (Vec::new(), [0; READ_BYTES]);
    loop {
        let count = stream.read(&mut buffer).await.map_err(failed)?;
        match (request.is_empty(), &buffer[..count]) {
            (_, []) => return Err(failed("the client closed the connection before the end of its request")),
            (true, [0x10, ..]) => return Err(failed("the client sent plain MQTT; enable WebSocket in it")),
            (true, [0x16, ..]) => {
                return Err(failed("the client sent TLS; use ws://, or `websocket.listen_tls`"));
            }
            _ => {}
        }
        for (at, byte) in buffer[..count].iter().enumerate() {
            request.push(*byte);
            if matches!(request[..], [.., b'\n', b'\r', b'\n'] | [.., b'\n', b'\n']) {
                return Ok((request, Bytes::copy_from_slice(&buffer[at + 1..count])));
            }
            if request.len() == REQUEST_BYTES_MAX {
                return Err(UpgradeError::TooLarge);
            }
        }
    }
}

/// Validates a request, and returns the response that accepts it. Extensions are declined by omission.
fn respond(bytes: &[u8], origins: &[String], security: ConnectionSecurity) -> Result<String, UpgradeError> {
    let mut headers = [EMPTY_HEADER; HEADERS_MAX];
    let mut request = Request::new(&mut headers);
    let status = request.parse(bytes).map_err(|error| match error {
        httparse::Error::TooManyHeaders => UpgradeError::TooLarge,
        other => failed(format!("the HTTP request is malformed: {other}")),
    })?;
    if status.is_partial() || request.method != Some("GET") || request.version != Some(1) {
        return Err(failed("the request must use GET and HTTP/1.1, also behind a proxy"));
    }
    let headers = HttpHeaders(request.headers);
    for (name, token) in [("Upgrade", "websocket"), ("Connection", "Upgrade")] {
        if !headers.list(name).any(|item| item.eq_ignore_ascii_case(token.as_bytes())) {
            return Err(failed(format!("the request lacks `{name}: {token}`; a proxy must forward it")));
        }
    }
    let version = headers.single("Sec-WebSocket-Version")?;
    if version != b"13" {
        return Err(UpgradeError::UnsupportedVersion(quoted(version)));
    }
    let key = headers.single("Sec-WebSocket-Key")?;
    if !STANDARD.decode(key).is_ok_and(|nonce| nonce.len() == 16) {
        return Err(failed("`Sec-WebSocket-Key` is not 16 bytes in base64"));
    }
    let host = headers.single("Host")?;
    if let Some(origin) = headers.all("Origin").find(|origin| !security.allows(origin, host, origins)) {
        return Err(UpgradeError::ForbiddenOrigin(quoted(origin)));
    }
    let known = |offered: &[u8]| SUBPROTOCOLS.into_iter().find(|name| name.as_bytes() == offered);
    let protocol =
        headers.list("Sec-WebSocket-Protocol").find_map(known).ok_or(UpgradeError::MissingSubprotocol)?;
    Ok(format!(
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Accept: {}\r\nSec-WebSocket-Protocol: {protocol}\r\n\r\n",
        derive_accept_key(key)
    ))
}

#[derive(Clone, Copy)]
struct HttpHeaders<'a>(&'a [Header<'a>]);

impl<'a> HttpHeaders<'a> {
    fn all(self, name: &'static str) -> impl Iterator<Item = &'a [u8]> {
        self.0.iter().filter(move |header| header.name.eq_ignore_ascii_case(name)).map(|header| header.value)
    }

    /// The items of a list, which may be spread over several headers.
    fn list(self, name: &'static str) -> impl Iterator<Item = &'a [u8]> {
        self.all(name).flat_map(|value| value.split(|byte| b", \t".contains(byte)))
    }

    /// The value of a header that must occur exactly once (section 11.3).
    fn single(self, name: &'static str) -> Result<&'a [u8], UpgradeError> {
        let mut values = self.all(name);
        match (values.next(), values.next()) {
            (Some(value), None) => Ok(value),
            (None, _) => Err(failed(format!("the request lacks the header `{name}`"))),
            (Some(_), Some(_)) => Err(failed(format!("the request repeats the header `{name}`"))),
        }
    }
}

fn quoted(value: &[u8]) -> String {
    format!("\"{}\"", value[..value.len().min(QUOTED_BYTES_MAX)].escape_ascii())
}

fn failed(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> UpgradeError {
    UpgradeError::Handshake(cause.into())
}
