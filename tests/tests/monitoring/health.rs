//! Tests `quorate health` against a mock node.

use std::time::{Duration, Instant};
use tests::http::MockServer;
use tests::{FinishedProcess, Workdir, bind_loopback};

fn health(url: &str) -> FinishedProcess {
    Workdir::new().run(&format!("health --url {url}"))
}

#[test]
fn a_node_that_can_serve_is_ready() {
    let node = MockServer::start(|_| (200, "ready\n".to_owned()));
    let dir = Workdir::new();
    dir.write("token", "secret\n");
    let finished = dir.run(&format!("health --url {} --token-file token", node.url()));
    assert_eq!((finished.status.code(), &*finished.stdout, &*finished.stderr), (Some(0), "ready\n", ""));
    let head = node.requests.try_recv().expect("the command has sent a request").head;
    assert!(head.starts_with("GET /ready HTTP/1.1\n"), "{head}");
    assert!(head.contains("authorization: Bearer secret\n"), "{head}");
}

#[test]
fn unready_node_is_reported_with_a_one_line_reason() {
    for (status, body, expected) in [
        (503, "3 shards have no leader\nmore", "not ready: 3 shards have no leader"),
        (503, "\u{1b}[2J", "not ready: \\u{1b}[2J"),
        (503, "", "returned 503 without a reason; check the node's log"),
        (404, "what?", "returned 404 for /ready; is that the address of `monitoring.listen`?"),
    ] {
        let node = MockServer::start(move |_| (status, body.to_owned()));
        let finished = health(&node.url());
        assert!(finished.error(1).ends_with(expected), "{finished:?}");
    }
}

#[test]
fn unreachable_or_silent_node_fails_within_three_seconds() {
    let (listener, address) = bind_loopback();
    let url = format!("http://{address}");
    let (dir, start) = (Workdir::new(), Instant::now());
    let silent = dir.run(&format!("health --url {url}"));
    silent.assert_error(1, "did not respond within 2.5 s");
    assert!(start.elapsed() < Duration::from_secs(3), "{:?}", start.elapsed());
    drop(listener);
    let gone = health(&url);
    assert!(
        gone.error(1).contains("cannot query") && gone.error(1).contains("Connection refused"),
        "{gone:?}"
    );
    health("ftp://here").assert_error(1, "does not start with http://");
}
