//! Tests host names as addresses, and listen addresses that the host does not have yet.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use tests::{Workdir, await_ready, free_address, is_admitted};

#[test]
fn host_name_is_bound_on_all_its_addresses() {
    let dir = Workdir::new();
    let port = free_address().port();
    let mut broker = dir.start(&format!("serve --listen localhost:{port} --data data"));
    let address = broker.address();
    assert_eq!(address, SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    assert!(is_admitted(address, "anybody"));
    if TcpListener::bind("[::1]:0").is_ok() {
        let other = broker.address();
        assert_eq!(other.to_string(), format!("[::1]:{port}"));
        assert!(is_admitted(other, "anybody"));
    }
}

#[test]
fn node_waits_for_unavailable_listen_address() {
    let dir = Workdir::new();
    // An address reserved for documentation by RFC 5737, so no host has it.
    let listen = format!("192.0.2.77:{}", free_address().port());
    dir.write("q.toml", format!("listen = ['{listen}']\nallow_anonymous = true\n"));
    let mut broker = dir.start("serve --config q.toml");
    broker
        .expect_log(&format!("cannot listen on {listen} yet: this host does not have the address; retrying"));
    assert_eq!(broker.stop().stdout, "");
    assert!(!dir.path("quorate-data").exists(), "the node must not create a data directory");
}

#[test]
fn members_connect_by_host_name_with_matching_certificates() {
    let dir = Workdir::new();
    dir.succeed("certs certs node,localhost");
    let ports = [(); 3].map(|()| free_address().port());
    let start = |node: usize, members: &[usize]| {
        let member = |node: &usize| format!("{{ node = {node}, address = 'localhost:{}' }}", ports[node - 1]);
        let text = format!(
            "listen = ['127.0.0.1:0']\ndata = 'data-{node}'\n\
             [tls]\nlisten = []\ncertificate = 'certs/node.crt'\nkey = 'certs/node.key'\n\
             [cluster]\nname = 'lab'\nnode = {node}\nlisten = 'localhost:{}'\njoins = {}\nreplicas = 1\n\
             shards = 2\nca = 'certs/ca.crt'\nmembers = [{}]\n",
            ports[node - 1],
            !members.contains(&node),
            Vec::from_iter(members.iter().map(member)).join(", ")
        );
        dir.write(&format!("{node}.toml"), text);
        dir.serve_node(node as u8).0
    };
    let mut founders = [1, 2].map(|node| start(node, &[1, 2]));
    await_ready(&mut founders);
    let mut joiner = start(3, &[1]);
    let name = format!("localhost:{}", ports[2]);
    dir.succeed(&format!("members --config 1.toml join 3 {name} --wait"));
    joiner.expect_line("cluster ready");
    let shown = dir.run("members --config 1.toml").stdout;
    assert!(shown.contains(&name) && !shown.contains("unreachable"), "{shown}");
}
