//! The configuration file and the command line of `quorate serve`.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

/// A configuration with the plaintext MQTT listener `listen` and the data directory `data`. `options` has
/// further top-level options, and then tables.
pub fn node_config(listen: Option<SocketAddr>, data: &str, options: &str) -> String {
    let listen = listen.map(|address| format!("'{address}'")).unwrap_or_default();
    format!("listen = [{listen}]\ndata = '{data}'\n{options}\n")
}

/// The `[cluster]` table of `node`, which listens for peers on `listen`, and dials `members` at the given
/// addresses. Further options of the table may be appended.
pub fn cluster_table(
    name: &str,
    node: u8,
    listen: SocketAddr,
    members: impl IntoIterator<Item = (u8, SocketAddr)>,
) -> String {
    let member = |(node, address)| format!("{{ node = {node}, address = '{address}' }}");
    let members = Vec::from_iter(members.into_iter().map(member)).join(", ");
    format!("[cluster]\nname = '{name}'\nnode = {node}\nlisten = '{listen}'\nmembers = [{members}]\n")
}

/// Makes the command `quorate` run a node with the file `config`, with piped output. The node stops when
/// this process ends, even by SIGKILL.
pub fn serve(mut quorate: Command, config: impl AsRef<Path>) -> Command {
    quorate.args(["serve", "--until-stdin-ends", "--config"]).arg(config.as_ref());
    quorate.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    // A separate process group keeps the terminal's Ctrl-C from reaching the node. The parent handles it and
    // signals each node exactly once.
    quorate.process_group(0);
    quorate
}
