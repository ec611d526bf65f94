//! End-to-end tests of `quorate serve`, from startup to shutdown.

use broker_core::codec::Packet;
use std::io::{self, Write as _};
use std::net::TcpStream;
use std::process::Stdio;
use tests::{
    Client, Cluster, ConnectExt as _, Process, SERVE, Workdir, await_ready, binary_under_test, connack,
    eventually, is_admitted, qos1, v3,
};

const PASSWORDS: &str = "password_file = 'passwords'\n";
const SMALL_SEGMENTS: &str = "storage.segment_bytes = 65536";
const WITHOUT_CONFIG: &str = "serve --listen 127.0.0.1:0 --data data";

#[test]
fn serves_ipv4_and_ipv6_and_shuts_down_gracefully() {
    let dir = Workdir::new();
    let mut broker = dir.start(&format!("{WITHOUT_CONFIG} --listen [::1]:0"));
    let (v4, v6) = (broker.address(), broker.address());
    assert!(v4.is_ipv4() && v6.is_ipv6());
    let mut reader = Client::connect(v6, v3("reader"));
    assert_eq!(reader.connack(), [0, 0]);
    reader.subscribe("a/+");
    let mut writer = Client::connect(v4, v3("writer"));
    writer.publish("a/b", "hello");
    assert_eq!(reader.next_payload("a/b"), "hello");
    broker.terminate();
    reader.await_orderly_close();
    writer.await_orderly_close();
    broker.finish().assert_success();
}

#[test]
fn serves_and_shuts_down_with_a_latency_budget() {
    let dir = Workdir::new();
    let (broker, address) = dir.serve("latency_budget_ms = 100");
    let mut reader = Client::connect(address, v3("reader").durable());
    reader.subscribe("a/+");
    Client::connect(address, v3("writer")).publish("a/b", "hello");
    assert_eq!(reader.next_payload("a/b"), "hello");
    broker.terminate();
    reader.await_close();
    broker.finish().assert_success();
}

#[test]
#[cfg(target_os = "linux")]
fn a_paused_node_does_not_outlive_its_parent() {
    let dir = Workdir::new();
    dir.write("node.sh", format!("echo $$; exec \"$1\" {WITHOUT_CONFIG} --until-stdin-ends"));
    // The node stays in the test's process group, so the kernel does not resume it as an orphan.
    dir.write("parent.sh", "sh node.sh \"$1\"; exit");
    let (input, writer) = io::pipe().expect("a pipe can be created");
    let mut parent = Process::spawn(
        dir.program("sh", "parent.sh")
            .arg(binary_under_test())
            .stdin(input)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped()),
    );
    let node = parent.expect("the node's process id", |line| line.parse().ok());
    parent.address();
    tests::send_signal(node, rustix::process::Signal::STOP);
    tests::send_signal(parent.pid(), rustix::process::Signal::KILL);
    drop(writer);
    // The output ends only when the node has exited too.
    assert!(parent.finish().stderr.contains("the end of standard input"));
}

/// Runs the shell commands `limits`, and then `quorate` with the arguments in `line`.
fn start_limited(dir: &Workdir, limits: &str, line: &str) -> Process {
    let script = format!("{limits} && exec \"$0\" {line}");
    Process::start(dir.program("sh", "-c").arg(script).arg(binary_under_test()))
}

#[test]
fn clients_are_refused_before_file_descriptors_run_out() {
    let dir = Workdir::with_config(SMALL_SEGMENTS);
    let mut broker = start_limited(&dir, "ulimit -n 200", SERVE);
    let address = broker.address();
    let mut clients = Vec::new();
    let refused = loop {
        assert!(
            clients.len() < 200,
            "the node accepted more connections than its limit on open files allows"
        );
        let client = Client::handshake(address, v3(&format!("client {}", clients.len())));
        match client.connack() {
            [0, 0] => clients.push(client),
            connack => break connack,
        }
    };
    assert_eq!((refused, clients.len()), ([0, 3], 120), "return code 3 means \"server unavailable\"");
    broker.expect_log("limit=\"connections_max\"");
    // Silent connections are held briefly or closed at once, and must not use up the log's file
    // descriptors.
    let silent: Vec<_> =
        (0..100).map(|_| TcpStream::connect(address).expect("the node accepts the connection")).collect();
    for number in 0..50 {
        // Each message fills most of a log segment, so the log keeps opening new files.
        clients[0].publish_retained(&format!("kept/{number}"), &"x".repeat(40_000));
    }
    drop(silent);
    clients.pop();
    // The node notices after a moment that these connections have ended.
    eventually(|| is_admitted(address, "late"));
    // The clients keep their sockets open, so this also tests the timeout of a shutdown.
    let finished = broker.stop();
    assert!(!finished.stderr.contains("Too many open files"), "{finished:?}");
}

