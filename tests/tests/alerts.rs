//! Tests the delivery of alerts to an SMTP server and to webhooks, both on loopback.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};
use std::{fs, thread};
use tests::sources::files_with_prefix;
use tests::{Client, FinishedProcess, TIMEOUT, Workdir, read_retained, v3};

/// An SMTP server without TLS. Answers each session's RCPT with the next of `replies`, and returns
/// everything that the client sent in that session.
fn smtp_server(replies: &'static [&'static str]) -> (SocketAddr, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("the socket is bound");
    let (sender, sessions) = channel();
    thread::spawn(move || {
        for reply in replies {
            let stream = listener.accept().expect("a client").0;
            let mut session = String::new();
            greet(&stream);
            converse(&stream, "AUTH PLAIN", reply, &mut session);
            sender.send(session).expect("the test still runs");
        }
    });
    (address, sessions)
}

fn greet(mut stream: impl Write) {
    stream.write_all(b"220 test\r\n").expect("the client waits");
}

/// Answers SMTP commands until QUIT, STARTTLS or the end of the stream, and appends them to `session`.
fn converse(stream: impl Read + Write, extension: &str, rcpt_reply: &str, session: &mut String) {
    let (mut stream, mut in_message) = (BufReader::new(stream), false);
    while let Some(Ok(line)) = (&mut stream).lines().next() {
        *session += &format!("{line}\n");
        let reply = match line.split(' ').next() {
            _ if in_message && line != "." => continue,
            Some("EHLO") => &format!("250-test\r\n250 {extension}"),
            Some("AUTH") => "235 OK",
            Some("RCPT") => rcpt_reply,
            Some("DATA") => "354 continue",
            Some("STARTTLS") => return greet(stream.get_mut()),
            Some("QUIT") => return,
            _ => "250 OK",
        };
        stream.get_mut().write_all(format!("{reply}\r\n").as_bytes()).expect("the client waits");
        in_message = line == "DATA";
    }
}

/// Serves one SMTP session with the certificate `mail` in `certs`. Returns the client's encrypted
/// lines, or `None` if the handshake fails.
fn serve_over_tls(listener: &TcpListener, certs: &Path, uses_starttls: bool) -> Option<String> {
    let chain = vec![CertificateDer::from_pem_file(certs.join("mail.crt")).expect("a certificate")];
    let key = PrivateKeyDer::from_pem_file(certs.join("mail.key")).expect("a key");
    #[expect(deprecated, reason = "the broker uses the same provider")]
    let builder = ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let builder = builder.with_protocol_versions(rustls::DEFAULT_VERSIONS).expect("supported versions");
    let config = builder.with_no_client_auth().with_single_cert(chain, key).expect("a pair");
    let mut connection = ServerConnection::new(config.into()).expect("a valid configuration");
    let (mut socket, mut session) = (listener.accept().expect("a client").0, String::new());
    if uses_starttls {
        greet(&socket);
        converse(&socket, "STARTTLS", "530 use STARTTLS", &mut String::new());
    }
    connection.complete_io(&mut socket).ok()?;
    let mut stream = StreamOwned::new(connection, socket);
    if !uses_starttls {
        greet(&mut stream);
    }
    converse(stream, "AUTH PLAIN", "250 OK", &mut session);
    Some(session)
}

fn email(server: impl std::fmt::Display, options: &str) -> String {
    format!(
        "[email]\nserver = '{server}'\nfrom = 'quorate@lab.example'\nto = ['admin@lab.example']\n{options}\n"
    )
}

const LOGIN: &str = "user = 'bot'\npassword_file = 'smtp-password'";

fn alerts_test(config: &str) -> FinishedProcess {
    let dir = Workdir::new();
    // The password file is relative to the configuration, not to the working directory.
    fs::create_dir(dir.path("conf")).expect("a directory can be created");
    dir.write("conf/smtp-password", "secret\n");
    dir.write("conf/q.toml", config);
    dir.run("alerts test --config conf/q.toml")
}

#[test]
fn test_alert_reports_each_destination() {
    let (server, sessions) = smtp_server(&["250 OK"]);
    let webhook = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let slack = format!(
        "[webhooks]\nslack = 'http://{}/SECRET'\n",
        webhook.local_addr().expect("the socket is bound")
    );
    thread::spawn(move || drop(webhook.accept().expect("a client")));
    let finished = alerts_test(&(slack + &email(server, &format!("encryption = 'none'\n{LOGIN}"))));
    assert_eq!(finished.status.code(), Some(1), "{finished:?}");
    assert!(
        finished.stdout.starts_with("webhooks.slack: failed: ")
            && finished.stdout.ends_with("\nemail: delivered\n"),
        "{finished:?}"
    );
    assert!(!format!("{finished:?}").contains("SECRET"), "{finished:?}");
    let session = sessions.recv_timeout(TIMEOUT).expect("a session");
    for expected in
        ["AUTH PLAIN AGJvdABzZWNyZXQ=", "RCPT TO:<admin@lab.example>", "Subject: [FIRING] quorate: test"]
    {
        assert!(session.contains(expected), "{expected}: {session}");
    }
}

