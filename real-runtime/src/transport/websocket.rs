//! MQTT over WebSocket, for browsers. \[MQTT-6\]
//!
//! After the HTTP upgrade, the binary messages form an ordinary byte stream. Cross-origin
//! connections are refused unless configured, because a browser lets any page connect to any
//! address that the user can reach, including a broker without passwords on the same host.

use super::host_header::literal_host;
use crate::transport::Stream;
use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::{Sink as _, Stream as _};
use std::fmt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::handshake::server::{ErrorResponse, Request, Response};
use tokio_tungstenite::tungstenite::http::{HeaderMap, HeaderValue, StatusCode, header};
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, accept_hdr_async_with_config};

/// Maximum payload of an outgoing WebSocket message, in bytes.
const OUTGOING_MESSAGE_BYTES_MAX: usize = 64 << 10;
/// Size of each connection's read buffer, in bytes.
const READ_BYTES: usize = 4 << 10;
/// How far an incoming message may exceed the maximum packet size, since it can also hold parts of
/// other packets.
const SLACK_BYTES: usize = 64 << 10;

/// Restrictions on WebSocket clients.
#[derive(Clone, Debug, Default)]
pub struct WebSocketLimits {
    /// Allowed origins, in addition to the request's own host if that is an IP address or
    /// `localhost`.
    pub origins: Vec<String>,
    /// Maximum MQTT packet size in bytes.
    pub packet_bytes_max: u32,
}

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
}

impl UpgradeError {
    /// The HTTP response that reports this error to the client.
    fn to_response(&self) -> ErrorResponse {
        let mut response = ErrorResponse::new(Some(self.to_string()));
        *response.status_mut() = match self {
            UpgradeError::ForbiddenOrigin(_) => StatusCode::FORBIDDEN,
            UpgradeError::MissingSubprotocol | UpgradeError::Handshake(_) => StatusCode::BAD_REQUEST,
        };
        response
    }
}

/// A connection that carries bytes in WebSocket messages.
pub struct WebSocketTransport<S> {
    socket: WebSocketStream<S>,
    /// The unread remainder of the last message.
    unread: Bytes,
    /// Whether a pong must be flushed before reading on. Otherwise a client that sends pings but
    /// never reads could exhaust memory.
    has_pending_pong: bool,
}

impl<S: Stream> WebSocketTransport<S> {
    /// Performs the server side of the WebSocket upgrade.
    ///
    /// # Errors
    /// If the upgrade fails or is refused.
    pub async fn upgrade(stream: S, limits: &WebSocketLimits) -> Result<Self, UpgradeError> {
        let mut refusal = None;
        let callback = |request: &Request, response: Response| {
            validate_request(request.headers(), &limits.origins, response)
                .map_err(|error| refusal.insert(error).to_response())
        };
        let message_bytes_max = Some(limits.packet_bytes_max as usize + SLACK_BYTES);
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BYTES)
            .max_message_size(message_bytes_max)
            .max_frame_size(message_bytes_max);
        let accepted = accept_hdr_async_with_config(stream, callback, Some(config)).await;
        match accepted {
            Ok(socket) => Ok(WebSocketTransport { socket, unread: Bytes::new(), has_pending_pong: false }),
            Err(error) => Err(refusal.unwrap_or_else(|| UpgradeError::Handshake(error.into()))),
        }
    }

    /// The underlying stream.
    pub fn get_ref(&self) -> &S {
        self.socket.get_ref()
    }
}

/// Validates an upgrade request: the origin must be allowed, and an MQTT subprotocol must be
/// offered.
fn validate_request(
    headers: &HeaderMap,
    origins: &[String],
    mut response: Response,
) -> Result<Response, UpgradeError> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let request_host = text(header::HOST).unwrap_or_default();
    for origin in headers.get_all(header::ORIGIN) {
        if !origin.to_str().is_ok_and(|origin| is_origin_allowed(origin, request_host, origins)) {
            return Err(UpgradeError::ForbiddenOrigin(format!("{origin:?}")));
        }
    }
    // Older clients include the MQTT version in the subprotocol name.
    let offered = text(header::SEC_WEBSOCKET_PROTOCOL).unwrap_or_default();
    let Some(protocol) =
        offered.split(',').map(str::trim).find(|name| matches!(*name, "mqtt" | "mqttv3.1" | "mqttv3.1.1"))
    else {
        return Err(UpgradeError::MissingSubprotocol);
    };
    let protocol = HeaderValue::from_str(protocol).expect("the subprotocol names are valid header values");
    response.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, protocol);
    Ok(response)
}

/// Whether `origin` is allowed: it is listed in `origins`, or has the same host as the `Host`
/// header `request_host`, on any port. That host must be an IP address or `localhost`, to prevent
/// DNS rebinding.
fn is_origin_allowed(origin: &str, request_host: &str, origins: &[String]) -> bool {
    let from = origin.split_once("://").map_or(origin, |(_, unread)| unread);
    let is_same_host = literal_host(from)
        .zip(literal_host(request_host))
        .is_some_and(|(from, request_host)| from.eq_ignore_ascii_case(request_host));
    is_same_host || origins.iter().any(|known| known == origin)
}

