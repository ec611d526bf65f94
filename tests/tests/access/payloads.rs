//! Live and retained payloads need the same permission as archived ones.

use quorate_admin::admin_api::client::HttpClient;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use tests::{Client, Cluster, TIMEOUT, Workdir, block_on, http, sources, v5};
use tokio::time::timeout;

const MONITOR: &str = "Authorization: Bearer monitor-0123456789abcdef\r\n";
const CONFIG: &str = "admin.token_file = 'admin-token'
monitoring = { listen = ['{http}'], token_file = 'monitoring-token' }
acl = [
    { access = 'allow', action = 'all', filter = 'lab/open' },
    { access = 'allow', action = 'publish', filter = 'lab/#' },
]";
const TOPICS: [&str; 2] = ["lab/open", "lab/private"];

/// The first traced message on `topic`.
fn traced(address: SocketAddr, route: &str, topic: &str, token_file: &Path) -> String {
    let client = HttpClient::new(&address.to_string()).unwrap().with_token_file(token_file).unwrap();
    let mut message = None;
    let mut on_line = |line: &[u8]| {
        message = Some(String::from_utf8_lossy(line).into_owned()).filter(|line| line.contains("PUBLISH"));
        message.is_none()
    };
    let path = format!("{route}?topic={topic}");
    let trace = async { timeout(TIMEOUT, client.stream_lines(&path, TIMEOUT, &mut on_line)).await };
    block_on(trace).unwrap().unwrap();
    message.expect("the trace has a message")
}

/// Whether each route that can show the payload of `topic` does so.
fn shown(address: SocketAddr, topic: &str, token_file: &Path) -> Vec<bool> {
    let token = format!("Authorization: Bearer {}", sources::read(token_file));
    let paths = [
        format!("/api/topics?search={topic}"),
        format!("/api/v1/retained?filter={topic}"),
        format!("/api/v1/retained/message?topic={topic}"),
        format!("/api/v1/topics?search={topic}"),
        format!("/api/v1/topic?topic={topic}"),
    ];
    let bodies = paths.map(|path| {
        let response = http::request(address, "GET", &path, &token, "");
        assert_eq!(response.status(), 200, "{path}");
        response.json().to_string()
    });
    let traces = ["/api/trace", "/api/v1/trace"].map(|route| traced(address, route, topic, token_file));
    bodies.iter().chain(&traces).map(|body| body.contains("subject-17")).collect()
}

#[test]
fn the_monitoring_token_reads_only_the_payloads_of_an_anonymous_client() {
    let dir = Workdir::new();
    dir.write("admin-token", "admin-0123456789abcdef");
    dir.write("monitoring-token", "monitor-0123456789abcdef");
    let nodes = Cluster::builder(3).dir(&dir).shards(2).config(CONFIG).start();
    let mut sensor = Client::when_available(nodes.address(1), &v5("sensor"));
    let mut publish = move || TOPICS.iter().for_each(|topic| sensor.publish_retained(topic, "subject-17"));
    publish();
    let (address, is_done) = (nodes.http_address(2), AtomicBool::new(false));
    let found = thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                publish();
            }
        });
        let files = ["monitoring-token", "admin-token"].map(|name| dir.path(name));
        let reader = scope.spawn(move || files.map(|file| TOPICS.map(|topic| shown(address, topic, &file))));
        let found = reader.join();
        is_done.store(true, Ordering::Relaxed);
        found.unwrap()
    });
    assert_eq!(found, [[[true; 7], [false; 7]], [[true; 7], [true; 7]]]);

    // The first user ends anonymous access.
    nodes.succeed_with_input("users add alice --yes --stdin --config 2.toml", "wonder\n");
    let message =
        http::request(address, "GET", "/api/v1/retained/message?topic=lab/open", MONITOR, "").json();
    assert!(message["text"].is_null() && message["bytes"] == 10, "{message}");
}
