//! Holds idle MQTT connections open. Each broker gets its own worker process, because the limit on
//! open files applies per process.

use crate::error::{Error, Result};
use std::env;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

/// The internal flag that makes xtask a worker process holding idle connections:
/// `xtask measure FLAG ADDRESS COUNT`.
pub(super) const WORKER_FLAG: &str = "--idle-worker";

/// An MQTT 3.1.1 CONNACK that accepts a clean session.
const CONNACK: [u8; 4] = [0x20, 2, 0, 0];

/// A worker process. Dropping it closes its connections.
pub(super) struct WorkerProcess(Child);

impl WorkerProcess {
    /// Returns once the broker at `address` has accepted `count` clients.
    pub(super) fn start(address: &str, count: u32) -> Result<Self> {
        let spawn_error = |source| Error::Spawn { command: format!("xtask measure {WORKER_FLAG}"), source };
        let child = Command::new("sh")
            .args(["-c", r#"ulimit -n "$(ulimit -Hn)" && exec "$0" "$@""#])
            .arg(env::current_exe().map_err(spawn_error)?)
            .args(["measure", WORKER_FLAG, address, &count.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        let mut worker = WorkerProcess(child.map_err(spawn_error)?);
        let stdout = worker.0.stdout.take().expect("stdout is piped");
        match BufReader::new(stdout).read_line(&mut String::new()).map_err(spawn_error)? {
            0 => Err(Error::Check(format!(
                "{address} did not accept {count} clients; use fewer clients, or raise `ulimit -Hn`"
            ))),
            _ => Ok(worker),
        }
    }
}

impl Drop for WorkerProcess {
    fn drop(&mut self) {
        // `wait` closes the worker's standard input, which ends it.
        let _ = self.0.wait();
    }
}

/// Connects `count` clients, prints one line, and keeps them until standard input is closed.
pub(super) fn run_worker(address: &str, count: u32) -> Result<()> {
    let host = address.split(':').next().unwrap_or(address);
    let clients = (0..count).map(|index| {
        connect(address, &format!("{host}-{index:06}"))
            .map_err(|error| Error::Check(format!("cannot connect client {index} to {address}: {error}")))
    });
    let _clients: Vec<TcpStream> = clients.collect::<Result<_>>()?;
    println!("connected");
    io::stdin().read_to_end(&mut Vec::new()).map(drop).map_err(Error::file("standard input"))
}

/// Connects with a clean session and no keep-alive.
fn connect(address: &str, client_id: &str) -> io::Result<TcpStream> {
    let id_length = u8::try_from(client_id.len()).expect("the client identifier is short");
    let header = [0x10, 12 + id_length, 0, 4, b'M', b'Q', b'T', b'T', 4, 2, 0, 0, 0, id_length];
    let mut socket = TcpStream::connect(address)?;
    socket.write_all(&[&header, client_id.as_bytes()].concat())?;
    let mut reply = [0; 4];
    socket.read_exact(&mut reply)?;
    match reply {
        CONNACK => Ok(socket),
        _ => Err(io::Error::other(format!("expected a successful CONNACK, received {reply:02x?}"))),
    }
}
