//! Tests the delivery of alerts to an SMTP server and to webhooks, both on loopback.

use crate::support::{Client, Ended, LONG, Running, quorate, run, serve};
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};
use tempfile::tempdir;

/// An SMTP server without TLS. Answers each session's RCPT with the next of `replies`, and returns
/// everything that the client sent in that session.
fn smtp_server(replies: &'static [&'static str]) -> (SocketAddr, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound");
    let (sender, sessions) = channel();
    thread::spawn(move || {
        for reply in replies {
            let stream = listener.accept().expect("a client").0;
            let (mut session, mut in_message) = (String::new(), false);
            let answer =
                |text: &str| (&stream).write_all(format!("{text}\r\n").as_bytes()).expect("the client waits");
            answer("220 test");
            for line in BufReader::new(&stream).lines().map_while(Result::ok) {
                session += &format!("{line}\n");
                match line.split(' ').next() {
                    _ if in_message && line != "." => continue,
                    Some("EHLO") => answer("250-test\r\n250 AUTH PLAIN"),
                    Some("AUTH") => answer("235 OK"),
                    Some("RCPT") => answer(reply),
                    Some("DATA") => answer("354 continue"),
                    Some("QUIT") => break,
                    _ => answer("250 OK"),
                }
                in_message = line == "DATA";
            }
            sender.send(session).expect("the test still runs");
        }
    });
    (address, sessions)
}

fn email(server: impl std::fmt::Display, options: &str) -> String {
    format!(
        "[email]\nserver = '{server}'\nfrom = 'quorate@lab.example'\nto = ['admin@lab.example']\n{options}\n"
    )
}

const LOGIN: &str = "user = 'bot'\npassword_file = 'smtp-password'";

fn alerts_test(config: &str) -> Ended {
    let folder = tempdir().expect("a temporary folder");
    fs::write(folder.path().join("smtp-password"), "secret\n").expect("writable");
    fs::write(folder.path().join("q.toml"), config).expect("writable");
    run(quorate().args(["alerts", "test", "--config"]).arg(folder.path().join("q.toml")))
}

#[test]
fn test_alert_reports_each_destination() {
    let (server, sessions) = smtp_server(&["250 OK"]);
    let webhook = TcpListener::bind("127.0.0.1:0").expect("a port");
    let slack = format!("[webhooks]\nslack = 'http://{}/SECRET'\n", webhook.local_addr().expect("bound"));
    thread::spawn(move || drop(webhook.accept().expect("a client")));
    let ended = alerts_test(&(slack + &email(server, &format!("encryption = 'none'\n{LOGIN}"))));
    assert_eq!(ended.status.code(), Some(1), "{ended:?}");
    assert!(
        ended.stdout.starts_with("webhooks.slack: failed: ")
            && ended.stdout.ends_with("\nemail: delivered\n"),
        "{ended:?}"
    );
    assert!(!format!("{ended:?}").contains("SECRET"), "{ended:?}");
    let session = sessions.recv_timeout(LONG).expect("a session");
    for expected in
        ["AUTH PLAIN AGJvdABzZWNyZXQ=", "RCPT TO:<admin@lab.example>", "Subject: [FIRING] quorate: test"]
    {
        assert!(session.contains(expected), "{expected}: {session}");
    }
}

#[test]
fn password_is_not_sent_to_a_server_without_starttls() {
    let (server, sessions) = smtp_server(&["250 OK"]);
    let certs = tempdir().expect("a temporary folder");
    assert!(run(quorate().arg("certs").arg(certs.path()).arg("mail")).status.success());
    let ended = alerts_test(&email(server, &format!("{LOGIN}\nca = {:?}", certs.path().join("ca.crt"))));
    assert!(ended.stdout.starts_with("email: failed") && ended.stdout.contains("STARTTLS"), "{ended:?}");
    assert!(!sessions.recv_timeout(LONG).expect("a session").contains("AUTH"));
}

#[test]
fn unusable_destinations_are_refused() {
    let (server, _sessions) = smtp_server(&[]);
    let (named, plain) = (format!("localhost:{}", server.port()), "encryption = 'none'");
    for (config, status, expected) in [
        (String::new(), 2, "has no destination for alerts"),
        (email(named, &format!("{plain}\n{LOGIN}")), 2, "refusing to send the SMTP password unencrypted"),
        (email(server, "user = 'bot'"), 2, "set both or neither"),
        (email(server, plain).replace("admin@", "admin "), 1, "is not an e-mail address"),
        (
            email(server, &format!("{plain}\nuser = 'bot'\npassword_file = 'missing'")),
            1,
            "cannot use `email.password_file`",
        ),
        (format!("webhooks.ntfy = 'http://{server}/'"), 2, "end the URL's path with the topic"),
        (format!("webhooks.alertmanager = 'http://{server}'"), 2, "/api/v2/alerts"),
        ("webhooks.teams = 'teams'".to_owned(), 2, "`webhooks.teams` is invalid"),
    ] {
        let ended = alerts_test(&config);
        assert!(ended.sentence(status).contains(expected), "{ended:?}");
    }
}

fn snapshots(data: &Path) -> Vec<String> {
    let names = fs::read_dir(data)
        .expect("readable")
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.starts_with("snapshot-") && !name.contains('.')).collect()
}

#[test]
fn damaged_snapshot_is_a_warning_and_an_alert_that_is_retried() {
    let folder = tempdir().expect("a temporary folder");
    let (data, config) = (folder.path().join("data"), folder.path().join("q.toml"));
    fs::write(&config, "[storage]\nsnapshot_log_bytes = 65536").expect("writable");
    let mut node = Running::start(serve(&data).arg("--config").arg(&config));
    let (mut client, _) = Client::connect(node.address(), "sensor", true, None);
    client.publish("kept", "21.5", true);
    let deadline = Instant::now() + LONG + Duration::from_secs(30);
    while snapshots(&data).is_empty() {
        assert!(Instant::now() < deadline, "no snapshot is written");
        client.publish("filler", &"x".repeat(8_000), true);
    }
    node.terminate();
    assert!(node.end().status.success());
    let snapshot = data.join(snapshots(&data).into_iter().max().expect("a snapshot"));
    let mut bytes = fs::read(&snapshot).expect("readable");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&snapshot, bytes).expect("writable");

    let (server, sessions) = smtp_server(&["451 later", "250 OK"]);
    fs::write(&config, email(server, "encryption = 'none'")).expect("writable");
    let mut node = Running::start(serve(&data).arg("--config").arg(&config));
    node.log_line("is damaged");
    let (mut client, _) = Client::connect(node.address(), "reader", true, None);
    client.subscribe("kept");
    assert_eq!(client.message("kept"), "21.5");
    node.log_line("cannot send an alert by e-mail");
    let [refused, accepted] = [(); 2].map(|()| sessions.recv_timeout(LONG).expect("a session"));
    assert!(!refused.contains("Subject"), "{refused}");
    assert!(accepted.contains("Subject: [FIRING] quorate: snapshot_damaged (node 1)"), "{accepted}");
}
