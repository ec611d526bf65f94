//! Real nodes on this host.

use crate::node::{CONFIG_FILE, DATA_DIR, LOG_FILE, Node};
use crate::process::failed;
use crate::serve::{cluster_table, node_config, serve};
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::{self, Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

const START_TIMEOUT: Duration = Duration::from_secs(120);

/// A slice of [`Node`]s, in the directories `node-1`, `node-2` and so on, as `quorate prepare` lays them out.
///
/// Add the nodes, [start](Self::start_all) them, and [wait](Self::wait_until) until they serve. Then index the
/// cluster to inject faults. Dropping it kills the processes, and leaves the files. Errors name their node.
#[derive(Debug)]
pub struct Cluster {
    program: PathBuf,
    dir: PathBuf,
    nodes: Vec<Node>,
}

impl Cluster {
    /// An empty cluster of the executable `program`, below the absolute path `dir`.
    pub fn new(program: &Path, dir: &Path) -> io::Result<Self> {
        // Commands run in other directories. A bare name is looked up on the `PATH`.
        let program = if program.iter().count() > 1 { path::absolute(program)? } else { program.to_owned() };
        Ok(Cluster { program, dir: dir.to_owned(), nodes: Vec::new() })
    }

    /// A command of the executable in the cluster's directory. The `arguments` are separated by spaces.
    pub fn subcommand(&self, arguments: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments.split_whitespace()).current_dir(&self.dir);
        command
    }

    /// Adds a Quorate node with a [`node_config`].
    pub fn add_node(&mut self, listen: Option<SocketAddr>, options: &str) -> io::Result<()> {
        self.add_prepared(self.create_node_dir()?).configure(&node_config(listen, DATA_DIR, options))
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

    /// Adds the Quorate node whose `quorate.toml` is in `dir`.
    pub fn add_prepared(&mut self, dir: PathBuf) -> &mut Node {
        let mut command = serve(Command::new(&self.program), dir.join(CONFIG_FILE));
        command.current_dir(&dir);
        self.nodes.push_mut(Node::new(format!("node {}", self.len() + 1), command, dir))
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
        self.nodes.push(Node::new(name.to_owned(), command, dir));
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

    /// Blocks until `probe` succeeds. Fails if a node exits, or after two minutes.
    pub fn wait_until(
        &mut self,
        interval: Duration,
        mut probe: impl FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        let started = Instant::now();
        loop {
            let result = probe();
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

    /// Copies the output of all processes of each node to `node-N.log` in `dir`.
    pub fn copy_logs(&self, dir: &Path) -> io::Result<()> {
        (1..).zip(self.iter()).try_for_each(|(number, node)| {
            fs::copy(node.dir().join(LOG_FILE), dir.join(format!("node-{number}.log"))).map(drop)
        })
    }

    fn create_node_dir(&self) -> io::Result<PathBuf> {
        let dir = self.dir.join(format!("node-{}", self.len() + 1));
        fs::create_dir_all(&dir).map_err(|error| failed(&format!("create {}", dir.display()), error))?;
        Ok(dir)
    }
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
    use crate::Stage;

    #[test]
    fn restarted_node_reports_only_its_new_output() {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = Cluster::new("sh".as_ref(), dir.path()).unwrap();
        let mut command = cluster.subcommand("-c");
        command.arg("if [ -e ran ]; then echo broken; else touch ran; echo cluster ready; fi");
        cluster.add_program("script", |_| Ok(command)).unwrap();
        for (output, stage) in [("): cluster ready", Stage::Ready), ("): broken", Stage::Down)] {
            cluster[0].start().unwrap();
            let exit = cluster.wait_until(Duration::from_millis(1), || Err(io::ErrorKind::Other.into()));
            assert!(exit.unwrap_err().to_string().ends_with(output));
            assert_eq!(cluster[0].stage().unwrap(), stage);
        }
    }
}
