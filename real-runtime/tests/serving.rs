//! End-to-end tests of `quorate serve`, from startup to shutdown.

use crate::support::{Client, LONG, Running, free_address, quorate, run, serve};
use std::io::Write as _;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;
use tempfile::tempdir;

fn set_password(file: &Path, user: &str, password: &str) {
    let mut command = quorate();
    command.arg("passwd").arg(file).args([user, "--stdin"]).stdin(Stdio::piped());
    let mut running = Running::start(&mut command);
    running.stdin().write_all(format!("{password}\n").as_bytes()).expect("it reads");
    assert!(running.end().status.success());
}

#[test]
fn serves_ipv4_and_ipv6_and_shuts_down_gracefully() {
    let folder = tempdir().expect("a temporary folder");
    let mut broker = Running::start(serve(folder.path()).args(["--listen", "[::1]:0"]));
    let (v4, v6) = (broker.address(), broker.address());
    assert!(v4.is_ipv4() && v6.is_ipv6());
    let (mut reader, connack) = Client::connect(v6, "reader", true, None);
    assert_eq!(connack, [0, 0]);
    reader.subscribe("a/+");
    let (mut writer, _) = Client::connect(v4, "writer", true, None);
    writer.publish("a/b", "hello", false);
    assert_eq!(reader.message("a/b"), "hello");
    broker.terminate();
    reader.end();
    writer.end();
    let ended = broker.end();
    assert!(ended.status.success(), "{ended:?}");
}

/// A `quorate serve` command with this configuration and a limit of `count` open files.
fn serve_with_files(count: u32, config: &Path, data: &Path) -> Command {
    let mut command = Command::new("sh");
    let script = "ulimit -n \"$1\" && exec \"$0\" serve --listen 127.0.0.1:0 --config \"$2\" --data \"$3\"";
    command.args(["-c", script, env!("CARGO_BIN_EXE_quorate")]).arg(count.to_string()).arg(config).arg(data);
    command
}

#[test]
fn clients_are_refused_before_file_descriptors_run_out() {
    let folder = tempdir().expect("a temporary folder");
    let config = folder.path().join("q.toml");
    std::fs::write(&config, "[storage]\nsegment_bytes = 65536\n").expect("writable");
    let mut broker = Running::start(&mut serve_with_files(200, &config, &folder.path().join("data")));
    let address = broker.address();
    let mut clients = Vec::new();
    let refused = loop {
        assert!(clients.len() < 200, "more connections than files");
        match Client::connect(address, &format!("client {}", clients.len()), true, None) {
            (client, [0, 0]) => clients.push(client),
            (_, connack) => break connack,
        }
    };
    assert_eq!((refused, clients.len()), ([0, 3], 120), "in MQTT's words");
    broker.log_line("limit=\"connections_max\"");
    // Silent connections are held briefly or closed at once, and must not use up the log's file
    // descriptors.
    let silent: Vec<_> = (0..100).map(|_| TcpStream::connect(address).expect("it is accepted")).collect();
    for number in 0..50 {
        // Each message fills most of a log segment, so the log keeps opening new files.
        clients[0].publish(&format!("kept/{number}"), &"x".repeat(40_000), true);
    }
    drop(silent);
    clients.pop();
    // The node notices after a moment that these connections have ended.
    let begun = Instant::now();
    while !Client::is_let_in(address, "late") {
        assert!(begun.elapsed() < LONG, "nobody is let in although one has left");
    }
    broker.terminate();
    let ended = broker.end();
    assert!(ended.status.success() && !ended.stderr.contains("Too many open files"), "{ended:?}");
}

#[test]
fn client_flood_does_not_block_peer_links() {
    let folder = tempdir().expect("a temporary folder");
    let ports = [(); 2].map(|()| free_address().port());
    let member = |node: usize| {
        let members =
            (1..=2).map(|node| format!("{{ node = {node}, address = \"127.0.0.1:{}\" }}", ports[node - 1]));
        let text = format!(
            "[limits]\nconnect_timeout_ms = 60000\n[cluster]\nname = \"lab\"\nnode = {node}\nlisten = \"127.0.0.1:{}\"\nmembers = [{}]\n",
            ports[node - 1],
            members.collect::<Vec<_>>().join(", ")
        );
        let config = folder.path().join(format!("{node}.toml"));
        std::fs::write(&config, text).expect("writable");
        let mut member =
            Running::start(&mut serve_with_files(250, &config, &folder.path().join(node.to_string())));
        let address = member.address();
        (member, address)
    };
    let (mut first, address) = member(1);
    let _silent: Vec<_> = (0..250).map(|_| TcpStream::connect(address).expect("it is accepted")).collect();
    first.log_line("limit=\"connections_max\"");
    let (mut second, _) = member(2);
    for member in [&mut first, &mut second] {
        member.line("cluster ready");
    }
}

