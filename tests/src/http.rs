//! Blocking requests with the admin API's client, and a mock HTTP server.

use crate::{TIMEOUT, bind_loopback, block_on};
use http::header::HOST;
use http::request::Builder;
use http::{HeaderMap, Request};
use quorate_admin::admin_api::client;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use tokio::time::timeout;

/// A request to a mock server, or the response to a malformed request.
#[derive(Debug)]
pub struct HttpMessage {
    /// The first line and the headers. Each line ends with `\n`.
    pub head: String,
    /// Empty if the message has no `Content-Length`.
    pub body: Vec<u8>,
}

impl HttpMessage {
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
        Ok(HttpMessage { head: head.replace('\r', ""), body })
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

/// A complete response.
#[derive(Debug)]
pub struct Response {
    /// The headers, whose names are in lower case.
    pub headers: HeaderMap,
    response: client::HttpResponse,
}

impl Response {
    /// The status code.
    pub fn status(&self) -> u16 {
        self.response.status.as_u16()
    }

    /// The body.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.response.body).into_owned()
    }

    /// The parsed body. Null if it is not JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.response.body).unwrap_or_default()
    }
}

/// Sends a request, and returns the response. `headers` has one header on each line.
pub fn request(to: SocketAddr, method: &str, path: &str, headers: &str, body: &str) -> Response {
    let request = Request::builder().method(method).uri(path);
    let headers = headers.lines().map(|line| line.split_once(": ").expect("a header has a value"));
    send(to, headers.fold(request, |request, (name, value)| request.header(name, value)), body)
}

/// The body of the response to a GET request.
pub fn get(to: SocketAddr, path: &str) -> String {
    send(to, Request::get(path), "").text()
}

/// Adds `Host` and the `body` to `request`, sends it, and returns the response.
pub fn send(to: SocketAddr, request: Builder, body: &str) -> Response {
    let request = request.header(HOST, to.to_string()).body(body.to_owned().into());
    let request = request.expect("the request is valid");
    let name = format!("{} {}", request.method(), request.uri());
    let (headers, response) = block_on(async {
        let stream = tokio::net::TcpStream::connect(to).await.expect("the address accepts connections");
        let result = timeout(TIMEOUT, client::send_once(stream, request)).await;
        result.expect(&name).unwrap_or_else(|error| panic!("{name}: {error}"))
    });
    Response { headers, response }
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
    pub requests: Receiver<HttpMessage>,
}

impl MockServer {
    /// Starts a server. `respond` maps a request's path to the status and the body of the response.
    pub fn start(respond: impl Fn(&str) -> (u16, String) + Send + Sync + 'static) -> Self {
        let (listener, address) = bind_loopback();
        let (sender, requests) = mpsc::channel();
        let serve = Arc::new(move |mut stream: TcpStream| {
            let request = HttpMessage::read(&stream)?;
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
