//! Tests bridges and alert destinations that are set by command, reloaded from files, or inherited.

mod cluster;
mod single_node;

use super::{Lab, eventually};
use crate::support::{Client, Running};
use serde_json::Value;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

/// An alert takes up to 25 s to fire, and 10 s more if another member relays it.
const ALERT_TIMEOUT: Duration = Duration::from_secs(90);

/// A mock webhook, whose URL contains the word SECRET.
struct Webhook {
    url: String,
    bodies: Receiver<Value>,
}

impl Webhook {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}/SECRET", listener.local_addr().expect("bound"));
        let (sender, bodies) = channel();
        thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = BufReader::new(stream.expect("a client"));
                let head = (&mut stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
                let lengths = head.filter_map(|line| {
                    line.to_lowercase().strip_prefix("content-length: ")?.parse::<usize>().ok()
                });
                let mut body = vec![0; lengths.sum()];
                let response = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
                // The sender may have been killed.
                if stream.read_exact(&mut body).and_then(|()| stream.get_mut().write_all(response)).is_ok()
                    && sender.send(serde_json::from_slice(&body).unwrap_or_default()).is_err()
                {
                    return;
                }
            }
        });
        Webhook { url, bodies }
    }

    /// Waits for the start of an alert, and returns its text.
    fn await_alert(&self, alert: &str, about: &str) -> String {
        loop {
            let body =
                self.bodies.recv_timeout(ALERT_TIMEOUT).unwrap_or_else(|_| panic!("no {alert} for {about}"));
            if body["alert"] == alert && body["about"] == about && body["state"] == "active" {
                return body["text"].as_str().expect("a text").to_owned();
            }
        }
    }
}

/// A node as the remote broker, with a durable subscriber to `lab/#`. Its further options are `more`.
struct Central {
    _node: Running,
    address: SocketAddr,
}

impl Central {
    fn start(lab: &Lab, more: &str) -> Self {
        lab.write("0.toml", &format!("listen = ['127.0.0.1:0']\ndata = 'data-0'\n{more}"));
        let (_node, address) = lab.serve(0);
        Client::connect(address, "database", false, None).0.subscribe("lab/#");
        Central { _node, address }
    }

    /// Waits for `payload` on `lab/a`. Earlier messages may be repeated before it.
    fn await_message(&self, payload: &str) {
        let mut subscriber = Client::connect(self.address, "database", false, None).0;
        while subscriber.message("lab/a") != payload {}
    }

    /// Publishes at the node with the file `config`, and waits for the message.
    fn expect_forwarding(&self, lab: &Lab, config: &str, payload: &str) {
        eventually(|| {
            lab.run(&format!("publish lab/a {payload} --qos 1 --config {config}")).status.success()
        });
        self.await_message(payload);
    }
}

/// Waits until the only bridge is connected, and returns the node that runs it.
fn runner(lab: &Lab, config: &str) -> usize {
    let mut bridge = Value::Null;
    eventually(|| {
        bridge = lab.json(&format!("bridges --config {config}"))["items"][0].take();
        bridge["state"] == "connected"
    });
    bridge["node"].as_u64().expect("a node") as usize
}
