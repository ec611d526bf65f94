//! Tests bridges and alert destinations that are set by command, reloaded from files, or inherited.

mod cluster;
mod single_node;

use std::iter;
use std::net::SocketAddr;
use std::time::Duration;
use tests::http::MockServer;
use tests::{Client, ConnectExt as _, Process, Workdir, eventually, poll_until, v3};

/// An alert takes up to 25 s to fire, and 10 s more if another member relays it.
const ALERT_TIMEOUT: Duration = Duration::from_secs(90);

/// A mock webhook, whose URL contains the word SECRET.
struct MockWebhook {
    url: String,
    server: MockServer,
}

impl MockWebhook {
    fn start() -> Self {
        let server = MockServer::start(|_| (200, String::new()));
        MockWebhook { url: format!("{}/SECRET", server.url()), server }
    }

    /// Waits for the start of an alert, and returns its text.
    fn await_alert(&self, alert: &str, about: &str) -> String {
        let mut bodies =
            iter::from_fn(|| Some(self.server.requests.recv_timeout(ALERT_TIMEOUT).ok()?.json()));
        let body =
            bodies.find(|body| body["alert"] == alert && body["about"] == about && body["state"] == "active");
        let body = body.unwrap_or_else(|| panic!("no {alert} for {about}"));
        body["text"].as_str().expect("the alert has a text").to_owned()
    }
}

/// A node as the remote broker, with a durable subscriber to `lab/#`. Its further options are `more`.
struct BridgeRemoteBroker {
    _node: Process,
    address: SocketAddr,
}

impl BridgeRemoteBroker {
    fn start(dir: &Workdir, more: &str) -> Self {
        dir.write("0.toml", format!("listen = ['127.0.0.1:0']\ndata = 'data-0'\n{more}"));
        let (_node, address) = dir.serve_node(0);
        Client::connect(address, v3("database").durable()).subscribe("lab/#");
        BridgeRemoteBroker { _node, address }
    }

    /// Waits for `payload` on `lab/a`. Earlier messages may be repeated before it.
    fn await_message(&self, payload: &str) {
        let mut subscriber = Client::connect(self.address, v3("database").durable());
        while subscriber.next_payload("lab/a") != payload {}
    }

    /// Publishes at the node with the file `config`, and waits for the message.
    fn expect_forwarding(&self, dir: &Workdir, config: &str, payload: &str) {
        eventually(|| {
            dir.run(&format!("publish lab/a {payload} --qos 1 --config {config}")).status.success()
        });
        self.await_message(payload);
    }
}

/// Waits until the only bridge is connected, and returns the node that runs it.
fn runner(dir: &Workdir, config: &str) -> u8 {
    let status = || dir.json(&format!("bridges --config {config}"))["items"][0].take();
    poll_until(status, |bridge| bridge["state"] == "connected")["node"]
        .as_u64()
        .expect("a node runs the bridge") as u8
}