impl<S: Stream> AsyncRead for WebSocketTransport<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            if self.has_pending_pong {
                // If the flush fails, the next read fails too.
                let _ = ready!(Pin::new(&mut self.socket).poll_flush(context));
                self.has_pending_pong = false;
            }
            match ready!(Pin::new(&mut self.socket).poll_next(context)) {
                Some(Ok(Message::Binary(bytes))) => self.unread = bytes,
                // MQTT packets must be sent in binary WebSocket frames [MQTT-6.0.0-1].
                Some(Ok(Message::Text(_))) => {
                    let why = "received a WebSocket text message, but MQTT requires binary messages";
                    return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, why)));
                }
                Some(Ok(Message::Ping(_))) => self.has_pending_pong = true,
                Some(Ok(Message::Pong(_) | Message::Frame(_))) => {}
                Some(Ok(Message::Close(_))) | None => return Poll::Ready(Ok(())),
                Some(Err(error)) => return Poll::Ready(treat_close_as_eof(error)),
            }
        }
        let count = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread[..count]);
        self.unread.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl<S: Stream> AsyncWrite for WebSocketTransport<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(Pin::new(&mut self.socket).poll_ready(context)).map_err(as_io)?;
        let mut message = BytesMut::new();
        for slice in slices {
            let capacity = OUTGOING_MESSAGE_BYTES_MAX - message.len();
            message.extend_from_slice(&slice[..slice.len().min(capacity)]);
        }
        let count = message.len();
        Pin::new(&mut self.socket).start_send(Message::Binary(message.freeze())).map_err(as_io)?;
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context).map_err(as_io)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match ready!(Pin::new(&mut self.socket).poll_close(context)) {
            Ok(()) | Err(Error::ConnectionClosed | Error::AlreadyClosed) => Poll::Ready(Ok(())),
            Err(error) => Poll::Ready(Err(as_io(error))),
        }
    }
}

/// Treats a close without the closing handshake, common with browsers, as a normal end of stream.
fn treat_close_as_eof(error: Error) -> io::Result<()> {
    match error {
        Error::ConnectionClosed
        | Error::AlreadyClosed
        | Error::Protocol(ProtocolError::ResetWithoutClosingHandshake) => Ok(()),
        other => Err(as_io(other)),
    }
}

fn as_io(error: Error) -> io::Error {
    match error {
        Error::Io(error) => error,
        other => io::Error::other(other),
    }
}

impl<S> fmt::Debug for WebSocketTransport<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebSocketTransport").field("rest", &self.unread.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::{HeaderMap, HeaderValue, Response, header, is_origin_allowed, validate_request};

    #[test]
    fn every_origin_header_is_checked_even_if_it_is_not_ascii() {
        let is_accepted = |host: &[u8], origins: &[&[u8]]| {
            let value = |bytes| HeaderValue::from_bytes(bytes).expect("a header");
            let mut headers =
                HeaderMap::from_iter(origins.iter().map(|origin| (header::ORIGIN, value(origin))));
            headers.insert(header::HOST, value(host));
            headers.insert(header::SEC_WEBSOCKET_PROTOCOL, value(b"mqtt"));
            validate_request(&headers, &[], Response::default()).is_ok()
        };
        assert!(is_accepted(b"localhost", &[]) && is_accepted(b"localhost", &[b"http://localhost"]));
        for origin in
            ["http://b\u{fc}cher.example".as_bytes(), b"http://localhost:\xff", b"http://evil.example", b""]
        {
            assert!(!is_accepted(b"localhost", &[origin]), "{origin:?}");
            assert!(!is_accepted(b"localhost", &[b"http://localhost", origin]), "{origin:?}");
        }
        assert!(!is_accepted(b"localhost:\xff", &[b"http://localhost"]));
    }

    #[test]
    fn own_host_and_listed_origins_are_allowed() {
        let known = ["https://lab.example".to_owned()];
        for (origin, request_host, expected) in [
            ("http://localhost:8000", "localhost:8083", true),
            ("http://[::1]:8000", "[::1]:8083", true),
            ("http://192.0.2.1", "192.0.2.1:8083", true),
            ("https://lab.example", "192.0.2.1:8083", true),
            ("https://elsewhere.example", "localhost:8083", false),
            ("https://lab.example.elsewhere.example", "192.0.2.1", false),
            ("http://localhost.elsewhere.example", "localhost", false),
            ("http://localhost:80@evil.example", "localhost", false),
            ("null", "localhost", false),
            ("null", "", false),
            ("http://evil.example", "evil.example:8083", false),
        ] {
            assert_eq!(
                is_origin_allowed(origin, request_host, &known),
                expected,
                "{origin} to {request_host}"
            );
        }
    }
}
