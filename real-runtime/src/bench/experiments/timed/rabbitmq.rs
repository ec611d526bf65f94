//! Starts a RabbitMQ cluster that serves MQTT from quorum queues.
//!
//! Erlang's port mapper, epmd, would outlive the benchmark. The nodes do without it: each has its own
//! loopback address, and all use the same distribution port.

use crate::experiments::brokers::{Brokers, temp_dir};
use crate::experiments::{failed, failure};
use broker_core::codec::QoS;
use quorate_common::error::Failure;
use quorate_common::secret::new_secret;
use quorate_loadgen::BenchClient;
use quorate_process::DiskModel;
use quorate_process::loopback::free_address;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::process::Command;

pub(super) const INSTALL: &str =
    "run `micromamba create -p DIR -c conda-forge rabbitmq-server`, and add DIR/bin to PATH";
const HOSTS: [Ipv4Addr; 3] =
    [Ipv4Addr::new(127, 0, 66, 1), Ipv4Addr::new(127, 0, 66, 2), Ipv4Addr::new(127, 0, 66, 3)];
/// One scheduler and no busy waiting, because the nodes share their cores.
const SCHEDULER_FLAGS: &str = "+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none";
/// The client identifier of the session whose replicas are counted.
const PROBE_CLIENT: &str = "replicas";

/// The settings that the nodes and their command-line tools share.
struct RabbitMqCluster<'a> {
    /// The path of `rabbitmq-server`.
    program: &'a Path,
    /// The secret that lets its holder run code in a node.
    cookie: String,
    erlang_flags: String,
    mqtt_port: u16,
}

/// Starts three nodes, and checks that a durable session gets a replica on each.
pub(super) async fn start_cluster(program: &Path, disk: Option<DiskModel>) -> Result<Brokers, Failure> {
    let free_port = || free_address().map(|address| address.port()).map_err(failure);
    let cluster = RabbitMqCluster {
        program,
        cookie: new_secret().map_err(|error| failed("generate an Erlang cookie", error))?,
        erlang_flags: format!("{SCHEDULER_FLAGS} -start_epmd false -erl_epmd_port {}", free_port()?),
        mqtt_port: free_port()?,
    };
    let mut nodes = Brokers::new(program)?;
    for host in HOSTS {
        nodes.add_peer("rabbitmq-server", (host, cluster.mqtt_port).into(), |dir| cluster.node(host, dir))?;
    }
    let nodes = nodes.with_disks(disk)?.start()?;
    let checked = cluster.check_replicas(&nodes, temp_dir()?.path()).await;
    checked.map_err(|error| failed("confirm RabbitMQ's three replicas", error))?;
    Ok(nodes)
}

/// The command that prints the version of the server `program`.
pub(super) fn version_command(program: &Path) -> Command {
    let mut command = Command::new(program.with_file_name("rabbitmqctl"));
    // Without these flags, it would start epmd and create a cookie in the user's home directory.
    command.env("RABBITMQ_CTL_ERL_ARGS", "-start_epmd false -dist_listen false -setcookie unused");
    command.arg("version");
    command
}

