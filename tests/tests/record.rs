//! Tests `chaos record` against a real node, and against a scripted MQTT 3.1.1 broker.

use broker_core::codec::packet::{AckProperties, ConnAck, Connect, Publish, SubAck};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use chaos_scenarios::study::deployment::Deployment;
use rustix::process::Signal;
use std::net::{SocketAddr, TcpListener};
use tests::{
    Client, ConnectExt as _, Process, Workdir, bind_loopback, chaos_binary, eventually, qos1, send_signal, v5,
};

fn record(dir: &Workdir, arguments: &str) -> Process {
    Process::start(&mut dir.program(chaos_binary(), &format!("record {arguments}")))
}

/// A node with a login, on which `alice` may use `lab/#`. Returns its plaintext and its TLS port.
fn secured_node() -> (Workdir, Process, SocketAddr, u16) {
    let dir = Workdir::with_users(&[("alice", "secret")]);
    dir.succeed("certs certs broker,localhost");
    dir.write("password", "secret\n");
    let (mut node, address) = dir.serve(
        "password_file = 'passwords'\n[[acl]]\naccess = 'allow'\naction = 'all'\nfilter = 'lab/#'\n\
         [tls]\nlisten = ['127.0.0.1:0']\ncertificate = 'certs/broker.crt'\nkey = 'certs/broker.key'\n",
    );
    let port = node.address_of("mqtts").port();
    (dir, node, address, port)
}

#[test]
fn a_known_workload_gives_its_model() {
    let (dir, _node, address, port) = secured_node();
    let mut devices = Client::connect(address, v5("devices").login(("alice", "secret")));
    devices.publish_retained("lab/old", "stored before the recording");
    let login = "--cafile certs/ca.crt --user alice --password-file password";
    let mut recorder = record(&dir, &format!("localhost:{port} {login} --topic lab/# --seconds 3600"));
    recorder.expect_log("with MQTT 5.0");
    for round in 0..60 {
        for sensor in 0..5 {
            devices.send(Packet::Publish(Publish::new(format!("lab/sensor-{sensor}/t"), "PAYLOAD")));
        }
        if round % 2 == 0 {
            let state = qos1("lab/valve", "PAYLOAD".repeat(10));
            devices.publish_message(Publish { qos: QoS::ExactlyOnce, retain: true, ..state });
        }
    }
    recorder.expect_log("330 messages on 6 topics");
    send_signal(recorder.pid(), Signal::INT);
    let finished = recorder.finish().assert_success();

    let text = dir.read("deployment.toml");
    assert!(!(text.clone() + &finished.lines.concat()).contains("PAYLOAD"));
    let model = Deployment::parse(&text).expect("the file is valid");
    // The rates refer to the recorded time, so they do not depend on the speed of this test.
    let seconds =
        model.about.rsplit(' ').nth(1).and_then(|word| word.parse::<f64>().ok()).expect("a duration");
    let expected = [("lab/sensor-{n}/t", (5, 7, 0, false), 300.0), ("lab/valve", (1, 70, 2, true), 30.0)];
    assert_eq!(model.clients.len(), expected.len() + 1, "{text}");
    for (group, (topic, shape, messages)) in model.clients.iter().zip(expected) {
        assert_eq!(group.publish.as_deref(), Some(topic), "{text}");
        assert_eq!((group.count, group.bytes, group.qos, group.retain), shape, "{text}");
        assert!((group.count as f64 * seconds / group.every_s / messages - 1.0).abs() < 0.1, "{text}");
    }
}

#[test]
fn errors_name_the_cause_and_write_no_file() {
    let (dir, _node, address, port) = secured_node();
    let login = format!("{address} --user alice --password-file password");
    for (arguments, text) in [
        (address.to_string(), "check --user"),
        (format!("{login} --topic other/#"), "the subscription to 'other/#' was refused"),
        (format!("{login} --topic lab/# --seconds 1"), "no message was published"),
        (format!("localhost:{port}"), "whether it needs --tls"),
        (format!("127.0.0.1:{port} --cafile certs/ca.crt"), "TLS failed"),
        (format!("{address} --user alice --password-file /dev/null"), "put the password on its first line"),
        (format!("{address} --certificate certs/broker.crt --key password --cafile certs/ca.crt"), "PEM key"),
        (format!("{login} --out password"), "add --force"),
        (format!("{login} --out certs --force"), "not a regular file"),
        (format!("{login} --out missing/lab.toml"), "cannot write missing/lab.toml"),
    ] {
        record(&dir, &arguments).finish().assert_failure(2, text);
    }
    assert!(!dir.path("deployment.toml").exists());
    assert_eq!(dir.read("password"), "secret\n");
}

/// Accepts a connection, and reads its CONNECT.
fn accept(listener: &TcpListener) -> (Client, Connect) {
    let mut stream = None;
    eventually(|| {
        stream = listener.accept().ok();
        stream.is_some()
    });
    let (stream, _) = stream.expect("a connection was accepted");
    stream.set_nonblocking(false).expect("the socket is open");
    let mut peer = Client::without_handshake(stream, Version::V3);
    match peer.receive() {
        Packet::Connect(connect) => (peer, *connect),
        other => peer.unexpected(&other),
    }
}

/// Refuses MQTT 5.0, grants QoS 1, and sends one stored and one new message.
fn serve_old_protocol(listener: &TcpListener) -> Client {
    let (mut peer, connect) = accept(listener);
    assert_eq!(connect.version, Version::V5);
    peer.send(Packet::ConnAck(ConnAck::new(false, ReasonCode::UnsupportedProtocolVersion)));
    let (mut peer, connect) = accept(listener);
    assert!(connect.version == Version::V3 && connect.clean_start && connect.will.is_none(), "{connect:?}");
    let subscribe = match peer.request(Packet::ConnAck(ConnAck::new(false, ReasonCode::Success))) {
        Packet::Subscribe(subscribe) => subscribe,
        other => peer.unexpected(&other),
    };
    let reasons = vec![ReasonCode::GrantedQoS1];
    peer.send(Packet::SubAck(SubAck { id: subscribe.id, properties: AckProperties::default(), reasons }));
    peer.send(Packet::Publish(Publish { retain: true, ..Publish::new("stored", "old") }));
    peer.send(Packet::Publish(qos1("lab/door", "open")));
    loop {
        match peer.receive() {
            Packet::PubAck(_) => return peer,
            Packet::PingReq => peer.send(Packet::PingResp),
            other => peer.unexpected(&other),
        }
    }
}

#[test]
fn an_old_broker_is_recorded_across_a_lost_connection() {
    let dir = Workdir::new();
    dir.write("deployment.toml", "an earlier recording");
    let (listener, address) = bind_loopback();
    listener.set_nonblocking(true).expect("the socket is open");
    let mut recorder = record(&dir, &format!("{address} --seconds 3600 --force"));
    drop(serve_old_protocol(&listener));
    recorder.expect_log("lost the connection");
    let mut peer = serve_old_protocol(&listener);
    recorder.terminate();
    // The recorder does not wait long for its last ping, so it may close the connection first.
    while matches!(peer.try_receive(), Ok(Packet::PingReq)) && peer.try_send(&[Packet::PingResp]).is_ok() {}
    recorder.finish().assert_success();
    let text = dir.read("deployment.toml");
    for part in
        ["2 messages on 1 topic ", "lost 1 time", "granted only QoS 1", "FILL IN: not visible in MQTT 3.1.1"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
}
