//! Starts a NATS JetStream cluster that serves MQTT.

use crate::experiments::brokers::Brokers;
use crate::experiments::failure;
use quorate_common::error::Failure;
use quorate_process::DiskModel;
use quorate_process::loopback::free_address;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

const SERVERS: usize = 3;

/// Starts three servers, each with a replica of the MQTT streams. They redeliver after 5 s instead of
/// 30 s, which is before a round counts a message as lost.
pub(super) fn start_cluster(program: &Path, disk: Option<DiskModel>) -> Result<Brokers, Failure> {
    let addresses =
        (0..3 * SERVERS).map(|_| free_address()).collect::<io::Result<Vec<_>>>().map_err(failure)?;
    let (servers, _) = addresses.as_chunks::<3>();
    let routes: Vec<String> = servers.iter().map(|[.., route]| format!("nats://{route}")).collect();
    let mut processes = Brokers::new(program)?;
    for (index, [mqtt, native, route]) in servers.iter().enumerate() {
        processes.add_peer("nats-server", *mqtt, |dir| {
            let file = dir.join("nats.conf");
            let data = dir.join("data");
            let config = format!(
                r#"server_name: "server-{index}"
listen: "{native}"
jetstream {{ store_dir: {data:?} }}
cluster {{ name: "bench", listen: "{route}", routes: {routes:?} }}
mqtt {{ listen: "{mqtt}", stream_replicas: {SERVERS}, max_ack_pending: 1024, ack_wait: "5s" }}
"#
            );
            fs::write(&file, config)?;
            let mut command = Command::new(program);
            command.arg("-c").arg(file);
            Ok(command)
        })?;
    }
    processes.with_disks(disk)?.start()
}
