//! Tests the handshake and the framing over an in-memory stream.

use super::frames::FrameDecoder;
use super::{ConnectionSecurity, ReadQuota, Stream, UpgradeError, WebSocketLimits, WebSocketTransport};
use futures_util::FutureExt as _;
use proptest::collection::vec;
use proptest::prelude::{any, proptest};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio::runtime::Builder;

/// Upgrades `stream` like a listener without authentication.
async fn upgrade<S: Stream>(stream: S) -> Result<WebSocketTransport<S>, UpgradeError> {
    let limits = WebSocketLimits::default();
    WebSocketTransport::upgrade(stream, &limits, ConnectionSecurity::default(), ReadQuota::default()).await
}

/// Has the key of the example in RFC 6455.
const REQUEST: &str = "GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Protocol: mqtt\r\n\r\n";

fn block_on<T>(future: impl Future<Output = T>) -> T {
    Builder::new_current_thread().build().expect("a runtime").block_on(future)
}

/// A masked frame whose first byte is `first`.
fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    const MASK: [u8; 4] = [0x37, 0xFA, 0x21, 0x3D];
    let length = match u16::try_from(payload.len()).expect("short").to_be_bytes() {
        [0, low @ ..126] => vec![0x80 | low],
        [high, low] => vec![0xFE, high, low],
    };
    let masked = payload.iter().zip(MASK.iter().cycle()).map(|(byte, mask)| byte ^ mask);
    [first].into_iter().chain(length).chain(MASK).chain(masked).collect()
}

/// Sends `request` and `frames` at once. Returns the HTTP response's head, the bytes after it, and the
/// payload that the server has read.
fn exchange(request: &str, frames: &[u8]) -> (String, Vec<u8>, Vec<u8>) {
    block_on(async {
        let (mut client, server) = duplex(1 << 20);
        client.write_all(&[request.as_bytes(), frames].concat()).await.expect("open");
        client.shutdown().await.expect("open");
        let (mut payload, mut response) = (Vec::new(), Vec::new());
        if let Ok(mut server) = upgrade(server).await
            && server.read_to_end(&mut payload).await.is_ok()
        {
            server.shutdown().await.expect("open");
        }
        client.read_to_end(&mut response).await.expect("open");
        let end = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").expect("a response");
        let rest = response.split_off(end + 4);
        (String::from_utf8(response).expect("text"), rest, payload)
    })
}

#[test]
fn list_headers_may_repeat_and_others_may_not() {
    for (header, status) in [
        ("Connection: keep-alive", 101),
        ("upgrade: h2c", 101),
        ("Sec-WebSocket-Protocol: chat, stomp", 101),
        ("Sec-WebSocket-Extensions: permessage-deflate", 101),
        ("Origin: http://localhost", 101),
        ("Origin: http://localhost\r\nOrigin: http://evil.example", 403),
        ("Host: localhost", 400),
        ("Sec-WebSocket-Version: 13", 400),
        ("Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==", 400),
        (&format!("Cookie: {}", "x".repeat(70_000)), 431),
        (&["A: b"; 200].join("\r\n"), 431),
    ] {
        let (head, ..) = exchange(&REQUEST.replace("Host", &format!("{header}\r\nHost")), &[]);
        assert!(head.starts_with(&format!("HTTP/1.1 {status} ")) && !head.contains("Extensions"), "{head}");
        let accepts =
            head.contains("Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\nSec-WebSocket-Protocol: mqtt\r\n");
        assert_eq!(accepts, status == 101, "{head}");
    }
}

#[test]
fn invalid_request_gets_a_response_with_the_cause() {
    for (valid, invalid, status, cause) in [
        ("Version: 13", "Version: 8", 426, "version \"8\""),
        ("GET", "POST", 400, "GET and HTTP/1.1"),
        ("HTTP/1.1", "HTTP/1.0", 400, "GET and HTTP/1.1"),
        ("Host", "X", 400, "lacks the header `Host`"),
        (": Upgrade", ": close", 400, "`Connection: Upgrade`"),
        ("ZQ==", "", 400, "16 bytes"),
        (": mqtt", ": chat", 400, "subprotocol"),
        ("GET", "\x10", 400, "plain MQTT"),
        ("GET", "\x16", 400, "TLS"),
    ] {
        let (head, body, _) = exchange(&REQUEST.replace(valid, invalid), &[]);
        assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{head}");
        assert!(head.contains("Sec-WebSocket-Version: 13\r\n"), "{head}");
        assert!(String::from_utf8_lossy(&body).contains(cause), "{cause}");
    }
}

