//! MQTT over the WebSocket implementation of a real browser.

use std::iter;
use std::process::Command;
use std::time::Duration;
use tests::http::MockServer;
use tests::installed::are_installed;
use tests::{Process, Workdir};

/// A browser takes seconds to start on a busy machine.
const BROWSER_TIMEOUT: Duration = Duration::from_secs(60);

/// A page that subscribes to `lab`, publishes there, and reports the received messages.
const PAGE: &str = r#"<!doctype html><script>
const report = text => fetch("/report", { method: "POST", body: text });
const socket = new WebSocket("ws://ADDRESS/mqtt", ["mqtt"]);
socket.binaryType = "arraybuffer";
const text = string => [0, string.length, ...new TextEncoder().encode(string)];
const send = (kind, body) => socket.send(new Uint8Array([kind, body.length, ...body]));
socket.onopen = () => send(0x10, [...text("MQTT"), 4, 2, 0, 60, ...text("browser")]);
socket.onclose = event => report("closed");
socket.onmessage = event => {
  let rest = new Uint8Array(event.data);
  while (rest.length) {
    const [kind, length] = rest, body = rest.slice(2, 2 + length);
    rest = rest.slice(2 + length);
    if (kind == 0x20) send(0x82, [0, 1, ...text("lab"), 0]);
    if (kind == 0x90) send(0x30, [...text("lab"), ...new TextEncoder().encode("21.5 °C")]);
    if (kind == 0x30) report(new TextDecoder().decode(body.slice(2 + body[1])));
  }
};
</script>"#;

#[test]
fn a_page_subscribes_and_publishes_and_other_origins_are_refused() {
    if !are_installed(&["chromium"]) {
        return;
    }
    let dir = Workdir::new();
    let (mut broker, _) = dir.serve("websocket.listen = ['127.0.0.1:0']");
    let page = PAGE.replace("ADDRESS", &broker.address_of("ws").to_string());
    let server = MockServer::start(move |path| (200, if path == "/" { page.clone() } else { String::new() }));
    let port = server.address.port();
    let requests = iter::from_fn(|| server.requests.recv_timeout(BROWSER_TIMEOUT).ok());
    let mut reports = requests.filter(|request| request.path() == "/report").map(|request| request.body);
    for (host, expected) in [("127.0.0.1", "21.5 °C"), ("localhost", "closed")] {
        let mut command = Command::new("chromium");
        command.args(["--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"]);
        command.arg(format!("--user-data-dir={}", dir.path(host).display()));
        command.arg("--remote-debugging-port=0").arg(format!("http://{host}:{port}/"));
        let browser = Process::start(&mut command);
        let report = reports.next().expect("the page sends a report");
        assert_eq!(String::from_utf8_lossy(&report), expected, "a page from {host}");
        browser.kill();
    }
    broker.expect_log("websocket.origins");
    broker.stop();
}
