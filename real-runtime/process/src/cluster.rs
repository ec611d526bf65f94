//! Real nodes on this host.

use crate::loopback::free_address;
use crate::node::{LOG_FILE, Node, StartupStage};
use crate::process::{failed, succeed};
use crate::serve::{cluster_table, node_config, serve};
use std::io::Read as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::{Deref, DerefMut};
use std::path::{self, Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, io, thread};
use tempfile::TempDir;

const CONFIG_FILE: &str = "quorate.toml";
const DATA_DIR: &str = "data";
const START_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A slice of [`Node`]s, in the directories `node-1`, `node-2` and so on, as `quorate prepare` lays them out.
///
/// Add the nodes, [start](Self::start_all) them, and [wait](Self::wait_until_ready) until they serve. Then
/// index the cluster to inject faults. Dropping it kills the processes. Errors name their node.
#[derive(Debug)]
pub struct Cluster {
    program: PathBuf,
    dir: PathBuf,
    nodes: Vec<Node>,
    /// Declared last, so that it is deleted after the nodes have exited.
    _temporary_dir: Option<TempDir>,
}

impl Cluster {
    /// An empty cluster of the executable `program`, below the absolute path `dir`.
    pub fn new(program: &Path, dir: &Path) -> io::Result<Self> {
        // Commands run in other directories. A bare name is looked up on the `PATH`.
        let program = if program.iter().count() > 1 { path::absolute(program)? } else { program.to_owned() };
        Ok(Cluster { program, dir: dir.to_owned(), nodes: Vec::new(), _temporary_dir: None })
    }

    /// Like [`Cluster::new`], in a directory that is deleted on drop.
    pub fn temporary(program: &Path) -> io::Result<Self> {
        let dir = temporary_dir()?;
        let cluster = Cluster::new(program, dir.path())?;
        Ok(Cluster { _temporary_dir: Some(dir), ..cluster })
    }

    /// The path of a file in the cluster's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Reads a text file in the cluster's directory.
    pub fn read(&self, name: &str) -> io::Result<String> {
        const BYTES_MAX: u64 = 256 << 20;
        let mut text = String::new();
        match fs::File::open(self.path(name)).and_then(|file| file.take(BYTES_MAX).read_to_string(&mut text))
        {
            Ok(bytes) if (bytes as u64) < BYTES_MAX => Ok(text),
            Ok(_) => Err(failed(&format!("read {name}"), io::Error::from(io::ErrorKind::FileTooLarge))),
            Err(error) => Err(failed(&format!("read {name}"), error)),
        }
    }

    /// Writes a text file in the cluster's directory.
    pub fn write(&self, name: &str, text: &str) -> io::Result<()> {
        fs::write(self.path(name), text).map_err(|error| failed(&format!("write {name}"), error))
    }

