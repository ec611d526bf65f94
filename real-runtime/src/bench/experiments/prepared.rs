//! Sets up nodes with `quorate prepare`, each on its own loopback address, and operates them without
//! blocking the clients on this thread.

use super::brokers::{Brokers, succeed, text};
use super::retry::retry;
use super::{failed, failure};
use quorate_common::config::MONITORING_PORT;
use quorate_common::error::Failure;
use quorate_common::secret::new_secret;
use quorate_loadgen::Endpoint;
use quorate_node::auth::Passwords;
use quorate_process::{Node, Signal, Stage};
use std::net::{Ipv4Addr, TcpListener};
use std::process::Output;
use std::time::Duration;
use std::{array, io};
use tokio::process::Command;
use tokio::time::timeout;

/// The ports that `quorate prepare` configures.
pub(super) const CLIENT_PORT: u16 = 8883;
const PORTS: [u16; 3] = [CLIENT_PORT, 7001, MONITORING_PORT];
/// The number of loopback networks that are tried.
const NETWORK_ATTEMPTS: u32 = 16;
/// Timeout for a node to start, to stop, or to report a change.
const TIMEOUT: Duration = Duration::from_secs(60);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The interval between runs of a command such as `quorate health`.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Runs `quorate prepare` for the directory `site`, and adds its nodes.
pub(super) fn prepare(
    nodes: &mut Brokers,
    site: &str,
    flags: &str,
    hosts: &[Ipv4Addr],
) -> Result<(), Failure> {
    succeed(
        nodes.subcommand(&format!("prepare {site} {flags}")).args(hosts.iter().map(Ipv4Addr::to_string)),
    )?;
    for (number, &host) in (1..).zip(hosts) {
        let dir = nodes.path(&format!("{site}/node-{number}"));
        nodes.endpoints.push(Endpoint::encrypted((host, CLIENT_PORT).into(), &dir.join("ca.crt"))?);
        nodes.add_prepared(dir);
    }
    Ok(())
}

/// Starts the stopped nodes, and waits until the first `members` nodes have printed `cluster ready`.
pub(super) async fn start(nodes: &mut Brokers, members: usize) -> Result<(), Failure> {
    nodes.start_all().map_err(failure)?;
    for node in 0..members {
        let probe = async || match nodes.check_running().and_then(|()| nodes[node].stage()) {
            Ok(Stage::Down | Stage::Listening) => {
                Err(format!("{} is not ready after {TIMEOUT:?}", nodes[node].name))
            }
            result => Ok(result),
        };
        retry(TIMEOUT, POLL_INTERVAL, probe).await.map_err(failure)?.map_err(failure)?;
    }
    Ok(())
}

/// Sends SIGTERM, and waits until the node has exited with status 0.
pub(super) async fn stop(node: &mut Node) -> Result<(), Failure> {
    node.signal(Signal::TERM).map_err(failure)?;
    let problem = match retry(TIMEOUT, POLL_INTERVAL, async || node.exit_status().transpose().ok_or(())).await
    {
        // `kill` marks the node as stopped.
        Ok(Ok(status)) if status.success() => return node.kill().map_err(failure),
        Ok(status) => status.map_err(failure)?.to_string(),
        Err(()) => format!("it still runs after {TIMEOUT:?}"),
    };
    Err(failed(&format!("stop {}", node.name), problem))
}

/// Runs `quorate` on the machine of `node`, and fails with its output unless it succeeds.
pub(super) async fn run(node: &Node, arguments: &str) -> Result<(), Failure> {
    let output = output(node, arguments).await?;
    if output.status.success() {
        Ok(())
    } else {
        Err(failed(&format!("run `quorate {arguments}`"), text(&output)))
    }
}

/// Runs a subcommand with the configuration of `node` until it succeeds.
pub(super) async fn run_until_accepted(node: &Node, arguments: &str) -> Result<(), Failure> {
    poll(node, arguments, "accept a command", |output| output.status.success().then_some(())).await
}

/// Runs a subcommand with the configuration of `node` until `accept` returns a value. After a timeout, the
/// error says that the node does not reach `goal`.
pub(super) async fn poll<T>(
    node: &Node,
    arguments: &str,
    goal: &str,
    accept: impl Fn(&Output) -> Option<T>,
) -> Result<T, Failure> {
    let probe = async || {
        let output = output(node, &format!("{arguments} --config quorate.toml")).await?;
        accept(&output).ok_or_else(|| {
            failure(format!("{} does not {goal}; `quorate {arguments}` prints: {}", node.name, text(&output)))
        })
    };
    retry(TIMEOUT, PROBE_INTERVAL, probe).await
}

async fn output(node: &Node, arguments: &str) -> Result<Output, Failure> {
    let mut command = Command::from(node.subcommand(arguments));
    let output = async { timeout(COMMAND_TIMEOUT, command.kill_on_drop(true).output()).await? };
    output.await.map_err(|error| failed(&format!("run `quorate {arguments}`"), error))
}

/// Finds a loopback address for each node, on which all its ports are free.
pub(super) fn free_hosts<const COUNT: usize>() -> Result<[Ipv4Addr; COUNT], Failure> {
    let attempt = || -> io::Result<_> {
        let [high, low, ..] = getrandom::u32().map_err(|it| io::Error::other(it.to_string()))?.to_le_bytes();
        let hosts = array::from_fn(|index| Ipv4Addr::new(127, high.clamp(1, 254), low, index as u8 + 1));
        for host in hosts {
            PORTS.into_iter().try_for_each(|port| TcpListener::bind((host, port)).map(drop))?;
        }
        Ok(hosts)
    };
    (1..NETWORK_ATTEMPTS).fold(attempt(), |found, _| found.or_else(|_| attempt())).map_err(|error| {
        failed(&format!("find {COUNT} addresses in 127.0.0.0/8 with the free ports {PORTS:?}"), error)
    })
}

/// A random password and its hash.
pub(super) fn new_password() -> Result<(String, String), Failure> {
    let password = new_secret().map_err(|error| failed("generate a password", error))?;
    let hash =
        Passwords::hash(password.as_bytes(), false).map_err(|error| failed("hash a password", error))?;
    Ok((password, hash))
}
