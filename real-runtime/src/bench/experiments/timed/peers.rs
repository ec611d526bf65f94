//! Adds the third-party brokers that are installed, and that `--only` selects, to a testbed.
//!
//! | peer | package | settings | acknowledges a message |
//! | --- | --- | --- | --- |
//! | RabbitMQ | conda-forge's `rabbitmq-server` | quorum queues, whose replicas `bench` counts; 1,024 messages in flight; one unpinned scheduler for each node, without busy waiting | after fsync on a majority |
//! | NATS | Debian's `nats-server` | JetStream, `stream_replicas: 3`; 1,024 in flight; redelivery after 5 s | before fsync |
//! | mosquitto | Debian's `mosquitto` | `set_tcp_nodelay`; 256 in flight; no logging or persistence | from memory |

use super::{Testbed, interrupted, nats, rabbitmq};
use crate::experiments::brokers::{BrokerKind, find_on_path};
use crate::experiments::{Options, failed};
use quorate_common::error::Failure;
use std::path::PathBuf;
use std::process::Command;

pub(super) const RABBITMQ: &str = "RabbitMQ";
pub(super) const NATS: &str = "NATS";

/// Starts RabbitMQ and NATS, with three nodes each.
pub(super) async fn add_replicated(testbed: &mut Testbed, options: &Options) -> Result<(), Failure> {
    if options.selects(RABBITMQ)
        && let Some(program) = find_or_skip("rabbitmq-server", rabbitmq::INSTALL)
    {
        let version = version(&mut rabbitmq::version_command(&program))?;
        let nodes = testbed.progress.unless_stopped(rabbitmq::start_cluster(&program, testbed.disk)).await;
        testbed.add_peer(
            format!("{RABBITMQ} {version}, three replicas, fsync"),
            nodes.ok_or_else(interrupted)??,
        );
    }
    if options.selects(NATS)
        && let Some(program) = find_or_skip("nats-server", "on Debian, run `apt-get install nats-server`")
    {
        let name = format!("{NATS} {}, three replicas, no fsync", version(Command::new(&program).arg("-v"))?);
        testbed.add_peer(name, nats::start_cluster(&program, testbed.disk)?);
    }
    Ok(())
}

pub(super) fn add_mosquitto(testbed: &mut Testbed, options: &Options) -> Result<(), Failure> {
    if options.selects("mosquitto")
        && let Some(program) = find_or_skip("mosquitto", "on Debian, run `apt-get install mosquitto`")
    {
        let name = format!("mosquitto {}, no disk", version(Command::new(program).arg("-h"))?);
        testbed.add_peer(name, BrokerKind::Mosquitto.start()?);
    }
    Ok(())
}

fn find_or_skip(program: &str, advice: &str) -> Option<PathBuf> {
    let path = find_on_path(program);
    if path.is_none() {
        eprintln!("SKIPPED: {program} is not installed; {advice}");
    }
    path
}

/// The version number that ends the first line of the output of `command`.
fn version(command: &mut Command) -> Result<String, Failure> {
    let action = format!("read the version of {}", command.get_program().display());
    let output = command.output().map_err(|error| failed(&action, error))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let word = text.lines().next().and_then(|line| line.split_whitespace().next_back());
    Ok(word.ok_or_else(|| failed(&action, "it printed nothing"))?.trim_start_matches('v').to_owned())
}