#[test]
fn pings_between_fragments_and_the_close_are_answered() {
    let frames = [
        frame(0x02, b"ab"),
        frame(0x89, b"hi"),
        frame(0x80, b"c"),
        frame(0x88, b"\x03\xe9"),
        frame(0x82, b"late"),
    ];
    let (_, sent, payload) = exchange(REQUEST, &frames.concat());
    assert_eq!(payload, b"abc");
    assert_eq!(sent, b"\x8a\x02hi\x88\x02\x03\xe9");
}

#[test]
fn violation_closes_with_its_status_code_after_the_earlier_payload() {
    for (invalid, code) in [
        (frame(0x81, b"text"), 1003_u16),
        (b"\x82\x01x".to_vec(), 1002),
        (b"\x82\xff\x80\0\0\0\0\0\0\0mask".to_vec(), 1002),
        (frame(0xC2, b"compressed"), 1002),
        (frame(0x83, b""), 1002),
        (frame(0x80, b"x"), 1002),
        ([frame(0x02, b""), frame(0x82, b"x")].concat(), 1002),
        (frame(0x09, b""), 1002),
        (frame(0x89, &[0; 126]), 1002),
        (frame(0x88, b"\x03"), 1002),
        (frame(0x88, b"\x03\xed"), 1002),
        (frame(0x88, b"\x03\xe8\xff"), 1007),
    ] {
        let (_, sent, payload) = exchange(REQUEST, &[&frame(0x82, b"ok")[..], &invalid].concat());
        assert_eq!(payload, b"ok", "{invalid:?}");
        assert_eq!(sent, [[0x88, 2], code.to_be_bytes()].concat(), "{invalid:?}");
    }
}

#[test]
fn payload_is_passed_on_before_its_frame_ends() {
    assert_eq!(exchange(REQUEST, b"\x82\xff\0\0\x01\0\0\0\0\0\0\0\0\0start").2, b"start");
}

#[test]
fn client_that_reads_no_pongs_is_not_read() {
    let (mut client, server) = duplex(1_024);
    block_on(client.write_all(REQUEST.as_bytes())).expect("open");
    let mut server = block_on(upgrade(server)).expect("valid");
    let is_blocked = (0..100).any(|_| {
        assert!(server.read(&mut [0; 1_024]).now_or_never().is_none());
        client.write_all(&frame(0x89, &[0; 125])).now_or_never().is_none()
    });
    assert!(is_blocked);
}

proptest! {
    #[test]
    fn decoding_does_not_depend_on_read_boundaries(
        payloads in vec(vec(any::<u8>(), 0..200), 0..5),
        tail in vec(any::<u8>(), 0..20),
        read_bytes in 1..40_usize,
    ) {
        let frames = payloads.iter().flat_map(|payload| [frame(0x82, payload), frame(0x89, b"ping")]);
        let stream: Vec<u8> = frames.flatten().chain(tail).collect();
        let decode = |read_bytes| {
            let (mut decoder, mut payload, mut pings) = (FrameDecoder::default(), Vec::new(), Vec::new());
            for chunk in stream.clone().chunks_mut(read_bytes) {
                let count = decoder.decode(chunk, |ping| pings.extend_from_slice(ping));
                payload.extend_from_slice(&chunk[..count]);
            }
            (payload, pings, decoder.end())
        };
        let whole = decode(usize::MAX);
        assert!(whole.0.starts_with(&payloads.concat()));
        assert!(whole.1.starts_with(&b"ping".repeat(payloads.len())));
        assert_eq!(decode(read_bytes), whole);
    }
}
