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

/// A connection that carries bytes in WebSocket messages.
pub struct WebSocketTransport<S> {
    socket: WebSocketStream<S>,
    /// The unread remainder of the last message.
    rest: Bytes,
    /// Whether a pong must be flushed before reading on. Otherwise a client that sends pings but
    /// never reads could exhaust memory.
    owes_pong: bool,
}

impl<S: Stream> WebSocketTransport<S> {
    /// Performs the server side of the WebSocket upgrade.
    ///
    /// # Errors
    /// A message that explains why the upgrade failed or was refused.
    pub async fn accept(stream: S, bounds: &WebSocketLimits) -> Result<Self, String> {
        let mut why = None;
        let judge = |request: &Request, response: Response| {
            judge(request.headers(), &bounds.origins, response).inspect_err(|refusal| {
                why = refusal.body().clone();
            })
        };
        let longest = Some(bounds.packet_bytes_max as usize + SLACK_BYTES);
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BYTES)
            .max_message_size(longest)
            .max_frame_size(longest);
        let accepted = accept_hdr_async_with_config(stream, judge, Some(config)).await;
        match accepted {
            Ok(socket) => Ok(WebSocketTransport { socket, rest: Bytes::new(), owes_pong: false }),
            Err(error) => Err(why.unwrap_or_else(|| format!("it does not speak WebSocket: {error}"))),
        }
    }

    /// The underlying stream.
    pub fn below(&self) -> &S {
        self.socket.get_ref()
    }
}

/// Validates an upgrade request: the origin must be allowed, and an MQTT subprotocol must be
/// offered.
fn judge(headers: &HeaderMap, origins: &[String], mut response: Response) -> Result<Response, ErrorResponse> {
    let refuse = |status: StatusCode, why: String| {
        let mut refusal = ErrorResponse::new(Some(why));
        *refusal.status_mut() = status;
        Err(refusal)
    };
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let own = text(header::HOST).unwrap_or_default();
    for origin in headers.get_all(header::ORIGIN) {
        if !origin.to_str().is_ok_and(|origin| is_origin_allowed(origin, own, origins)) {
            let why =
                format!("pages of {origin:?} may not connect; add it to `websocket.origins` if they may");
            return refuse(StatusCode::FORBIDDEN, why);
        }
    }
    // Older clients include the MQTT version in the subprotocol name.
    let offered = text(header::SEC_WEBSOCKET_PROTOCOL).unwrap_or_default();
    let Some(protocol) =
        offered.split(',').map(str::trim).find(|name| matches!(*name, "mqtt" | "mqttv3.1" | "mqttv3.1.1"))
    else {
        return refuse(StatusCode::BAD_REQUEST, "it does not offer the protocol `mqtt`".to_owned());
    };
    let protocol = HeaderValue::from_str(protocol).expect("it is one of those above");
    response.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, protocol);
    Ok(response)
}

/// Whether `origin` is allowed: it is listed in `origins`, or has the same host as the `Host`
/// header `own`, on any port. That host must be an IP address or `localhost`, to prevent DNS
/// rebinding.
fn is_origin_allowed(origin: &str, own: &str, origins: &[String]) -> bool {
    let from = origin.split_once("://").map_or(origin, |(_, rest)| rest);
    let is_own =
        literal_host(from).zip(literal_host(own)).is_some_and(|(from, own)| from.eq_ignore_ascii_case(own));
    is_own || origins.iter().any(|known| known == origin)
}

impl<S: Stream> AsyncRead for WebSocketTransport<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.rest.is_empty() {
            if self.owes_pong {
                // If the flush fails, the next read fails too.
                let _ = ready!(Pin::new(&mut self.socket).poll_flush(context));
                self.owes_pong = false;
            }
            match ready!(Pin::new(&mut self.socket).poll_next(context)) {
                Some(Ok(Message::Binary(bytes))) => self.rest = bytes,
                // [MQTT-6.0.0-1]
                Some(Ok(Message::Text(_))) => {
                    let why = "text in a WebSocket, where MQTT has binary messages";
                    return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, why)));
                }
                Some(Ok(Message::Ping(_))) => self.owes_pong = true,
                Some(Ok(Message::Pong(_) | Message::Frame(_))) => {}
                Some(Ok(Message::Close(_))) | None => return Poll::Ready(Ok(())),
                Some(Err(error)) => return Poll::Ready(treat_close_as_eof(error)),
            }
        }
        let count = self.rest.len().min(buffer.remaining());
        buffer.put_slice(&self.rest[..count]);
        self.rest.advance(count);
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
            let room = OUTGOING_MESSAGE_BYTES_MAX - message.len();
            message.extend_from_slice(&slice[..slice.len().min(room)]);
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
        f.debug_struct("WebStream").field("rest", &self.rest.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::{HeaderMap, HeaderValue, Response, header, is_origin_allowed, judge};

    #[test]
    fn every_origin_header_is_checked_even_if_it_is_not_ascii() {
        let is_accepted = |host: &[u8], origins: &[&[u8]]| {
            let value = |bytes| HeaderValue::from_bytes(bytes).expect("a header");
            let mut headers =
                HeaderMap::from_iter(origins.iter().map(|origin| (header::ORIGIN, value(origin))));
            headers.insert(header::HOST, value(host));
            headers.insert(header::SEC_WEBSOCKET_PROTOCOL, value(b"mqtt"));
            judge(&headers, &[], Response::default()).is_ok()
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
        for (origin, own, expected) in [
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
            assert_eq!(is_origin_allowed(origin, own, &known), expected, "{origin} to {own}");
        }
    }
}
