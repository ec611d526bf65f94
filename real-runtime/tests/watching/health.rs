//! Tests `quorate health` against a mock node.

use super::node::Node;
use crate::support::{Ended, quorate, run};
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::time::{Duration, Instant};

fn health(url: &str) -> Ended {
    run(quorate().args(["health", "--url", url]))
}

#[test]
fn a_node_that_can_serve_is_ready() {
    let node = Node::start(|_| (200, "ready\n".to_owned()));
    let folder = tempfile::tempdir().expect("there is room for a folder");
    let token = folder.path().join("token");
    fs::write(&token, "secret\n").expect("the folder is writable");
    let ended = run(quorate().args(["health", "--url", &node.url(), "--token-file"]).arg(token));
    assert_eq!((ended.status.code(), &*ended.stdout, &*ended.stderr), (Some(0), "ready\n", ""));
    let heads = node.heads();
    assert!(heads[0].starts_with("GET /ready HTTP/1.1\n"), "{heads:?}");
    assert!(heads[0].contains("authorization: Bearer secret\n"), "{heads:?}");
}

#[test]
fn unready_node_is_reported_with_a_one_line_reason() {
    for (status, body, expected) in [
        (503, "3 shards have no leader\nmore", "not ready: 3 shards have no leader"),
        (503, "\u{1b}[2J", "not ready: \\u{1b}[2J"),
        (503, "", "returned 503 without a reason; check the node's log"),
        (404, "what?", "returned 404 for /ready; is that the address of `monitoring.listen`?"),
    ] {
        let node = Node::start(move |_| (status, body.to_owned()));
        let ended = health(&node.url());
        assert!(ended.sentence(1).ends_with(expected), "{ended:?}");
    }
}

#[test]
fn unreachable_or_silent_node_fails_within_three_seconds() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("there is a free port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let begun = Instant::now();
    let silent = health(&url);
    assert!(silent.sentence(1).contains("did not respond within 2.5 s"), "{silent:?}");
    assert!(begun.elapsed() < Duration::from_secs(3), "{:?}", begun.elapsed());
    drop(listener);
    let gone = health(&url);
    assert!(
        gone.sentence(1).contains("cannot query") && gone.sentence(1).contains("Connection refused"),
        "{gone:?}"
    );
    let wrong = health("ftp://here");
    assert!(wrong.sentence(1).contains("does not start with http://"), "{wrong:?}");
}
