//! Parses the PROXY protocol, versions 1 and 2, in which a load balancer starts each connection
//! with the address of the real client.
//!
//! ```text
//! version 1     PROXY TCP4 192.0.2.7 192.0.2.1 51000 1883\r\n   the client's address is first
//! version 2     12 bytes   \r\n\r\n\0\r\nQUIT\n
//!               1 byte     0x20: from the proxy (LOCAL)   0x21: for a client (PROXY)
//!               1 byte     0x11: TCP over IPv4   0x21: TCP over IPv6   others: no usable address
//!               2 bytes    length of the rest, big-endian
//!               addresses, then ports: source, destination
//!               TLVs, which can describe the client's certificate
//! ```

pub(super) mod listener;
mod tlv;

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use tokio::io::{AsyncRead, AsyncReadExt as _};

const SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
/// Maximum length of a version 1 header, including CRLF.
const LINE_BYTES_MAX: usize = 107;
/// Limit on the variable part of a version 2 header: the addresses plus TLVs, such as a certificate
/// name.
const REST_BYTES_MAX: usize = 4 << 10;

/// The contents of a PROXY header.
#[derive(Default)]
struct ProxyHeader {
    /// `None` if the header has no IP address or the connection is empty, as with a health check.
    client: Option<SocketAddr>,
    /// The encoded TLVs of a version 2 header for a client.
    tlvs: Vec<u8>,
}

impl From<Option<SocketAddr>> for ProxyHeader {
    fn from(client: Option<SocketAddr>) -> Self {
        ProxyHeader { client, tlvs: Vec::new() }
    }
}

/// The reason why a PROXY protocol header was rejected.
#[derive(Debug, thiserror::Error)]
enum ProxyHeaderError {
    #[error(
        "the peer is listed in `proxy.from` or `listener.proxy_from` but sent no PROXY header; enable the \
         PROXY protocol on the peer, or remove its address from the list"
    )]
    Missing,
    #[error("the listener requires a certificate from a proxy, but the peer is not in its `proxy_from`")]
    NotProxy,
    #[error("the PROXY header has {0} bytes, but the limit is {REST_BYTES_MAX}")]
    TooLong(usize),
    #[error("the PROXY header is too short for its address family")]
    TooShort,
    #[error("the PROXY header has the unknown version or command {0:#04x}")]
    UnknownCommand(u8),
    #[error("the PROXY header has no line end within {LINE_BYTES_MAX} bytes")]
    Unterminated,
    #[error("the PROXY header is malformed: {0:?}")]
    Malformed(String),
    #[error("the peer closed the connection in the middle of the PROXY header")]
    Truncated,
    #[error("cannot read the PROXY header: {0}")]
    Io(io::Error),
}

/// Reads the PROXY header and no bytes beyond it.
///
/// # Errors
/// If the header is missing, malformed or truncated.
async fn read_header(stream: &mut (impl AsyncRead + Unpin)) -> Result<ProxyHeader, ProxyHeaderError> {
    let mut start = [0; SIGNATURE.len()];
    match stream.read(&mut start[..1]).await {
        // Closed without any data: a TCP health check.
        Ok(0) => return Ok(ProxyHeader::default()),
        Ok(_) => stream.read_exact(&mut start[1..]).await.map_err(read_error)?,
        Err(error) => return Err(read_error(error)),
    };
    if start == SIGNATURE {
        return version_2(stream).await;
    }
    match start.strip_prefix(b"PROXY ") {
        Some(line) => version_1(stream, line.to_vec()).await.map(ProxyHeader::from),
        None => Err(ProxyHeaderError::Missing),
    }
}

async fn version_2(stream: &mut (impl AsyncRead + Unpin)) -> Result<ProxyHeader, ProxyHeaderError> {
    let mut head = [0; 4];
    stream.read_exact(&mut head).await.map_err(read_error)?;
    let [command, family, high, low] = head;
    let count = usize::from(u16::from_be_bytes([high, low]));
    if count > REST_BYTES_MAX {
        return Err(ProxyHeaderError::TooLong(count));
    }
    let mut rest = vec![0; count];
    stream.read_exact(&mut rest).await.map_err(read_error)?;
    let short = || ProxyHeaderError::TooShort;
    let (client, address_bytes) = match (command, family) {
        (0x21, 0x11) => {
            let (source, ports) = rest.split_at_checked(8).ok_or_else(short)?;
            let source = source.first_chunk::<4>().ok_or_else(short)?;
            (Some(SocketAddr::new(Ipv4Addr::from(*source).into(), port(ports).ok_or_else(short)?)), 12)
        }
        (0x21, 0x21) => {
            let (source, ports) = rest.split_at_checked(32).ok_or_else(short)?;
            let source = source.first_chunk::<16>().ok_or_else(short)?;
            (Some(SocketAddr::new(Ipv6Addr::from(*source).into(), port(ports).ok_or_else(short)?)), 36)
        }
        // The client reached the proxy through a Unix socket.
        (0x21, 0x31) => (None, 216),
        (0x20 | 0x21, _) => return Ok(ProxyHeader::default()),
        _ => return Err(ProxyHeaderError::UnknownCommand(command)),
    };
    Ok(ProxyHeader { client, tlvs: rest.get(address_bytes..).unwrap_or_default().to_vec() })
}

/// The source port. `None` unless both ports are present.
fn port(ports: &[u8]) -> Option<u16> {
    ports.first_chunk::<4>().map(|[high, low, ..]| u16::from_be_bytes([*high, *low]))
}