#[test]
fn client_flood_does_not_block_peer_links() {
    let cluster = Cluster::builder(2).config("limits.connect_timeout_ms = 60000").build();
    let member = |node: u8| start_limited(&cluster, "ulimit -n 250", &format!("serve --config {node}.toml"));
    let mut first = member(1);
    let address = first.address();
    let _silent: Vec<_> =
        (0..250).map(|_| TcpStream::connect(address).expect("the node accepts the connection")).collect();
    first.expect_log("limit=\"connections_max\"");
    await_ready([&mut first, &mut member(2)]);
}

#[test]
fn keeps_serving_when_stderr_is_closed() {
    let dir = Workdir::with_config("log.level = 'debug'");
    let (reader, stderr) = io::pipe().expect("a pipe can be created");
    drop(reader);
    let mut broker =
        Process::spawn(dir.command(SERVE).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(stderr));
    let address = broker.address();
    for name in ["first", "second"] {
        let mut client = Client::connect(address, v3(name));
        assert_eq!(client.connack(), [0, 0]);
        client.publish("a", "each connection is logged");
    }
    broker.stop();
}

#[test]
fn client_id_cannot_forge_log_lines() {
    let dir = Workdir::new();
    let (mut broker, address) = dir.serve("log.level = 'debug'");
    Client::connect(address, v3("x\nforged"));
    broker.expect_log(r#"client="x\nforged""#);
    let finished = broker.stop();
    assert!(!finished.stderr.lines().any(|line| line.starts_with("forged")), "{finished:?}");
}

#[test]
fn second_signal_exits_immediately() {
    let dir = Workdir::new();
    let (mut broker, address) = dir.serve("[net]\nclose_timeout_ms = 600000\nshutdown_timeout_ms = 600000");
    // The client keeps its side open, so the broker waits for it.
    let _client = Client::connect(address, v3("c"));
    broker.terminate();
    broker.expect_log("stopping");
    broker.terminate();
    let finished = broker.finish();
    finished.assert_failure(1, "quorate: stopped immediately by a second signal");
}

#[test]
fn acknowledged_messages_survive_a_kill() {
    let dir = Workdir::new();
    let mut broker = dir.start(WITHOUT_CONFIG);
    let mut address = broker.address();
    Client::connect(address, v3("reader").durable()).subscribe("a");
    for round in 0..3 {
        let mut writer = Client::connect(address, v3("writer"));
        writer.publish("a", &format!("message {round}"));
        broker.kill();
        broker = dir.start(WITHOUT_CONFIG);
        address = broker.address();
    }
    let mut reader = Client::connect(address, v3("reader").durable());
    assert_eq!(reader.connack(), [1, 0], "the session must still exist");
    for round in 0..3 {
        assert_eq!(reader.next_payload("a"), format!("message {round}"));
    }
}

#[test]
fn write_failure_stops_node_and_keeps_acknowledged_messages() {
    let dir = Workdir::with_config(SMALL_SEGMENTS);
    // Limit the file size. The large message gets a log segment of its own, which exceeds the
    // limit.
    let mut broker = start_limited(&dir, "trap '' XFSZ; ulimit -f 512", SERVE);
    let address = broker.address();
    Client::connect(address, v3("reader").durable()).subscribe("a");
    let mut writer = Client::connect(address, v3("writer"));
    writer.publish("a", "small");
    writer.send(Packet::Publish(qos1("a", "x".repeat(700_000))));
    assert_eq!(writer.await_close(), [], "the publish must not be acknowledged");
    let finished = broker.finish();
    assert_eq!(finished.status.code(), Some(1));
    let error = finished.stderr.lines().last().expect("the node prints an error");
    assert!(error.starts_with("quorate: cannot write to the data directory"), "{error}");
    assert!(error.contains("stops acknowledging messages"), "{error}");
    let mut broker = dir.start(SERVE);
    let mut reader = Client::connect(broker.address(), v3("reader").durable());
    assert_eq!(reader.connack(), [1, 0]);
    assert_eq!(reader.next_payload("a"), "small");
}

#[test]
fn password_file_and_acl_are_enforced() {
    let dir = Workdir::with_users(&[("alice", "one"), ("bob", "two")]);
    dir.succeed("passwd passwords bob --delete");
    let rule = "access = \"allow\"\naction = \"all\"\nfilter = \"of/%u/#\"\n";
    let acl = format!("[[acl]]\n{rule}[[acl]]\nuser = \"Alice\"\n{rule}");
    let (mut broker, address) = dir.serve(&format!("{PASSWORDS}{acl}"));
    broker.expect_log("with `quorate passwd` user=\"Alice\"");
    let code = |login| connack(address, v3("c").login(login))[1];
    assert_eq!(code(Some(("alice", "one"))), 0);
    assert_eq!(code(Some(("alice", "two"))), 4, "bad user name or password");
    assert_eq!(code(Some(("bob", "two"))), 4, "bob was removed");
    assert_eq!(code(None), 5, "not authorized");
    let mut reader = Client::connect(address, v3("reader").login(("alice", "one")));
    reader.subscribe("of/alice/#");
    assert_eq!(reader.try_subscribe("of/#"), 0x80, "a filter wider than the access rule must be refused");
    let mut writer = Client::connect(address, v3("writer").login(("alice", "one")));
    writer.publish("of/bob/x", "denied");
    writer.publish("of/alice/x", "allowed");
    assert_eq!(reader.next_payload("of/alice/x"), "allowed");
}

#[test]
fn users_have_client_identifiers_of_their_own() {
    let dir = Workdir::with_users(&[("alice", "one"), ("bob", "two")]);
    let (alice, bob) = (Some(("alice", "one")), Some(("bob", "two")));
    let (mut broker, address) = dir.serve(&format!("{PASSWORDS}client_id_prefixes = ['%u:']"));
    let mut reader = Client::connect(address, v3("alice:1").durable().login(alice));
    assert_eq!(reader.connack(), [0, 0]);
    reader.subscribe("a");
    assert_eq!(connack(address, v3("alice:1").login(bob)), [0, 2], "identifier rejected");
    broker.expect_log("a client of user `bob` may not use the client identifier `alice:1`");
    let mut writer = Client::connect(address, v3("bob:1").login(bob));
    writer.publish("a", "hello");
    assert_eq!(reader.next_payload("a"), "hello", "alice's session must not be affected");
    drop((reader, writer));
    broker.stop();

    let (_broker, address) = dir.serve(&format!("{PASSWORDS}user_name_as_client_id = true"));
    Client::connect(address, v3("one").durable().login(alice));
    assert_eq!(
        connack(address, v3("another").durable().login(alice)),
        [1, 0],
        "the same user must resume the same session"
    );
    assert_eq!(connack(address, v3("alice").durable().login(bob)), [0, 0], "bob must get a separate session");
}

#[test]
fn sighup_reloads_password_file_and_ignores_an_invalid_one() {
    let dir = Workdir::with_users(&[("alice", "one")]);
    let (mut broker, address) = dir.serve(PASSWORDS);
    let code = |login| connack(address, v3("c").login(login))[1];
    let mut alice = Client::connect(address, v3("alice").login(("alice", "one")));

    dir.set_password("bob", "two");
    dir.set_password("alice", "three");
    assert_eq!(
        (code(("bob", "two")), code(("alice", "one"))),
        (4, 0),
        "the password file must not be reloaded before SIGHUP"
    );
    broker.reload("reloaded the password file");
    assert_eq!((code(("bob", "two")), code(("alice", "one")), code(("alice", "three"))), (0, 4, 0));
    alice.publish("a", "still connected");

    let good = dir.read("passwords");
    dir.write("passwords", "alice\n");
    broker.reload("the previous users stay in effect");
    assert_eq!(code(("bob", "two")), 0);
    dir.remove("passwords");
    broker.reload("cannot read the password file");
    assert_eq!(code(("bob", "two")), 0);

    dir.write("passwords", good);
    broker.reload("reloaded the password file");
    drop(alice);
    broker.stop();
}

#[test]
fn sighup_reloads_log_levels() {
    let dir = Workdir::new();
    let config = |level: &str| format!("[log]\nlevel = '{level}'\n");
    let write = |level| dir.write("q.toml", config(level));
    let (mut broker, address) = dir.serve(&config("info,clients=off"));
    Client::connect(address, v3("unseen"));
    write("info,clients=debug");
    broker.reload("reloaded the [log] options level=info,clients=debug before=info,clients=off");
    Client::connect(address, v3("seen"));
    broker.expect_log("connected conn=2 client=\"seen\"");
    write("loud");
    broker.reload(
        "cannot reload the [log] options; the previous ones stay in effect: q.toml:2: `log.level`: `loud` is \
         not a log level",
    );
    Client::connect(address, v3("again"));
    broker.expect_log("client=\"again\"");
    let finished = broker.stop();
    assert!(!finished.stderr.contains("client connected conn=1"), "{finished:?}");
}

#[test]
fn reload_revokes_permissions_of_connected_clients() {
    let dir = Workdir::with_users(&[("alice", "one"), ("bob", "two")]);
    let config =
        |filter| format!("{PASSWORDS}[[acl]]\naccess = 'allow'\naction = 'all'\nfilter = '{filter}'");
    let write = |filter| dir.write("q.toml", config(filter));
    let (mut broker, address) = dir.serve(&config("#"));
    let mut alice = Client::connect(address, v3("alice").login(("alice", "one")));
    let mut bob = Client::connect(address, v3("bob").login(("bob", "two")));
    alice.subscribe("#");
    bob.publish("secret", "before");
    assert_eq!(alice.next_payload("secret"), "before");

    write("open");
    broker.reload("reloaded the access rules");
    bob.publish("open", "after");
    assert_eq!(alice.next_payload("open"), "after");
    assert_eq!(alice.try_subscribe("secret"), 0x80);

    write("a/#/b");
    broker.reload("the previous rules stay in effect");
    write("open");
    dir.succeed("passwd passwords bob --delete");
    broker.reload("authorization to connect was revoked");
    bob.await_orderly_close();
    let mut alice = alice.buffered();
    alice.publish("open", "still connected");
    alice.next_payload("open");
    drop(alice);
    broker.stop();
}

#[test]
fn passwd_reads_a_pipe_only_with_stdin_flag() {
    let dir = Workdir::new();
    dir.run("passwd passwords alice").assert_error(2, "--stdin");
    assert_eq!(dir.run("passwd passwords a:b --stdin").status.code(), Some(2));
    assert!(!dir.path("passwords").exists());
}

#[test]
fn printed_configuration_is_valid() {
    let dir = Workdir::new();
    let printed = dir.succeed("config");
    assert!(printed.contains("receive_max = 1024"));
    dir.serve(&printed);
}

#[test]
fn usage_errors_exit_with_status_2() {
    for args in ["--nonsense", "serve --listen nowhere", "passwd", "sing"] {
        let finished = Workdir::new().run(args);
        assert_eq!(finished.status.code(), Some(2), "{args:?}");
        assert!(finished.stdout.is_empty() && !finished.stderr.is_empty(), "{args:?}");
    }
}

#[test]
fn documented_setup_enables_passwords() {
    let dir = Workdir::with_users(&[("alice", "one")]);
    dir.write("quorate.toml", dir.succeed("config"));
    let mut broker = dir.start("serve --config quorate.toml --listen 127.0.0.1:0");
    let address = broker.address();
    assert_eq!(connack(address, v3("thief").login(("alice", "guessed"))), [0, 4]);
    broker.expect_log("client=\"thief\" user=\"alice\"");
    assert_eq!(connack(address, v3("c").login(("alice", "one"))), [0, 0]);
}

#[test]
fn missing_password_file_is_logged_and_sighup_is_harmless() {
    let dir = Workdir::new();
    let mut broker = dir.start(WITHOUT_CONFIG);
    let address = broker.address();
    broker.expect_log("no password file is configured, so any client can read and publish every message");
    broker.reload("no configuration file or password file to reload");
    assert_eq!(connack(address, v3("c")), [0, 0]);
}

#[test]
fn foreign_protocol_is_named_in_the_log() {
    let dir = Workdir::new();
    let mut broker = dir.start(WITHOUT_CONFIG);
    let address = broker.address();
    for (first, cause) in [
        (b"\x16\x03\x01\x02\x00\x01\x00\x01".as_slice(), "the client sent a TLS handshake"),
        (b"GET / HTTP/1.1\r\n\r\n", "the client sent HTTP"),
    ] {
        TcpStream::connect(address).expect("the node listens").write_all(first).expect("the node reads");
        broker.expect_log(cause);
    }
}

#[test]
fn bom_and_crlf_are_accepted_and_utf16_is_rejected() {
    let dir = Workdir::with_users(&[("alice", "one")]);
    let (passwords, config) = (dir.read("passwords"), "password_file = 'passwords'\r\n");
    dir.write("passwords", format!("\u{feff}{}  \r\n\r\n", passwords.trim_end()));
    let (broker, address) = dir.serve(&format!("\u{feff}{config}"));
    assert_eq!(connack(address, v3("c").login(("alice", "one"))), [0, 0]);
    broker.stop();
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    dir.write("passwords", utf16(&passwords));
    dir.run(SERVE).assert_error(1, "UTF-16");
    dir.write("q.toml", utf16(config));
    dir.run(SERVE).assert_error(2, "UTF-16");
}
