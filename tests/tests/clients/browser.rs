//! MQTT over the WebSocket implementation of a real browser.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;
use tests::broker::quorate_binary;
use tests::installed::{runs, skip};
use tests::process::Process;

/// A browser takes seconds to start on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

/// A page that subscribes to `lab`, publishes there, and reports the received messages.
const PAGE: &str = r#"<!doctype html><script>
const report = text => fetch("/said/" + encodeURIComponent(text));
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
    if !runs("chromium", &["--version"]) {
        skip("Chromium is not installed");
        return;
    }
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let config = folder.path().join("q.toml");
    let text = "listen = [\"127.0.0.1:0\"]\n[websocket]\nlisten = [\"127.0.0.1:0\"]\n";
    std::fs::write(&config, text).expect("writable");
    let mut command = Command::new(quorate_binary());
    command.arg("serve").arg("--config").arg(&config).arg("--data").arg(folder.path().join("data"));
    let mut broker = Process::start("quorate", &mut command);
    let address = broker
        .expect("its WebSocket address", LIMIT, |line| line.strip_prefix("listening ws ").map(str::to_owned));

    let pages = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = pages.local_addr().expect("the socket is bound").port();
    let page = PAGE.replace("ADDRESS", &address);
    let (report, reports) = channel();
    // A browser also opens connections that stay idle for a while.
    thread::spawn(move || {
        for stream in pages.incoming().map_while(Result::ok) {
            let (page, report) = (page.clone(), report.clone());
            thread::spawn(move || {
                // The test may already have dropped the receiver.
                answer(stream, &page).into_iter().for_each(|said| drop(report.send(said)));
            });
        }
    });
    for (host, expected) in [("127.0.0.1", "21.5 °C"), ("localhost", "closed")] {
        let mut command = Command::new("chromium");
        command.args(["--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"]);
        command.arg(format!("--user-data-dir={}", folder.path().join(host).display()));
        command.arg("--remote-debugging-port=0").arg(format!("http://{host}:{port}/"));
        let browser = Process::start("chromium", &mut command);
        let said = reports.recv_timeout(LIMIT).expect("the page reports something");
        assert_eq!(said, expected, "a page from {host}");
        browser.kill_9();
    }
    broker.expect("the reason for refusing a page", LIMIT, |line| {
        line.contains("websocket.origins").then_some(())
    });
    assert!(broker.stop(LIMIT).status.success());
}

/// Answers one HTTP request. Returns the report in its path, if there is one.
fn answer(mut stream: TcpStream, page: &str) -> Option<String> {
    let mut line = String::new();
    BufReader::new(&stream).read_line(&mut line).expect("a request");
    let path = line.split(' ').nth(1).unwrap_or_default().to_owned();
    let body = if path == "/" { page } else { "" };
    let head = "HTTP/1.1 200 OK\r\nContent-Type: text/html; charset=utf-8\r\nConnection: close\r\n";
    // A write fails only if the browser has closed the connection.
    let _ = write!(stream, "{head}Content-Length: {}\r\n\r\n{body}", body.len());
    path.strip_prefix("/said/").map(decoded)
}

/// Decodes percent-encoded text.
fn decoded(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).expect("two digits"));
        bytes.extend(part[2..].bytes());
    }
    String::from_utf8(bytes).expect("text")
}