/// Reads the rest of a version 1 header. `line` holds the bytes already read after the `PROXY`
/// keyword.
async fn version_1(
    stream: &mut (impl AsyncRead + Unpin),
    mut line: Vec<u8>,
) -> Result<Option<SocketAddr>, ProxyHeaderError> {
    // Read byte by byte, because the data after the line belongs to the client.
    while !line.ends_with(b"\r\n") {
        if line.len() + b"PROXY ".len() >= LINE_BYTES_MAX {
            return Err(ProxyHeaderError::Unterminated);
        }
        line.push(stream.read_u8().await.map_err(read_error)?);
    }
    let text = String::from_utf8_lossy(&line);
    let words: Vec<&str> = text.trim_end().split(' ').collect();
    let client = match words[..] {
        ["UNKNOWN", ..] => return Ok(None),
        ["TCP4" | "TCP6", source, _, port, _] => {
            source.parse::<IpAddr>().ok().zip(port.parse().ok()).map(SocketAddr::from)
        }
        _ => None,
    };
    client.map(Some).ok_or_else(|| ProxyHeaderError::Malformed(text.trim_end().to_owned()))
}

fn read_error(error: io::Error) -> ProxyHeaderError {
    match error.kind() {
        ErrorKind::UnexpectedEof => ProxyHeaderError::Truncated,
        _ => ProxyHeaderError::Io(error),
    }
}

#[cfg(test)]
mod tests {
    use super::{REST_BYTES_MAX, SIGNATURE, read_header};
    use tokio::runtime::Builder;

    /// Parses `bytes` and returns the client address and the number of unread bytes.
    fn read(mut bytes: &[u8]) -> (Result<Option<String>, String>, usize) {
        let runtime = Builder::new_current_thread().build().expect("a runtime");
        let header = runtime.block_on(read_header(&mut bytes)).map_err(|error| error.to_string());
        (header.map(|header| header.client.map(|client| client.to_string())), bytes.len())
    }

    fn version_2(command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
        let count = u16::try_from(rest.len()).expect("the length fits").to_be_bytes();
        [&SIGNATURE[..], &[command, family], &count, rest, b"next"].concat()
    }

    const V4: [u8; 12] = [192, 0, 2, 7, 192, 0, 2, 1, 0xC7, 0x38, 0x07, 0x5B];

    #[test]
    fn parses_client_address_without_reading_past_the_header() {
        let parsed = |client: &str| (Ok(Some(client.to_owned())), 4);
        assert_eq!(read(b"PROXY TCP4 192.0.2.7 192.0.2.1 51000 1883\r\nnext"), parsed("192.0.2.7:51000"));
        assert_eq!(read(b"PROXY TCP6 2001:db8::7 ::1 51000 1883\r\nnext"), parsed("[2001:db8::7]:51000"));
        assert_eq!(read(&version_2(0x21, 0x11, &V4)), parsed("192.0.2.7:51000"));
        let more = [&V4[..], &[0x04, 0, 3, 1, 2, 3]].concat();
        assert_eq!(read(&version_2(0x21, 0x11, &more)), parsed("192.0.2.7:51000"));
        let mut v6 = [0; 36];
        (v6[0], v6[1], v6[15], v6[33]) = (0x20, 0x01, 7, 9);
        assert_eq!(read(&version_2(0x21, 0x21, &v6)), parsed("[2001::7]:9"));
    }

    #[test]
    fn local_and_unknown_headers_have_no_client_address() {
        assert_eq!(read(&version_2(0x20, 0, &[])), (Ok(None), 4));
        assert_eq!(read(&version_2(0x20, 0x11, &V4)), (Ok(None), 4));
        assert_eq!(read(&version_2(0x21, 0x31, &[0; 216])), (Ok(None), 4), "a Unix socket");
        assert_eq!(read(b"PROXY UNKNOWN\r\nnext"), (Ok(None), 4));
        assert_eq!(read(b""), (Ok(None), 0));
    }

    #[test]
    fn malformed_headers_are_rejected_after_a_bounded_read() {
        let long = version_2(0x21, 0x11, &[0; REST_BYTES_MAX + 1]);
        let endless = [&b"PROXY TCP4 "[..], &[b'1'; 500]].concat();
        for (bytes, why) in [
            (&b"\x10\x0c\0\x04MQTT\x04\x02\0\x3c\0\0"[..], "sent no PROXY header"),
            (b"PROXY", "closed the connection"),
            (b"PROXY TCP4 1.2.3.4 1.2.3.4 1 1", "closed the connection"),
            (b"PROXY TCP4 lab 192.0.2.1 1 1\r\n", "is malformed: \"TCP4 lab"),
            (b"PROXY TCP4 1.2.3.4 1.2.3.4 1\r\n", "is malformed"),
            (b"PROXY UDP4 1.2.3.4 1.2.3.4 1 1\r\n", "is malformed"),
            (&endless, "no line end"),
            (&version_2(0x21, 0x11, &V4[..11]), "too short"),
            (&version_2(0x21, 0x21, &V4), "too short"),
            (&version_2(0x22, 0x11, &V4), "command 0x22"),
            (&version_2(0x11, 0x11, &V4), "command 0x11"),
            (&SIGNATURE, "closed the connection"),
            (&long, "the limit is 4096"),
        ] {
            let (client, left) = read(bytes);
            let refusal = client.expect_err("the input is malformed");
            assert!(refusal.contains(why), "{bytes:?}: {refusal}");
            assert!(bytes.len() - left <= 107 || refusal.contains("too short"), "{refusal}");
        }
    }
}