impl RabbitMqCluster<'_> {
    /// Writes the files of the node on `host` to `dir`, and returns the command that starts it.
    fn node(&self, host: Ipv4Addr, dir: &Path) -> io::Result<Command> {
        let mut config = format!(
            "listeners.tcp = none\nmqtt.listeners.tcp.1 = {host}:{}\nloopback_users = none\n\
             mqtt.durable_queue_type = quorum\nmqtt.prefetch = 1024\nlog.console.level = error\n\
             cluster_formation.peer_discovery_backend = classic_config\n",
            self.mqtt_port
        );
        for (number, member) in (1..).zip(HOSTS) {
            config += &format!("cluster_formation.classic_config.nodes.{number} = rabbit@{member}\n");
        }
        fs::write(dir.join("rabbitmq.conf"), config)?;
        fs::write(dir.join("enabled_plugins"), "[rabbitmq_mqtt].")?;
        let interface = format!("{{{host}}}").replace('.', ",");
        let mut command = self.command(self.program, host, dir)?;
        command
            // The Erlang VM then replaces the start script, so the child is the process to measure and kill.
            .env("RABBITMQ_ALLOW_INPUT", "true")
            // By default, every node would pin its scheduler to the first core.
            .env("RABBITMQ_SCHEDULER_BIND_TYPE", "u")
            .env("RABBITMQ_LOGS", "-")
            // `+Bd` lets Ctrl-C end the node. With `-name`, RabbitMQ does not query epmd.
            .args(["+Bd", "-noinput", "-name", &format!("rabbit@{host}")])
            .args(self.erlang_flags.split(' '))
            .args(["-kernel", "inet_dist_use_interface", &interface])
            .args(["-env", "ERL_FLAGS", &self.helper_flags()]);
        Ok(command)
    }

    /// A command for the node on `host` that uses `dir` instead of the installation's configuration and data.
    fn command(&self, program: &Path, host: Ipv4Addr, dir: &Path) -> io::Result<Command> {
        let cookie =
            File::options().write(true).create_new(true).mode(0o600).open(dir.join(".erlang.cookie"));
        cookie?.write_all(self.cookie.as_bytes())?;
        let mut command = Command::new(program);
        command
            .env("HOME", dir)
            .env("ERL_EPMD_PORT", "0")
            .env("RABBITMQ_NODENAME", format!("rabbit@{host}"))
            .env("RABBITMQ_USE_LONGNAME", "true");
        for (variable, file) in [
            ("RABBITMQ_CONFIG_FILE", "rabbitmq.conf"),
            ("RABBITMQ_CONFIG_FILES", "conf.d"),
            ("RABBITMQ_ADVANCED_CONFIG_FILE", "advanced.config"),
            ("RABBITMQ_CONF_ENV_FILE", "rabbitmq-env.conf"),
            ("RABBITMQ_ENABLED_PLUGINS_FILE", "enabled_plugins"),
            ("RABBITMQ_MNESIA_BASE", "data"),
            ("RABBITMQ_LOG_BASE", "logs"),
        ] {
            command.env(variable, dir.join(file));
        }
        Ok(command)
    }

    /// The flags of the short-lived VMs of peer discovery and of the tools, which must not listen.
    fn helper_flags(&self) -> String {
        format!("{} -dist_listen false", self.erlang_flags)
    }

    /// Nodes that fail to find each other still serve clients, with a single replica.
    async fn check_replicas(&self, node: &Brokers, dir: &Path) -> io::Result<()> {
        let connect = |is_clean| BenchClient::connect(node.endpoint(), PROBE_CLIENT.to_owned(), is_clean);
        let mut client = connect(false).await?;
        client.subscribe(PROBE_CLIENT, QoS::AtLeastOnce).await?;
        client.disconnect().await?;
        let output = self
            .command(&self.program.with_file_name("rabbitmq-queues"), HOSTS[0], dir)?
            .env("RABBITMQ_CTL_ERL_ARGS", self.helper_flags())
            .args(["quorum_status", &format!("mqtt-subscription-{PROBE_CLIENT}qos1")])
            .output()?;
        let status = String::from_utf8_lossy(&output.stdout);
        let replicas =
            status.lines().filter(|row| row.contains("leader") || row.contains("follower")).count();
        if !output.status.success() || replicas != HOSTS.len() {
            return Err(io::Error::other(format!(
                "`rabbitmq-queues quorum_status` printed:\n{status}{}\nFor the tested package, {INSTALL}",
                String::from_utf8_lossy(&output.stderr)
            )));
        }
        eprintln!("RabbitMQ: a durable session's quorum queue has {replicas} running replicas");
        connect(true).await?.disconnect().await
    }
}
