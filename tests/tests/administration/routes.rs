//! Calls every route without a credential, with the read-only token, and from a foreign origin.

use super::{ADMIN, MONITOR, get, start};
use serde_json::{Value, json};
use std::io::Write as _;
use std::net::SocketAddr;
use tests::{Client, ConnectExt as _, dial, http, poll_until, v3};

/// The headers of a browser's cross-site request, without and with fetch metadata.
const FOREIGN: [&str; 2] = [
    "Origin: https://other.example\r\n",
    "Origin: https://other.example\r\nSec-Fetch-Site: cross-site\r\nContent-Type: text/plain\r\n",
];

/// A route with a valid request.
#[derive(Debug)]
struct RouteCase {
    method: String,
    /// The method and path, as in the audit log.
    name: String,
    target: String,
    body: &'static str,
    needs_admin: bool,
    /// Whether the request is known to be valid. Other routes get an empty request.
    is_valid: bool,
}

/// The query and body of a request that would read or change the test's state.
fn example(method: &str, path: &str) -> Option<(&'static str, &'static str)> {
    Some(match (method, path) {
        ("GET", "/client") => ("?id=online", ""),
        (_, "/session") => ("?id=offline", ""),
        ("GET", "/trace") => ("?client=online", ""),
        ("GET", "/retained/message") => ("?topic=kept", ""),
        ("GET", "/acl/test") => ("?user=alice&topic=kept", ""),
        ("DELETE", "/retained") => ("?filter=%23", ""),
        ("POST", "/clients/kick") => ("", r#"{"client": "online"}"#),
        ("POST", "/publish") => {
            ("", r#"{"topic": "kept", "payload": "secret-payload", "qos": 1, "retain": true}"#)
        }
        ("POST", "/bans") => ("", r#"{"client": "banned"}"#),
        _ => return None,
    })
}

fn documented_routes(node: SocketAddr) -> Vec<RouteCase> {
    let mut routes = Vec::new();
    for (path, operations) in get(node, "openapi.json")["paths"].as_object().expect("paths") {
        for (method, operation) in operations.as_object().expect("operations") {
            let method = method.to_uppercase();
            let example = example(&method, path);
            let (query, body) = example.unwrap_or_default();
            let parameters = operation["parameters"].as_array().map_or(&[][..], Vec::as_slice);
            let needs_admin = operation["security"] == json!([{ "admin": [] }]);
            assert!(needs_admin || method == "GET", "{method} {path} must need the admin token");
            routes.push(RouteCase {
                name: format!("{method} /api/v1{path}"),
                target: format!("/api/v1{path}{query}"),
                body,
                needs_admin,
                is_valid: example.is_some()
                    || method == "GET" && parameters.iter().all(|one| one["required"] == false),
                method,
            });
        }
    }
    assert!(routes.len() >= 20, "{routes:?}");
    routes
}

fn state(node: SocketAddr) -> [Value; 7] {
    let mut sessions = get(node, "sessions");
    for session in sessions["items"].as_array_mut().expect("sessions") {
        // This time is derived from two clocks, so it varies by a millisecond.
        session["offline_since_ms"].take();
    }
    let [mut retained, subscriptions, users, acl, bans, limits] =
        ["retained", "subscriptions", "users", "acl", "bans", "limits"].map(|path| get(node, path));
    for message in retained["items"].as_array_mut().expect("messages") {
        // The age grows by itself. `arrived_ms` is still compared.
        message["age_s"].take();
    }
    [sessions, retained, subscriptions, users, acl, bans, limits]
}

#[test]
fn every_route_checks_the_credential_and_the_origin_and_records_writes() {
    let nodes = start(1);
    let node = nodes.http_address(1);
    nodes.succeed("archive --config 1.toml add kept");
    Client::connect(nodes.address(1), v3("offline").durable()).subscribe("kept");
    poll_until(|| get(node, "session?id=offline"), |session| session["offline_since_ms"].is_u64());
    let mut online = Client::connect(nodes.address(1), v3("online").durable());
    online.publish_retained("kept", &"x".repeat(200));
    let (routes, before) = (documented_routes(node), state(node));
    let status = |method: &str, target: &str, headers: &str, body: &str| {
        // A trace never ends, so this test cannot wait for complete responses.
        let (mut stream, length) = (dial(node), body.len());
        let head = format!("{method} {target} HTTP/1.1\r\nHost: {node}\r\nContent-Length: {length}\r\n");
        stream.write_all(format!("{head}{headers}\r\n{body}").as_bytes()).expect("the node reads");
        let response = http::HttpMessage::read(stream).expect("the node responds");
        let head = response.head.to_lowercase();
        assert!(!head.contains("access-control-"), "no other origin may read {target}");
        response.status()
    };
    let call = |route: &RouteCase, headers: &str| status(&route.method, &route.target, headers, route.body);

    for route in &routes {
        assert_eq!(call(route, ""), 401, "{route:?}");
    }
    for route in &routes {
        assert_eq!(call(route, "Authorization: Bearer wrong-0123456789abcdef\r\n"), 401, "{route:?}");
        let expected = if route.needs_admin {
            403
        } else if route.is_valid {
            200
        } else {
            400
        };
        assert_eq!(call(route, MONITOR), expected, "{route:?}");
        for origin in FOREIGN {
            for token in ["", MONITOR, ADMIN] {
                assert_eq!(call(route, &format!("{origin}{token}")), 403, "{route:?} {origin}{token}");
            }
            assert_ne!(status("OPTIONS", &route.target, origin, ""), 200, "{route:?}");
        }
    }
    let open = ["/", "/health", "/ready"].map(|path| (path, 200));
    let guarded = [
        "/metrics",
        "/api/cluster",
        "/api/clients",
        "/api/sessions",
        "/api/topics",
        "/api/events",
        "/api/trace?client=a",
    ];
    for (path, anonymous) in open.into_iter().chain(guarded.map(|path| (path, 401))) {
        for origin in ["", FOREIGN[1]] {
            for (token, expected) in [("", anonymous), (MONITOR, 200), (ADMIN, 200)] {
                let headers = format!("{origin}{token}");
                let expected = if origin.is_empty() || anonymous == 200 { expected } else { 403 };
                assert_eq!(status("GET", path, &headers, ""), expected, "{path} {headers}");
                assert_eq!(status("POST", path, &headers, ""), 405, "{path} {headers}");
            }
        }
    }
    online.ping();
    assert_eq!(state(node), before);

    let (queued, retained) =
        (&get(node, "session?id=offline")["queued"][0], get(node, "retained/message?topic=kept"));
    assert_eq!(
        (&queued["bytes"], &queued["text"], &queued["payload_base64"]),
        (&json!(200), &Value::Null, &Value::Null)
    );
    assert_eq!((&retained["text"], &retained["payload_base64"]), (&json!("x".repeat(100)), &Value::Null));

    let writes: Vec<&RouteCase> = routes.iter().filter(|route| route.needs_admin).collect();
    let mut expected: Vec<(&str, u16)> = writes.iter().map(|route| (&*route.name, 401)).collect();
    for route in &writes {
        let status = call(route, ADMIN);
        assert!(status == 200 || !route.is_valid && ![401, 403].contains(&status), "{route:?}: {status}");
        expected.push((&route.name, status));
    }
    assert_ne!(state(node), before);
    let audit = poll_until(
        || nodes.read("audit-1"),
        |audit| {
            let records: Vec<Value> =
                audit.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
            let has = |(name, status): &(&str, u16)| {
                records.iter().any(|record| record["request"] == *name && record["status"] == *status)
            };
            expected.iter().all(has)
        },
    );
    assert!(!audit.contains("secret-payload") && !audit.contains("0123456789abcdef"), "{audit}");
    assert!(audit.contains("\"suppressed\""), "the audit log must rate-limit refused requests: {audit}");
}

#[test]
fn invalid_requests_are_refused_with_a_reason() {
    let nodes = start(1);
    for (method, path, body, status, reason) in [
        ("GET", "clients?address=lab", "", 400, "IP address"),
        ("GET", "clients?sort=size", "", 400, "bytes_sent"),
        ("GET", "sessions?limit=1001", "", 400, "1000"),
        ("GET", "client?id=nobody", "", 404, "no connected client"),
        ("GET", "retained?filter=%23/a", "", 400, "filter"),
        ("GET", "retained/message?topic=a/%2B", "", 400, "topic"),
        ("DELETE", "retained", "", 400, "filter"),
        ("DELETE", "retained?filter=", "", 400, "filter"),
        ("DELETE", "retained?filter=nothing", "", 404, "no retained message"),
        ("DELETE", "session/dead-letters?id=nobody", "", 404, "no dead letter"),
        ("DELETE", "session?id=nobody", "", 404, "no session"),
        ("POST", "clients/kick", "{}", 400, "select"),
        ("POST", "publish", r#"{"topic": "a"}"#, 400, "payload"),
        ("POST", "publish", r#"{"topic": "a", "payload_base64": "?"}"#, 400, "payload_base64"),
        ("POST", "publish", r#"{"topic": "a", "payload": "", "qos": 3}"#, 400, "qos"),
        ("POST", "publish", r#"{"topic": "$SYS/a", "payload": "1"}"#, 400, "reserved"),
    ] {
        let response = http::request(nodes.http_address(1), method, &format!("/api/v1/{path}"), ADMIN, body);
        let has_reason = response.json()["error"].as_str().is_some_and(|error| error.contains(reason));
        assert!(response.status() == status && has_reason, "{method} {path}: {response:?}");
    }
}
