//! The three nodes of the lab, and the single node of its second site. They run the output of
//! `quorate prepare`, to which the full workload adds queued QoS 0 and the bridge.

use super::accounts::{RULES, UserAccounts};
use super::hung_disk::HungDisk;
use super::roster::{Client, LabWorkload, NODES, REMOTE_NODE};
use crate::experiments::brokers::commands::poll;
use crate::experiments::brokers::{Brokers, TLS_PORT};
use crate::experiments::failure;
use quorate_common::error::Failure;
use quorate_process::loopback::free_hosts;
use quorate_process::{Node, output_text};
use std::net::Ipv4Addr;
use std::process::Output;

/// The index of the node whose disk can hang.
pub(super) const HUNG_NODE: usize = 1;
/// The directory for the second site's output of `quorate prepare`.
const REMOTE_DIR: &str = "remote";
const QUEUE_QOS0: &str = "\n[messages]\nqueue_qos0 = [\"lab/#\"]\n";

/// Prepares the sites that `workload` needs, and spawns their nodes. Also returns the disk of [`HUNG_NODE`].
pub(super) fn start(workload: LabWorkload, accounts: &UserAccounts) -> Result<(Brokers, HungDisk), Failure> {
    let mut nodes = Brokers::quorate(None)?;
    let hosts = free_hosts::<{ NODES + 1 }>().map_err(failure)?;
    let bridge_password = accounts.passwords[&Client::Bridge].as_str();
    for (name, text) in
        [("passwords", &*accounts.file), ("rules.toml", RULES), ("bridge-password", bridge_password)]
    {
        nodes.write(name, text).map_err(failure)?;
    }
    nodes.prepare(".", "--acl rules.toml", &hosts[..NODES])?;
    let disk = HungDisk::build(nodes[HUNG_NODE].dir())?;
    disk.attach(&mut nodes[HUNG_NODE].command);
    if workload == LabWorkload::Full {
        nodes.configure(&bridge_table(&nodes, hosts[REMOTE_NODE]))?;
        nodes.prepare(REMOTE_DIR, "--architecture centralized --acl rules.toml", &hosts[NODES..])?;
        nodes[REMOTE_NODE].name += " (the second site)";
        nodes.configure(QUEUE_QOS0)?;
    }
    nodes.start_all().map_err(failure)?;
    Ok((nodes, disk))
}

/// Waits until `quorate health` succeeds.
pub(super) async fn wait_until_healthy(node: &Node) -> Result<(), Failure> {
    poll(node, "health", "become ready", |output| output.status.success().then_some(())).await
}

/// Waits until `quorate health` fails because of the disk.
pub(super) async fn wait_until_disk_stalled(node: &Node) -> Result<(), Failure> {
    let is_stalled = |output: &Output| !output.status.success() && output_text(output).contains("disk");
    poll(node, "health", "report its disk", |output| is_stalled(output).then_some(())).await
}

/// A bridge that carries all topics in both directions. With MQTT 3.1.1, it cannot decline retained messages.
fn bridge_table(nodes: &Brokers, remote: Ipv4Addr) -> String {
    let user = Client::Bridge;
    let password = nodes.path("bridge-password");
    let ca = nodes.path(REMOTE_DIR).join("certs/ca.crt");
    format!(
        "\n[[bridge]]\nname = \"remote\"\naddress = \"{remote}:{TLS_PORT}\"\nprotocol = \"3.1.1\"\n\
         out = [\"lab/#\"]\nin = [\"lab/#\"]\nuser = \"{user}\"\npassword_file = {password:?}\nca = {ca:?}\n"
    )
}
