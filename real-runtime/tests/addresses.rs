//! Tests host names as addresses, and listen addresses that the host does not have yet.

use crate::support::{Client, Running, free_address, quorate, run};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::tempdir;

fn serve(folder: &Path, config: &Path) -> Command {
    let mut command = quorate();
    command.arg("serve").arg("--config").arg(config).current_dir(folder);
    command
}

/// A port that is currently free on the loopback interface.
#[test]
fn host_name_is_bound_on_all_its_addresses() {
    let folder = tempdir().expect("a temporary folder");
    let port = free_address().port();
    let mut command = quorate();
    command
        .args(["serve", "--listen", &format!("localhost:{port}"), "--data"])
        .arg(folder.path().join("data"));
    let mut broker = Running::start(&mut command);
    let address = broker.address();
    assert_eq!(address, SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    assert!(Client::is_let_in(address, "anybody"));
    if TcpListener::bind("[::1]:0").is_ok() {
        let other = broker.address();
        assert_eq!(other.to_string(), format!("[::1]:{port}"));
        assert!(Client::is_let_in(other, "anybody"));
    }
}

#[test]
fn node_waits_for_unavailable_listen_address() {
    let folder = tempdir().expect("a temporary folder");
    // An address reserved for documentation by RFC 5737, so no host has it.
    let listen = format!("192.0.2.77:{}", free_address().port());
    let config = folder.path().join("q.toml");
    fs::write(&config, format!("listen = [\"{listen}\"]\nallow_anonymous = true\n")).expect("writable");
    let mut broker = Running::start(&mut serve(folder.path(), &config));
    broker.log_line(&format!("cannot listen on {listen} yet: this host does not have the address; retrying"));
    broker.terminate();
    let ended = broker.end();
    assert!(ended.status.success() && ended.stdout.is_empty(), "{ended:?}");
    assert!(!folder.path().join("quorate-data").exists(), "nothing was begun");
}

/// The configuration of a member that listens on `localhost`, with certificates for that name.
fn member(folder: &Path, node: u32, port: u16, members: &[(u32, u16)]) -> PathBuf {
    let joins = !members.iter().any(|(other, _)| *other == node);
    let members =
        members.iter().map(|(node, port)| format!("{{ node = {node}, address = \"localhost:{port}\" }}"));
    let text = format!(
        "listen = [\"127.0.0.1:0\"]\ndata = \"data-{node}\"\n\
         [tls]\nlisten = []\ncertificate = \"certs/node.crt\"\nkey = \"certs/node.key\"\n\
         [cluster]\nname = \"lab\"\nnode = {node}\nlisten = \"localhost:{port}\"\njoins = {joins}\nreplicas = 1\nshards = 2\n\
         ca = \"certs/ca.crt\"\nmembers = [{}]\n",
        members.collect::<Vec<_>>().join(", ")
    );
    let path = folder.join(format!("node-{node}.toml"));
    fs::write(&path, text).expect("writable");
    path
}

#[test]
fn members_connect_by_host_name_with_matching_certificates() {
    let folder = tempdir().expect("a temporary folder");
    let folder = folder.path();
    let made = run(quorate().args(["certs", "certs", "node,localhost"]).current_dir(folder));
    assert!(made.status.success(), "{made:?}");
    let ports = [free_address().port(), free_address().port(), free_address().port()];
    let founders = [(1, ports[0]), (2, ports[1])];
    let mut running: Vec<Running> = founders
        .iter()
        .map(|(node, port)| Running::start(&mut serve(folder, &member(folder, *node, *port, &founders))))
        .collect();
    running.iter_mut().for_each(|member| member.line("cluster ready"));
    let third = member(folder, 3, ports[2], &founders[..1]);
    let mut joiner = Running::start(&mut serve(folder, &third));
    joiner.address();
    // Wait for the feature level to rise. Until then the cluster may include first-version members,
    // which do not support host names.
    running[0].log_line("the cluster raised its feature level");
    let operate = |arguments: &[&str]| {
        run(quorate().args(["members", "--config", "node-1.toml"]).args(arguments).current_dir(folder))
    };
    let name = format!("localhost:{}", ports[2]);
    let joined = operate(&["join", "3", &name, "--wait"]);
    assert!(joined.status.success(), "{joined:?}");
    joiner.line("cluster ready");
    let shown = operate(&[]).stdout;
    assert!(shown.contains(&name) && !shown.contains("unreachable"), "{shown}");
}
