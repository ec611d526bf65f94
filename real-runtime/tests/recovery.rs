//! Tests the replacement of a member that has lost its data, and the change of a member's address.

use crate::support::{Client, Ended, Running, free_address, quorate, run};
use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use tempfile::{TempDir, tempdir};

/// Three members configured by hand, with the files `N.toml` and the directories `data-N`.
struct Cluster {
    folder: TempDir,
    /// The peer addresses of the members, and a spare one.
    addresses: [String; 4],
}

impl Cluster {
    fn start() -> (Self, [Running; 3]) {
        let addresses = [(); 4].map(|()| free_address().to_string());
        let cluster = Cluster { folder: tempdir().expect("a temporary folder"), addresses };
        let member =
            |node: usize| format!("{{ node = {node}, address = '{}' }}", cluster.addresses[node - 1]);
        let members = [1, 2, 3].map(member).join(", ");
        let mut nodes = [1, 2, 3].map(|node| {
            let text = format!(
                "listen = ['127.0.0.1:0']\ndata = 'data-{node}'\n[cluster]\nname = 'lab'\nnode = {node}\nshards = 2\n\
                 listen = '{}'\nmembers = [{members}]\n",
                cluster.addresses[node - 1]
            );
            fs::write(cluster.folder.path().join(format!("{node}.toml")), text).expect("writable");
            cluster.serve(node)
        });
        let [first, ..] = nodes.each_mut().map(ready);
        Client::connect(first, "sensor", true, None).0.publish("kept", "21.5", true);
        (cluster, nodes)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = quorate();
        command.args(line.split(' ')).current_dir(self.folder.path());
        command
    }

    fn serve(&self, node: usize) -> Running {
        Running::start(&mut self.command(&format!("serve --config {node}.toml")))
    }

    fn run(&self, line: &str) -> Ended {
        run(&mut self.command(line))
    }

    fn succeed(&self, line: &str) -> String {
        let ended = self.run(line);
        assert!(ended.status.success(), "{line}: {ended:?}");
        ended.stdout
    }
}

/// Waits until `node` serves, and returns its MQTT address.
fn ready(node: &mut Running) -> SocketAddr {
    let address = node.address();
    node.line("cluster ready");
    address
}

fn assert_has_the_message(address: SocketAddr) {
    let (mut client, _) = Client::connect(address, "reader", true, None);
    client.subscribe("kept");
    assert_eq!(client.message("kept"), "21.5");
}

const REPLACE: &str = "join --replace 3 --config 3.toml";
const ADVICE: &str = "`quorate join --replace 3 --config FILE`";

#[test]
fn empty_member_is_replaced_with_the_command_that_the_errors_name() {
    let (cluster, [mut first, _second, third]) = Cluster::start();
    assert!(cluster.run(REPLACE).sentence(1).starts_with("cannot replace node 3"), "the node runs");
    assert!(
        cluster.run("join --replace 2 --config 3.toml").sentence(2).contains("configures node 3, not node 2")
    );
    third.kill();
    fs::remove_dir_all(cluster.folder.path().join("data-3")).expect("removable");
    let mut empty = cluster.serve(3);
    empty.log_line(ADVICE);
    first.log_line(ADVICE);
    empty.kill();

    let mut successor = Running::start(&mut cluster.command(REPLACE));
    successor.line("node 4 takes the place of node 3; 3.toml now configures node 4");
    let address = ready(&mut successor);
    cluster.succeed("members --config 1.toml --wait");
    assert_has_the_message(address);
    assert!(cluster.run(REPLACE).sentence(2).contains("quorate serve --config 3.toml"));
    successor.kill();
    ready(&mut cluster.serve(3));
}

#[test]
fn interrupted_replacement_of_a_damaged_member_is_repeated_and_keeps_its_data() {
    let (cluster, [_first, _second, third]) = Cluster::start();
    third.kill();
    let folder = cluster.folder.path();
    let segment = folder.join("data-3/wal-0000000000000001");
    let mut bytes = fs::read(&segment).expect("a segment");
    bytes[20] ^= 1;
    fs::write(&segment, &bytes).expect("writable");
    let refused = cluster.run("serve --config 3.toml");
    assert!(refused.sentence(1).contains(ADVICE), "{refused:?}");

    // A file in place of the subdirectory stops the command after the cluster has committed.
    let kept = folder.join("data-3/replaced-node-3");
    fs::write(&kept, "").expect("writable");
    assert!(cluster.run(REPLACE).sentence(1).contains("repeat this command"));
    fs::remove_file(&kept).expect("removable");
    assert!(cluster.succeed(&format!("{REPLACE} --no-serve")).contains("node 4 takes the place of node 3"));
    assert_eq!(fs::read(kept.join("wal-0000000000000001")).expect("kept"), bytes);
    assert_has_the_message(ready(&mut cluster.serve(3)));
}

#[test]
fn member_keeps_its_id_and_data_at_a_new_address() {
    let (cluster, [mut first, second, third]) = Cluster::start();
    // Nodes 1 and 2 can become ready before node 3 has linked with both.
    first.log_line("the cluster raised its feature level");
    let [taken, _, old, new] = &cluster.addresses;
    let refused = cluster.run(&format!("members --config 1.toml address 3 {taken}"));
    assert!(refused.sentence(1).contains("node 1 is already a member at this address"), "{refused:?}");
    third.kill();
    cluster.succeed(&format!("members --config 1.toml address 3 {new}"));
    let path = cluster.folder.path().join("3.toml");
    fs::write(&path, fs::read_to_string(&path).expect("readable").replace(old, new)).expect("writable");
    let mut third = cluster.serve(3);
    assert_has_the_message(ready(&mut third));
    let table = cluster.succeed("members --config 1.toml");
    assert!(table.contains(&format!("\n3     {new} ")) && !table.contains(old), "{table}");

    // Node 1 restarts with the old address in its configuration, and needs node 3 for a quorum.
    first.kill();
    second.kill();
    assert_has_the_message(ready(&mut cluster.serve(1)));
}
