//! Drives the sans-IO [`broker_core`] with real sockets and a real disk, and implements the
//! `quorate` command. All broker logic is in the core.
//!
//! | to | use |
//! |---|---|
//! | run the whole command line | `run_cli` |
//! | read and validate a configuration file | [`config`] |
//! | embed a node in a tokio program | [`Node`], [`run_node`] |
//! | store the log in a directory | [`FileDisk`], [`DiskThread`] |
//! | replace the network or the storage, as the simulators do | [`Net`], [`Storage`] |
//!
//! A node is single-threaded: it runs in a [`tokio::task::LocalSet`], and only disk writes,
//! password checks and optionally socket I/O run on other threads.
//!
//! # Examples
//!
//! Validate a configuration file:
//!
//! ```
//! use real_runtime::config::ConfigSource;
//!
//! let dir = tempfile::tempdir()?;
//! let path = dir.path().join("quorate.toml");
//! std::fs::write(&path, "[limits]\nconnections_max = 500\n")?;
//! assert_eq!(ConfigSource::read(&path)?.checked()?.limits.connections_max, 500);
//!
//! std::fs::write(&path, "[limits]\nconections_max = 500\n")?;
//! let error = ConfigSource::read(&path)?.checked().unwrap_err();
//! assert!(error.to_string().contains("connections_max"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Embed a standalone node, connect a client and shut down:
//!
//! ```
//! use broker_core::wal::{DataDirId, Wal, WalOptions};
//! use broker_core::{Durability, Setup, broker, ids::NodeId, limits::Limits};
//! use real_runtime::*;
//! use std::task::{Context, Poll};
//! use std::time::Duration;
//! use tokio::io::{AsyncReadExt, AsyncWriteExt};
//! use tokio::sync::mpsc;
//!
//! struct Shutdown(mpsc::Receiver<&'static str>);
//!
//! impl ShutdownSignal for Shutdown {
//!     fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<&'static str> {
//!         match self.0.poll_recv(context) {
//!             Poll::Ready(Some(reason)) => Poll::Ready(reason),
//!             _ => Poll::Pending,
//!         }
//!     }
//! }
//!
//! let dir = tempfile::tempdir()?;
//! let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
//! tokio::task::LocalSet::new().block_on(&runtime, async {
//!     // Recover the log and open the core. In production, `data_id` and `seed` are random.
//!     let options = WalOptions { node: NodeId(1), data_id: DataDirId(1), segment_bytes: 1 << 16 };
//!     let (wal, recovered) = Wal::open(FileDisk::open(dir.path())?, options)?;
//!     let (clock, limits) = (Clock::start_with_system(), Limits::default());
//!     let bounds = EventLoopLimits {
//!         connections_max: limits.connections_max,
//!         outbox_bytes_max: limits.outbox_bytes_max,
//!         close_timeout: Duration::from_secs(1),
//!     };
//!     let setup = Setup {
//!         node: NodeId(1),
//!         seed: 1,
//!         limits,
//!         durability: Durability::Sync,
//!         snapshot_log_bytes: 1 << 20,
//!         report_every: None,
//!         wall: wall_time(),
//!         cluster: None,
//!     };
//!     let core = broker::open(setup, recovered, clock.now())?;
//!
//!     // Attach the disk and a listener. Without access rules, every client may do everything.
//!     let queue_limits = DiskQueueLimits { queue_bytes_max: 1 << 20, sync_delay_max: Duration::ZERO };
//!     let (queue, disk_thread) = DiskThread::start(wal, queue_limits)?;
//!     let node = Node::new(NodeParts {
//!         broker: Box::new(core),
//!         storage: Box::new(queue),
//!         authenticator: Authenticator::anonymous(AnonymousAuth::new([].into())),
//!         clock,
//!         bounds,
//!     });
//!     let listener = TokioNet.bind("127.0.0.1:0".parse()?).await?;
//!     let address = listener.local_addr()?;
//!     let shutdown_timeout = Duration::from_secs(5);
//!     let handles = NodeHandles { node, listeners: vec![listener], peers: None, shutdown_timeout };
//!     let (shutdown, requests) = mpsc::channel(1);
//!     let server = tokio::task::spawn_local(async move {
//!         run_node(&TokioNet, handles, &mut Shutdown(requests)).await
//!     });
//!
//!     let mut client = TokioNet.connect(address).await?;
//!     client.write_all(b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01a").await?; // CONNECT
//!     assert_eq!(client.read_u32().await?, 0x2002_0000); // CONNACK: accepted
//!     drop(client);
//!
//!     shutdown.send("example finished").await?;
//!     server.await??;
//!     disk_thread.close()?;
//!     Ok::<(), Box<dyn std::error::Error>>(())
//! })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#[cfg(madsim)]
extern crate quorate_madsim as tokio;

mod commands;
pub mod config;
#[doc(hidden)]
pub mod internal;

pub use commands::run as run_cli;
#[doc(inline)]
pub use quorate_common::{address::Address, error::Failure};
#[doc(inline)]
pub use quorate_node::{
    auth::{AnonymousAuth, PasswordAuth, Passwords},
    node::run::{NodeHandles, RunError, ShutdownSignal, run_node},
    node::{AuthLimits, Authenticator, EventLoopLimits, Node, NodeParts, SharedNode},
    storage::{DiskQueue, DiskQueueLimits, DiskThread, Storage, StorageError, WriteCompletions},
    storage::{dir_lock::DataDirError, file_disk::FileDisk},
    transport::{Listener, Net, Stream, TokioNet},
    util::clock::{Clock, wall as wall_time},
};