#[test]
fn test_alert_names_a_refused_recipient_and_reaches_the_others() {
    let (server, sessions) = smtp_server(&["550 no such user", "250 OK"]);
    let finished =
        alerts_test(&email(server, "encryption = 'none'").replace("to = [", "to = ['gone@lab.example', "));
    assert_eq!(finished.status.code(), Some(1), "{finished:?}");
    for expected in ["failed for gone@lab.example: ", "no such user; delivered to 1 of 2 recipients\n"] {
        assert!(finished.stdout.contains(expected), "{expected}: {finished:?}");
    }
    let [refused, accepted] = [(); 2].map(|()| sessions.recv_timeout(TIMEOUT).expect("a session"));
    assert!(!refused.contains("Subject"), "{refused}");
    assert!(accepted.contains("RCPT TO:<admin@lab.example>\nDATA\n"), "{accepted}");
}

#[test]
fn password_is_not_sent_to_a_server_without_starttls() {
    let (server, sessions) = smtp_server(&["250 OK"]);
    let certs = Workdir::new();
    certs.succeed("certs . mail");
    let finished = alerts_test(&email(server, &format!("{LOGIN}\nca = {:?}", certs.path("ca.crt"))));
    assert!(
        finished.stdout.starts_with("email: failed") && finished.stdout.contains("STARTTLS"),
        "{finished:?}"
    );
    assert!(!sessions.recv_timeout(TIMEOUT).expect("a session").contains("AUTH"));
}

#[test]
fn mail_is_sent_over_tls_only_to_a_trusted_server() {
    let [trusted, untrusted] = [(); 2].map(|()| {
        let certs = Workdir::new();
        certs.succeed("certs . mail,127.0.0.1");
        certs
    });
    for encryption in ["starttls", "tls"] {
        let send = |certs: &Path| {
            let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
            let options = format!("encryption = '{encryption}'\n{LOGIN}\nca = {:?}", trusted.path("ca.crt"));
            let config = email(listener.local_addr().expect("the socket is bound"), &options);
            let (certs, (sender, session)) = (certs.to_owned(), channel());
            thread::spawn(move || sender.send(serve_over_tls(&listener, &certs, encryption == "starttls")));
            (alerts_test(&config), session.recv_timeout(TIMEOUT).expect("a connection"))
        };
        let (finished, session) = send(trusted.root());
        assert_eq!(finished.stdout, "email: delivered\n", "{finished:?}");
        assert!(session.is_some_and(|lines| lines.contains("AUTH PLAIN") && lines.contains("Subject: ")));
        let (finished, session) = send(untrusted.root());
        assert!(finished.stdout.contains("certificate") && session.is_none(), "{finished:?} {session:?}");
    }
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
        alerts_test(&config).assert_error(status, expected);
    }
}

fn newest_snapshot(data: &Path) -> Option<PathBuf> {
    files_with_prefix(data, "snapshot-").into_iter().rfind(|path| path.extension().is_none())
}

#[test]
fn damaged_snapshot_is_a_warning_and_an_alert_that_is_retried() {
    let dir = Workdir::new();
    let data = dir.path("data");
    let (node, address) = dir.serve("[storage]\nsnapshot_log_bytes = 65536");
    let mut client = Client::connect(address, v3("sensor"));
    client.publish_retained("kept", "21.5");
    let deadline = Instant::now() + TIMEOUT + Duration::from_secs(30);
    while newest_snapshot(&data).is_none() {
        assert!(Instant::now() < deadline, "timed out waiting for a snapshot");
        client.publish_retained("filler", &"x".repeat(8_000));
    }
    drop(client);
    node.stop();
    let snapshot = newest_snapshot(&data).expect("a snapshot");
    let mut bytes = fs::read(&snapshot).expect("the file is readable");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&snapshot, bytes).expect("the file is writable");

    let (server, sessions) = smtp_server(&["451 later", "250 OK"]);
    let (mut node, address) = dir.serve(&email(server, "encryption = 'none'"));
    node.expect_log("is damaged");
    assert_eq!(read_retained(address, "kept"), "21.5");
    node.expect_log("cannot send an alert by e-mail");
    let [refused, accepted] = [(); 2].map(|()| sessions.recv_timeout(TIMEOUT).expect("a session"));
    assert!(!refused.contains("Subject"), "{refused}");
    assert!(accepted.contains("Subject: [FIRING] quorate: snapshot_damaged (node 1)"), "{accepted}");
}
