//! A minimal HTTP client and a mock HTTP server.

use crate::dial;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::thread;

/// A request or a response.
#[derive(Debug)]
pub struct Message {
    /// The first line and the headers. Each line ends with `\n`.
    pub head: String,
    /// Empty if the message has no `Content-Length`.
    pub body: Vec<u8>,
}

impl Message {
    /// Reads one message.
    pub fn read(stream: impl Read) -> io::Result<Self> {
        let (mut reader, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            if reader.read_line(&mut head)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let length = |line: &str| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok();
        let mut body = vec![0; head.lines().find_map(length).unwrap_or(0)];
        reader.read_exact(&mut body)?;
        Ok(Message { head: head.replace('\r', ""), body })
    }

    /// The path of a request.
    pub fn path(&self) -> &str {
        self.head.split(' ').nth(1).unwrap_or_default()
    }

    /// The status code of a response.
    pub fn status(&self) -> u16 {
        self.head[9..12].parse().expect("a response begins with a status line")
    }

    /// The parsed body. Null if it is not JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

/// Sends a request, and returns the response. Each of the `headers` ends with CRLF.
pub fn request(to: SocketAddr, method: &str, path: &str, headers: &str, body: &str) -> Message {
    let (mut stream, length) = (dial(to), body.len());
    let text =
        format!("{method} {path} HTTP/1.1\r\nHost: {to}\r\nContent-Length: {length}\r\n{headers}\r\n{body}");
    stream.write_all(text.as_bytes()).expect("the server reads the request");
    Message::read(stream).unwrap_or_else(|error| panic!("{method} {path}: {error}"))
}

/// Sends a GET request on `stream`, and returns the body of the response.
pub fn get(mut stream: impl Read + Write, path: &str) -> String {
    let text = format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n");
    stream.write_all(text.as_bytes()).expect("the server reads the request");
    let response = io::read_to_string(stream).expect("the server responds");
    response.split_once("\r\n\r\n").expect("the response has a body").1.to_owned()
}

/// The value of the metric `name`, including its labels, in the body of `/metrics`.
pub fn metric(metrics: &str, name: &str) -> Option<usize> {
    metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// A mock server. It listens until the test process exits.
pub struct MockServer {
    /// The address on 127.0.0.1.
    pub address: SocketAddr,
    /// The requests that the server has received.
    pub requests: Receiver<Message>,
}

impl MockServer {
    /// Starts a server. `respond` maps a request's path to the status and the body of the response.
    pub fn start(respond: impl Fn(&str) -> (u16, String) + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("127.0.0.1 has a free port");
        let address = listener.local_addr().expect("the socket is bound");
        let (sender, requests) = mpsc::channel();
        let serve = Arc::new(move |mut stream: TcpStream| {
            let request = Message::read(&stream)?;
            let (status, body) = respond(request.path());
            // Sending fails if the test has ended and dropped the receiver.
            sender.send(request).map_err(io::Error::other)?;
            let headers = "Content-Type: text/html; charset=utf-8\r\nConnection: close";
            write!(
                stream,
                "HTTP/1.1 {status} Mock\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            )
        });
        thread::spawn(move || {
            // A browser also opens connections that stay idle. An error ends only its own connection.
            for stream in listener.incoming().map_while(Result::ok) {
                let serve = serve.clone();
                thread::spawn(move || serve(stream));
            }
        });
        MockServer { address, requests }
    }

    /// The URL of the server, without a path.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}
