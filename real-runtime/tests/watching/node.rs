//! A mock HTTP server with responses defined by the test.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

/// The status and body of a response.
pub(crate) type Answer = (u16, String);

/// A mock of a node's monitoring server. It listens until the test process exits.
pub(crate) struct Node {
    address: SocketAddr,
    /// The request line and headers of each request received.
    heads: Arc<Mutex<Vec<String>>>,
}

impl Node {
    /// Starts the server. `answer` maps each request path to its response, in request order.
    pub(crate) fn start(answer: impl Fn(&str) -> Answer + Send + 'static) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("there is a free port");
        let address = listener.local_addr().expect("it is bound");
        let heads = Arc::new(Mutex::new(Vec::new()));
        let asked = heads.clone();
        thread::spawn(move || {
            for stream in listener.incoming() {
                let stream = stream.expect("a connection");
                let head = head_of(&stream);
                let path = head.split(' ').nth(1).unwrap_or_default().to_owned();
                asked.lock().expect("no test panics with it").push(head);
                let (status, body) = answer(&path);
                let len = body.len();
                // The client may have gone away.
                let _ = write!(&stream, "HTTP/1.1 {status} So\r\ncontent-length: {len}\r\n\r\n{body}");
            }
        });
        Node { address, heads }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(crate) fn heads(&self) -> Vec<String> {
        self.heads.lock().expect("no test panics with it").clone()
    }
}

/// Reads the request line and the headers.
fn head_of(stream: &TcpStream) -> String {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    lines.take_while(|line| !line.is_empty()).fold(String::new(), |head, line| head + &line + "\n")
}