#[test]
fn keeps_serving_when_stderr_is_closed() {
    let folder = tempdir().expect("a temporary folder");
    let config = folder.path().join("q.toml");
    std::fs::write(&config, "[log]\nlevel = \"debug\"\n").expect("writable");
    let data = folder.path().join("data");
    let mut broker = Running::start_with_closed_stderr(serve(&data).arg("--config").arg(&config));
    let address = broker.address();
    for name in ["first", "second"] {
        let (mut client, connack) = Client::connect(address, name, true, None);
        assert_eq!(connack, [0, 0]);
        client.publish("a", "there is a line about every connection", false);
    }
    broker.terminate();
    assert!(broker.end().status.success());
}

#[test]
fn client_id_cannot_forge_log_lines() {
    let folder = tempdir().expect("a temporary folder");
    let config = folder.path().join("q.toml");
    std::fs::write(&config, "[log]\nlevel = \"debug\"\n").expect("writable");
    let data = folder.path().join("data");
    let mut broker = Running::start(serve(&data).arg("--config").arg(&config));
    let address = broker.address();
    Client::connect(address, "x\nforged", true, None);
    broker.log_line(r#"client="x\nforged""#);
    broker.terminate();
    let ended = broker.end();
    assert!(!ended.stderr.lines().any(|line| line.starts_with("forged")), "{ended:?}");
}

#[test]
fn second_signal_exits_immediately() {
    let folder = tempdir().expect("a temporary folder");
    let config = folder.path().join("q.toml");
    std::fs::write(&config, "[net]\nclose_timeout_ms = 600000\nshutdown_timeout_ms = 600000\n")
        .expect("writable");
    let mut broker = Running::start(serve(&folder.path().join("data")).arg("--config").arg(&config));
    let address = broker.address();
    // The client keeps its side open, so the broker waits for it.
    let (_client, _) = Client::connect(address, "c", true, None);
    broker.terminate();
    broker.log_line("stopping");
    broker.terminate();
    let ended = broker.end();
    assert_eq!(ended.status.code(), Some(1));
    assert!(ended.stderr.contains("quorate: stopped immediately by a second signal"), "{ended:?}");
}

#[test]
fn acknowledged_messages_survive_a_kill() {
    let folder = tempdir().expect("a temporary folder");
    let mut broker = Running::start(&mut serve(folder.path()));
    let mut address = broker.address();
    let (mut reader, _) = Client::connect(address, "reader", false, None);
    reader.subscribe("a");
    drop(reader);
    for round in 0..3 {
        let (mut writer, _) = Client::connect(address, "writer", true, None);
        writer.publish("a", &format!("message {round}"), false);
        broker.kill();
        broker = Running::start(&mut serve(folder.path()));
        address = broker.address();
    }
    let (mut reader, connack) = Client::connect(address, "reader", false, None);
    assert_eq!(connack, [1, 0], "the session is there");
    for round in 0..3 {
        assert_eq!(reader.message("a"), format!("message {round}"));
    }
}

#[test]
fn write_failure_stops_node_and_keeps_acknowledged_messages() {
    let folder = tempdir().expect("a temporary folder");
    let config = folder.path().join("q.toml");
    std::fs::write(&config, "[storage]\nsegment_bytes = 65536\n").expect("writable");
    let data = folder.path().join("data");
    // Limit the file size. The large message gets a log segment of its own, which exceeds the
    // limit.
    let script = "trap '' XFSZ; ulimit -f 512 && exec \"$0\" \"$@\"";
    let mut command = Command::new("sh");
    command.args([
        "-c",
        script,
        env!("CARGO_BIN_EXE_quorate"),
        "serve",
        "--listen",
        "127.0.0.1:0",
        "--config",
    ]);
    let mut broker = Running::start(command.arg(&config).arg("--data").arg(&data));
    let address = broker.address();
    let (mut reader, _) = Client::connect(address, "reader", false, None);
    reader.subscribe("a");
    drop(reader);
    let (mut writer, _) = Client::connect(address, "writer", true, None);
    writer.publish("a", "small", false);
    writer.publish_only("a", &"x".repeat(700_000), false);
    assert_eq!(writer.rest(), b"", "the publish is not acknowledged");
    let ended = broker.end();
    assert_eq!(ended.status.code(), Some(1));
    let sentence = ended.stderr.lines().last().expect("a sentence");
    assert!(sentence.starts_with("quorate: cannot write to the data directory"), "{sentence}");
    assert!(sentence.contains("stops acknowledging messages"), "{sentence}");
    let mut broker = Running::start(serve(&data).arg("--config").arg(&config));
    let (mut reader, connack) = Client::connect(broker.address(), "reader", false, None);
    assert_eq!(connack, [1, 0]);
    assert_eq!(reader.message("a"), "small");
}

#[test]
fn password_file_and_acl_are_enforced() {
    let folder = tempdir().expect("a temporary folder");
    let passwords = folder.path().join("passwords");
    set_password(&passwords, "alice", "one");
    set_password(&passwords, "bob", "two");
    let mut delete = quorate();
    assert!(run(delete.arg("passwd").arg(&passwords).args(["bob", "--delete"])).status.success());
    let config = folder.path().join("q.toml");
    let rule = "access = \"allow\"\naction = \"all\"\nfilter = \"of/%u/#\"\n";
    let acl = format!("[[acl]]\n{rule}[[acl]]\nuser = \"Alice\"\n{rule}");
    std::fs::write(&config, format!("password_file = {passwords:?}\n{acl}")).expect("writable");
    let data = folder.path().join("data");
    let mut broker = Running::start(serve(&data).arg("--config").arg(&config));
    let address = broker.address();
    broker.log_line("with `quorate passwd` user=\"Alice\"");
    let code = |login| Client::connect(address, "c", true, login).1[1];
    assert_eq!(code(Some(("alice", "one"))), 0);
    assert_eq!(code(Some(("alice", "two"))), 4, "bad user name or password");
    assert_eq!(code(Some(("bob", "two"))), 4, "he was removed");
    assert_eq!(code(None), 5, "not authorized");
    let (mut reader, _) = Client::connect(address, "reader", true, Some(("alice", "one")));
    reader.subscribe("of/alice/#");
    assert_eq!(reader.try_subscribe("of/#"), 0x80, "that is more than hers");
    let (mut writer, _) = Client::connect(address, "writer", true, Some(("alice", "one")));
    writer.publish("of/bob/x", "not hers", false);
    writer.publish("of/alice/x", "hers", false);
    assert_eq!(reader.message("of/alice/x"), "hers");
}

#[test]
fn users_have_client_identifiers_of_their_own() {
    let folder = tempdir().expect("a temporary folder");
    let passwords = folder.path().join("passwords");
    set_password(&passwords, "alice", "one");
    set_password(&passwords, "bob", "two");
    let (alice, bob) = (Some(("alice", "one")), Some(("bob", "two")));
    let config = folder.path().join("q.toml");
    let start = |rule: &str| {
        std::fs::write(&config, format!("password_file = {passwords:?}\n{rule}\n")).expect("writable");
        Running::start(serve(&folder.path().join("data")).arg("--config").arg(&config))
    };

    let mut broker = start("client_id_prefixes = [\"%u:\"]");
    let address = broker.address();
    let (mut reader, connack) = Client::connect(address, "alice:1", false, alice);
    assert_eq!(connack, [0, 0]);
    reader.subscribe("a");
    assert_eq!(Client::connect(address, "alice:1", true, bob).1, [0, 2], "identifier rejected");
    broker.log_line("a client of user `bob` may not use the client identifier `alice:1`");
    let (mut writer, _) = Client::connect(address, "bob:1", true, bob);
    writer.publish("a", "hello", false);
    assert_eq!(reader.message("a"), "hello", "her session is hers");
    broker.terminate();
    assert!(broker.end().status.success());

    let mut broker = start("user_name_as_client_id = true");
    let address = broker.address();
    Client::connect(address, "one", false, alice);
    assert_eq!(Client::connect(address, "another", false, alice).1, [1, 0], "the same session");
    assert_eq!(Client::connect(address, "alice", false, bob).1, [0, 0], "he has his own");
}

#[test]
fn sighup_reloads_password_file_and_ignores_an_invalid_one() {
    let folder = tempdir().expect("a temporary folder");
    let passwords = folder.path().join("passwords");
    set_password(&passwords, "alice", "one");
    let config = folder.path().join("q.toml");
    std::fs::write(&config, format!("password_file = {passwords:?}\n")).expect("writable");
    let mut broker = Running::start(serve(&folder.path().join("data")).arg("--config").arg(&config));
    let address = broker.address();
    let code = |login| Client::connect(address, "c", true, Some(login)).1[1];
    let (mut alice, _) = Client::connect(address, "alice", true, Some(("alice", "one")));

    set_password(&passwords, "bob", "two");
    set_password(&passwords, "alice", "three");
    assert_eq!((code(("bob", "two")), code(("alice", "one"))), (4, 0), "nobody has said so yet");
    broker.hang_up();
    broker.log_line("reloaded the password file");
    assert_eq!((code(("bob", "two")), code(("alice", "one")), code(("alice", "three"))), (0, 4, 0));
    alice.publish("a", "she was connected, and stays so", false);

    let good = std::fs::read(&passwords).expect("it is there");
    std::fs::write(&passwords, "alice\n").expect("writable");
    broker.hang_up();
    broker.log_line("the previous users stay in effect");
    assert_eq!(code(("bob", "two")), 0);
    std::fs::remove_file(&passwords).expect("ours");
    broker.hang_up();
    broker.log_line("cannot read the password file");
    assert_eq!(code(("bob", "two")), 0);

    std::fs::write(&passwords, good).expect("writable");
    broker.hang_up();
    broker.log_line("reloaded the password file");
    broker.terminate();
    assert!(broker.end().status.success());
}

#[test]
fn sighup_reloads_log_levels() {
    let folder = tempdir().expect("a temporary folder");
    let config = folder.path().join("q.toml");
    let write =
        |level: &str| std::fs::write(&config, format!("[log]\nlevel = \"{level}\"\n")).expect("writable");
    write("info,clients=off");
    let mut broker = Running::start(serve(&folder.path().join("data")).arg("--config").arg(&config));
    let address = broker.address();
    Client::connect(address, "unseen", true, None);
    write("info,clients=debug");
    broker.hang_up();
    broker.log_line("reloaded the [log] options level=info,clients=debug before=info,clients=off");
    Client::connect(address, "seen", true, None);
    broker.log_line("connected conn=2 client=\"seen\"");
    write("loud");
    broker.hang_up();
    broker.log_line(&format!(
        "cannot reload the [log] options; the previous ones stay in effect: {}:2: `log.level`: `loud` is not a log level",
        config.display()
    ));
    Client::connect(address, "again", true, None);
    broker.log_line("client=\"again\"");
    broker.terminate();
    let ended = broker.end();
    assert!(ended.status.success() && !ended.stderr.contains("connected conn=1"), "{ended:?}");
}

#[test]
fn reload_revokes_permissions_of_connected_clients() {
    let folder = tempdir().expect("a temporary folder");
    let passwords = folder.path().join("passwords");
    set_password(&passwords, "alice", "one");
    set_password(&passwords, "bob", "two");
    let config = folder.path().join("q.toml");
    let write = |filter: &str| {
        let rule = format!("[[acl]]\naccess = \"allow\"\naction = \"all\"\nfilter = \"{filter}\"\n");
        std::fs::write(&config, format!("password_file = {passwords:?}\n{rule}")).expect("writable");
    };
    write("#");
    let mut broker = Running::start(serve(&folder.path().join("data")).arg("--config").arg(&config));
    let address = broker.address();
    let (mut alice, _) = Client::connect(address, "alice", true, Some(("alice", "one")));
    let (mut bob, _) = Client::connect(address, "bob", true, Some(("bob", "two")));
    alice.subscribe("#");
    bob.publish("secret", "before", false);
    assert_eq!(alice.message("secret"), "before");

    write("open");
    broker.hang_up();
    broker.log_line("reloaded the access rules");
    bob.publish("open", "after", false);
    assert_eq!(alice.message("open"), "after");
    assert_eq!(alice.try_subscribe("secret"), 0x80);

    write("a/#/b");
    broker.hang_up();
    broker.log_line("the previous rules stay in effect");
    write("open");
    let mut delete = quorate();
    assert!(run(delete.arg("passwd").arg(&passwords).args(["bob", "--delete"])).status.success());
    broker.hang_up();
    broker.log_line("authorization to connect was revoked");
    bob.end();
    alice.publish_only("open", "she is still there", false);
    while alice.message_or_ack("open").is_none() {}
    broker.terminate();
    assert!(broker.end().status.success());
}

#[test]
fn passwd_reads_a_pipe_only_with_stdin_flag() {
    let folder = tempdir().expect("a temporary folder");
    let file = folder.path().join("passwords");
    let ended = run(quorate().arg("passwd").arg(&file).arg("alice"));
    assert!(ended.sentence(2).contains("--stdin"), "{ended:?}");
    let ended = run(quorate().arg("passwd").arg(&file).args(["a:b", "--stdin"]));
    assert_eq!(ended.status.code(), Some(2));
    assert!(!file.exists());
}

#[test]
fn printed_configuration_is_valid() {
    let folder = tempdir().expect("a temporary folder");
    let printed = run(quorate().arg("config"));
    assert!(printed.status.success() && printed.stdout.contains("receive_max = 1024"));
    let config = folder.path().join("q.toml");
    std::fs::write(&config, printed.stdout).expect("writable");
    let mut broker = Running::start(serve(&folder.path().join("data")).arg("--config").arg(config));
    broker.address();
}

#[test]
fn usage_errors_exit_with_status_2() {
    for args in [&["--nonsense"][..], &["serve", "--listen", "nowhere"], &["passwd"], &["sing"]] {
        let ended = run(quorate().args(args));
        assert_eq!(ended.status.code(), Some(2), "{args:?}");
        assert!(ended.stdout.is_empty() && !ended.stderr.is_empty(), "{args:?}");
    }
}

#[test]
fn documented_setup_enables_passwords() {
    let folder = tempdir().expect("a temporary folder");
    set_password(&folder.path().join("passwords"), "alice", "one");
    let printed = run(quorate().arg("config").current_dir(folder.path()));
    std::fs::write(folder.path().join("quorate.toml"), printed.stdout).expect("writable");
    let mut command = quorate();
    command.args(["serve", "--config", "quorate.toml", "--listen", "127.0.0.1:0"]).current_dir(folder.path());
    let mut broker = Running::start(&mut command);
    let address = broker.address();
    assert_eq!(Client::connect(address, "thief", true, Some(("alice", "guessed"))).1, [0, 4]);
    broker.log_line("client=\"thief\" user=\"alice\"");
    assert_eq!(Client::connect(address, "hers", true, Some(("alice", "one"))).1, [0, 0]);
}

#[test]
fn missing_password_file_is_logged_and_sighup_is_harmless() {
    let folder = tempdir().expect("a temporary folder");
    let mut broker = Running::start(&mut serve(folder.path()));
    let address = broker.address();
    broker.log_line("no password file is configured, so any client can read and publish every message");
    broker.hang_up();
    broker.log_line("no configuration file or password file to reload");
    assert_eq!(Client::connect(address, "c", true, None).1, [0, 0]);
}

#[test]
fn foreign_protocol_is_named_in_the_log() {
    let folder = tempdir().expect("a temporary folder");
    let mut broker = Running::start(&mut serve(folder.path()));
    let address = broker.address();
    for (first, told) in [
        (b"\x16\x03\x01\x02\x00\x01\x00\x01".as_slice(), "the client sent a TLS handshake"),
        (b"GET / HTTP/1.1\r\n\r\n", "the client sent HTTP"),
    ] {
        TcpStream::connect(address).expect("it listens").write_all(first).expect("it reads");
        broker.log_line(told);
    }
}

#[test]
fn bom_and_crlf_are_accepted_and_utf16_is_rejected() {
    let folder = tempdir().expect("a temporary folder");
    let passwords = folder.path().join("passwords");
    set_password(&passwords, "alice", "one");
    let clean = std::fs::read_to_string(&passwords).expect("it was made");
    let config = folder.path().join("q.toml");
    let text = format!("password_file = {passwords:?}\r\n");
    std::fs::write(&config, format!("\u{feff}{text}")).expect("writable");
    std::fs::write(&passwords, format!("\u{feff}{}  \r\n\r\n", clean.trim_end())).expect("writable");
    let serve_it = || {
        let mut command = serve(&folder.path().join("data"));
        command.arg("--config").arg(&config);
        command
    };
    let mut broker = Running::start(&mut serve_it());
    assert_eq!(Client::connect(broker.address(), "c", true, Some(("alice", "one"))).1, [0, 0]);
    broker.terminate();
    broker.end();
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    std::fs::write(&passwords, utf16(&clean)).expect("writable");
    assert!(run(&mut serve_it()).sentence(1).contains("UTF-16"));
    std::fs::write(&config, utf16(&text)).expect("writable");
    assert!(run(&mut serve_it()).sentence(2).contains("UTF-16"));
}
