//! Posts to scripted HTTP servers on loopback.

use super::WebhookUrl;
use super::client::{PostError, post};
use super::format::Request;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use ureq::Proxy;

/// Answers one request with each of `responses`: a status code and optional header lines. Returns
/// the address and the requests.
pub(in crate::alerts) fn server(responses: &[&str]) -> (SocketAddr, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("the listener is bound");
    let responses: Vec<String> = responses.iter().map(ToString::to_string).collect();
    let (sender, requests) = channel();
    thread::spawn(move || {
        let mut tunnel = None;
        for response in responses {
            let mut stream =
                tunnel.take().unwrap_or_else(|| BufReader::new(listener.accept().expect("a client").0));
            let mut request = String::new();
            while !request.ends_with("\r\n\r\n") {
                assert!(stream.read_line(&mut request).expect("a line") > 0, "truncated request: {request}");
            }
            let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            stream.by_ref().take(length.unwrap_or(0)).read_to_string(&mut request).expect("a body");
            let is_tunnel = request.starts_with("CONNECT ");
            sender.send(request).expect("the test still runs");
            let head = format!("HTTP/1.1 {response}\r\nContent-Length: 0\r\n\r\n");
            stream.get_mut().write_all(head.as_bytes()).expect("the client waits");
            tunnel = is_tunnel.then_some(stream);
        }
    });
    (address, requests)
}

fn post_to(url: &str, proxy: Option<&Proxy>) -> Result<(), PostError> {
    post(WebhookUrl::from_option(url).expect(url), &Request::json(&serde_json::json!({})), |_| {
        Ok(proxy.cloned())
    })
}

#[test]
fn only_temporary_failures_are_retried_and_no_error_shows_a_secret() {
    for (response, pause_s) in [
        ("401 No", None),
        ("404 No", None),
        ("501 No", None),
        ("302 Nowhere", None),
        ("303 Login\r\nLocation: /SECRET", None),
        ("307 Malformed\r\nLocation: /SECRET b", None),
        ("408 Later", Some(0)),
        ("429 Later\r\nRetry-After: 90", Some(90)),
        ("502 Later", Some(0)),
        ("not HTTP", Some(0)),
    ] {
        let (address, _requests) = server(&[response]);
        let error =
            post_to(&format!("http://SECRET:SECRET@{address}/SECRET?SECRET"), None).expect_err(response);
        let (PostError::Permanent(cause) | PostError::Temporary { cause, .. }) = &error;
        assert!(!format!("{cause} {error:?}").contains("SECRET"), "{error:?}");
        let pause = match error {
            PostError::Permanent(_) => None,
            PostError::Temporary { retry_after, .. } => Some(retry_after.as_secs()),
        };
        assert_eq!(pause, pause_s, "{response}");
    }
}

#[test]
fn a_redirect_repeats_the_post_and_keeps_credentials_from_other_origins() {
    let (other, at_other) = server(&["204 Done"]);
    let (first, at_first) =
        server(&["302 Found\r\nLocation: /moved", &format!("308 Moved\r\nLocation: http://{other}/new")]);
    post_to(&format!("http://bot:p%40ss@{first}?key=1"), None).expect("delivered");
    let requests: Vec<String> = at_first.try_iter().chain(at_other.try_iter()).collect();
    assert_eq!(requests.len(), 3);
    for (request, (target, host)) in
        requests.iter().zip([("/?key=1", first), ("/moved", first), ("/new", other)])
    {
        assert!(request.starts_with(&format!("POST {target} ")) && request.ends_with("{}"), "{request}");
        assert!(request.contains(&format!("host: {host}\r\n")), "{request}");
        assert_eq!(request.contains("authorization: Basic Ym90OnBAc3M=\r\n"), host == first, "{request}");
    }
}

#[test]
fn redirect_loop_is_a_permanent_failure() {
    let (address, requests) = server(&["307 Again\r\nLocation: /"; 6]);
    let posted = post_to(&format!("http://{address}/"), None);
    assert!(matches!(posted, Err(PostError::Permanent(_))), "{posted:?}");
    assert_eq!(requests.try_iter().count(), 6);
}

#[test]
fn a_proxy_gets_its_own_credentials_and_tunnels_the_request() {
    let (target, direct) = server(&["200 OK"]);
    let (address, requests) = server(&["200 Connected", "200 OK"]);
    let proxy = Proxy::new(&format!("http://bot:p%40ss@{address}")).expect("a proxy");
    post_to(&format!("http://{target}/hook"), Some(&proxy)).expect("delivered");
    let [connect, request] = &requests.try_iter().collect::<Vec<_>>()[..] else { panic!("two requests") };
    assert!(
        connect.starts_with(&format!("CONNECT {target} ")) && connect.contains("Ym90OnBAc3M="),
        "{connect}"
    );
    assert!(request.starts_with("POST /hook ") && !request.contains("Ym90OnBAc3M="), "{request}");
    assert_eq!(direct.try_iter().count(), 0);
}