    /// A command of the executable in the cluster's directory. The `arguments` are separated by spaces.
    pub fn subcommand(&self, arguments: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments.split_whitespace()).current_dir(&self.dir);
        command
    }

    /// Adds a Quorate node with a [`node_config`].
    pub fn add_node(&mut self, listen: Option<SocketAddr>, options: &str) -> io::Result<()> {
        let node = self.add_prepared(&self.create_node_dir()?);
        node.serving_stage =
            if options.contains("[cluster]") { StartupStage::Ready } else { StartupStage::Listening };
        node.configure(&node_config(listen, DATA_DIR, options))
    }

    /// Adds [founders](Self::add_founders) on free ports of 127.0.0.1. Returns their addresses for clients.
    pub fn add_nodes(&mut self, count: usize, options: &str) -> io::Result<Vec<SocketAddr>> {
        let addresses = (0..count).map(|_| Ok([free_address()?, free_address()?]));
        let addresses = addresses.collect::<io::Result<Vec<_>>>()?;
        self.add_founders("lab", &addresses, options)?;
        Ok(addresses.iter().map(|[mqtt, _]| *mqtt).collect())
    }

    /// Adds the founders of the cluster `name`, each with its addresses for clients and for peers. Their
    /// configurations end with the `[cluster]` table, except that a single node is standalone.
    pub fn add_founders(
        &mut self,
        name: &str,
        addresses: &[[SocketAddr; 2]],
        options: &str,
    ) -> io::Result<()> {
        for (node, &[mqtt, peers]) in (1..).zip(addresses) {
            let members = (1..).zip(addresses.iter().map(|[_, peers]| *peers));
            let table = (addresses.len() > 1).then(|| cluster_table(name, node, peers, members));
            self.add_node(Some(mqtt), &format!("{options}\n{}", table.unwrap_or_default()))?;
        }
        Ok(())
    }

    /// Runs `quorate prepare` with `flags` for the directory `site`, and adds a node for each of `hosts`.
    pub fn prepare(&mut self, site: &str, flags: &str, hosts: &[Ipv4Addr]) -> io::Result<()> {
        succeed(
            self.subcommand(&format!("prepare {site} {flags}")).args(hosts.iter().map(Ipv4Addr::to_string)),
        )?;
        for number in 1..=hosts.len() {
            let node = self.add_prepared(&self.path(&format!("{site}/node-{number}")));
            node.serving_stage = if hosts.len() > 1 { StartupStage::Ready } else { StartupStage::Listening };
        }
        Ok(())
    }

    /// Adds the Quorate node with the file `config`, which names `data_dir`. Both paths are absolute.
    pub fn add_configured(&mut self, config: PathBuf, data_dir: PathBuf) -> &mut Node {
        let command = serve(Command::new(&self.program), &config);
        let mut node = Node::new(format!("node {}", self.len() + 1), command, config, data_dir);
        let dir = node.dir().to_owned();
        node.command.current_dir(dir);
        self.nodes.push_mut(node)
    }

    /// Adds another program. `set_up` writes its files to the given directory, and returns its command.
    pub fn add_program(
        &mut self,
        name: &str,
        set_up: impl FnOnce(&Path) -> io::Result<Command>,
    ) -> io::Result<()> {
        let dir = self.create_node_dir()?;
        let mut command = set_up(&dir).map_err(|error| failed(&format!("configure {name}"), error))?;
        command.stdin(Stdio::piped());
        self.nodes.push(Node::new(name.to_owned(), command, dir.join(CONFIG_FILE), dir.join(DATA_DIR)));
        Ok(())
    }

    /// Starts the nodes that are new or were killed.
    pub fn start_all(&mut self) -> io::Result<()> {
        self.iter_mut().filter(|node| node.pid().is_none()).try_for_each(Node::start)
    }

    /// Kills all nodes, even if that fails for one of them.
    pub fn kill_all(&mut self) -> io::Result<()> {
        let results = Vec::from_iter(self.iter_mut().map(Node::kill));
        results.into_iter().collect()
    }

    /// Cuts the power of the nodes with these indices at the same moment. They need a
    /// [modelled disk](Node::add_disk), and can then be started again.
    ///
    /// The page cache is lost. A block in a disk's write cache is kept if `survives` returns true for it.
    pub fn cut_power(&mut self, indices: &[usize], survives: &mut dyn FnMut() -> bool) -> io::Result<()> {
        indices.iter().try_for_each(|index| self.nodes[*index].power_off(survives))?;
        indices.iter().try_for_each(|index| self.nodes[*index].power_on())
    }

    /// The process IDs of the started nodes.
    pub fn pids(&self) -> Vec<u32> {
        self.iter().filter_map(Node::pid).collect()
    }

    /// Fails with the log of a node that has exited without [`Node::kill`].
    pub fn check_running(&mut self) -> io::Result<()> {
        for node in &mut self.nodes {
            if let Some(status) = node.exit_status()? {
                let problem = format!("the process exited ({status}): {}", node.log()?.trim_end());
                return Err(failed(&format!("run {}", node.name), problem));
            }
        }
        Ok(())
    }

    /// The name of a started Quorate node that does not serve clients yet. Fails if a node has exited.
    pub fn first_unready(&mut self) -> io::Result<Option<String>> {
        self.check_running()?;
        for node in self.iter_mut().filter(|node| node.pid().is_some()) {
            if node.stage()? < node.serving_stage {
                return Ok(Some(node.name.clone()));
            }
        }
        Ok(None)
    }

    /// Blocks until all started Quorate nodes serve clients.
    pub fn wait_until_ready(&mut self) -> io::Result<()> {
        self.wait_until(POLL_INTERVAL, |cluster| match cluster.first_unready()? {
            Some(name) => Err(io::Error::other(format!("{name} is not ready"))),
            None => Ok(()),
        })
    }

    /// Blocks until `probe` succeeds. Fails if a node exits, or after two minutes.
    pub fn wait_until(
        &mut self,
        interval: Duration,
        mut probe: impl FnMut(&mut Self) -> io::Result<()>,
    ) -> io::Result<()> {
        let started = Instant::now();
        loop {
            let result = probe(self);
            // Check even after a success: another broker on the same address may have answered.
            self.check_running()?;
            let Err(error) = result else { return Ok(()) };
            if started.elapsed() > START_TIMEOUT {
                return Err(failed("start the nodes", format!("{error}; their logs:\n{}", self.logs()?)));
            }
            thread::sleep(interval);
        }
    }

    /// The [logs](Node::log) of all nodes, concatenated.
    pub fn logs(&self) -> io::Result<String> {
        self.iter().map(Node::log).collect()
    }

    /// Writes the `other` files, and the output of all processes of each node as `node-N.log`, to a new
    /// directory that outlives this process.
    pub fn save_logs(&self, other: &[(&str, String)]) -> io::Result<PathBuf> {
        let (dir, describe) = (temporary_dir()?.keep(), |error| failed("save a log", error));
        for (name, text) in other {
            fs::write(dir.join(name), text).map_err(describe)?;
        }
        for (number, node) in (1..).zip(self.iter()) {
            fs::copy(node.dir().join(LOG_FILE), dir.join(format!("node-{number}.log"))).map_err(describe)?;
        }
        Ok(dir)
    }

    fn add_prepared(&mut self, dir: &Path) -> &mut Node {
        self.add_configured(dir.join(CONFIG_FILE), dir.join(DATA_DIR))
    }

    fn create_node_dir(&self) -> io::Result<PathBuf> {
        let dir = self.dir.join(format!("node-{}", self.len() + 1));
        fs::create_dir_all(&dir).map_err(|error| failed(&format!("create {}", dir.display()), error))?;
        Ok(dir)
    }
}

fn temporary_dir() -> io::Result<TempDir> {
    tempfile::tempdir().map_err(|error| failed("create a temporary directory", error))
}

impl Deref for Cluster {
    type Target = [Node];

    fn deref(&self) -> &[Node] {
        &self.nodes
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut [Node] {
        &mut self.nodes
    }
}

#[cfg(test)]
mod tests {
    use super::{Cluster, Duration, io};
    use crate::StartupStage;

    #[test]
    fn restarted_node_reports_only_its_new_output() {
        let mut cluster = Cluster::temporary("sh".as_ref()).unwrap();
        let mut command = cluster.subcommand("-c");
        command.arg("if [ -e ran ]; then echo broken; else touch ran; echo cluster ready; fi");
        cluster.add_program("script", |_| Ok(command)).unwrap();
        for (output, stage) in [("): cluster ready", StartupStage::Ready), ("): broken", StartupStage::Down)]
        {
            cluster[0].start().unwrap();
            let exit = cluster.wait_until(Duration::from_millis(1), |_| Err(io::ErrorKind::Other.into()));
            assert!(exit.unwrap_err().to_string().ends_with(output));
            assert_eq!(cluster[0].stage().unwrap(), stage);
        }
    }
}
