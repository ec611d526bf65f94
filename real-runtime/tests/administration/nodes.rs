//! Nodes with both tokens, an audit log and HTTPS, and a minimal HTTP client for them.

use crate::support::{Ended, LONG, Running, dial, free_address, quorate, run};
use serde_json::Value;
use std::fmt::Debug;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use std::{fs, thread};
use tempfile::TempDir;

pub(super) const MONITOR: &str = "Authorization: Bearer monitor-0123456789abcdef\r\n";
pub(super) const ADMIN: &str = "Authorization: Bearer admin-0123456789abcdef\r\n";

pub(super) struct Node {
    pub(super) mqtt: SocketAddr,
    pub(super) http: SocketAddr,
    pub(super) https: SocketAddr,
    pub(super) process: Running,
}

/// Node N has the files `N.toml` and `audit-N`.
pub(super) struct Nodes {
    pub(super) nodes: Vec<Node>,
    pub(super) folder: TempDir,
}

#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: u16,
    /// The headers, in lower case.
    pub(super) head: String,
    /// Null for a stream, and for a body that is not JSON.
    pub(super) json: Value,
}

impl Nodes {
    /// Starts a cluster, or a standalone node if `count` is 1.
    pub(super) fn start(count: usize) -> Self {
        let mut nodes =
            Nodes { nodes: Vec::new(), folder: tempfile::tempdir().expect("a temporary directory") };
        nodes.succeed("certs certs node,127.0.0.1");
        nodes.write("monitoring-token", "monitor-0123456789abcdef");
        nodes.write("admin-token", "admin-0123456789abcdef");
        let addresses: Vec<_> = (0..count).map(|_| [(); 3].map(|()| free_address())).collect();
        let member = |(node, [peers, ..]): (u32, &[SocketAddr; 3])| {
            format!("{{ node = {node}, address = '{peers}' }}")
        };
        let members = (1..).zip(&addresses).map(member).collect::<Vec<_>>().join(", ");
        for (node, [peers, http, https]) in (1..).zip(&addresses) {
            let mut text = format!(
                "listen = ['127.0.0.1:0']\ndata = 'data-{node}'\naudit_file = 'audit-{node}'\n\
                 [tls]\nlisten = ['127.0.0.1:0']\ncertificate = 'certs/node.crt'\nkey = 'certs/node.key'\n\
                 [monitoring]\nlisten = ['{http}']\nlisten_tls = ['{https}']\ntoken_file = 'monitoring-token'\n\
                 [admin]\ntoken_file = 'admin-token'\n"
            );
            if count > 1 {
                text += &format!(
                    "[cluster]\nname = 'lab'\nnode = {node}\nshards = 6\nlisten = '{peers}'\nmembers = [{members}]\n"
                );
            }
            nodes.write(&format!("{node}.toml"), &text);
        }
        for (node, [_, http, https]) in (1..).zip(addresses) {
            let config = nodes.folder.path().join(format!("{node}.toml"));
            let mut process = Running::start(quorate().args(["serve", "--config"]).arg(config));
            nodes.nodes.push(Node { mqtt: process.address(), http, https, process });
        }
        for node in &mut nodes.nodes {
            if count > 1 {
                node.process.line("cluster ready");
            }
            eventually(|| node.request("GET", "/ready", "", "").status, |status| *status == 200);
        }
        nodes
    }

    pub(super) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.folder.path().join(name), content).expect("writable");
    }

    /// Runs `quorate` with the arguments in `line`, which spaces separate.
    pub(super) fn run(&self, line: &str) -> Ended {
        run(quorate().args(line.split(' ')).current_dir(self.folder.path()))
    }

    pub(super) fn succeed(&self, line: &str) -> String {
        let ended = self.run(line);
        assert!(ended.status.success(), "{line}: {ended:?}");
        ended.stdout
    }
}

impl Node {
    /// Sends a request. Each of `headers` ends with CRLF.
    pub(super) fn request(&self, method: &str, path: &str, headers: &str, body: &str) -> Response {
        let mut stream = dial(self.http);
        let (host, length) = (self.http, body.len());
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {length}\r\n{headers}\r\n{body}"
        );
        stream.write_all(request.as_bytes()).expect("the node reads");
        let (mut reader, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(reader.read_line(&mut head).expect("a response"), 0, "{method} {path}: {head}");
        }
        let head = head.to_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body).expect("a body");
        let json = serde_json::from_slice(&body).unwrap_or_default();
        Response { status: head[9..12].parse().expect("a status"), head, json }
    }

    /// Reads a route below `/api/v1` with the monitoring token.
    pub(super) fn get(&self, path: &str) -> Value {
        self.request("GET", &format!("/api/v1/{path}"), MONITOR, "").json
    }
}

/// Polls until `is_done` accepts the result, and returns that result.
#[track_caller]
pub(crate) fn eventually<T: Debug>(mut poll: impl FnMut() -> T, is_done: impl Fn(&T) -> bool) -> T {
    let started = Instant::now();
    loop {
        let result = poll();
        if is_done(&result) {
            return result;
        }
        assert!(started.elapsed() < LONG, "still {result:?}");
        thread::sleep(Duration::from_millis(100));
    }
}
