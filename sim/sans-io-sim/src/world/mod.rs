//! The simulation engine: virtual time, hosts, processes, the network and fault injection.
//!
//! A [`World`] owns everything that is the same for every system under test. A [`System`] supplies
//! the rest: the processes on the nodes, and the clients. [`World::run`] takes events from a queue in
//! the order of time, and calls the system for each event that concerns it. The system acts through
//! the world. A run depends only on its [`SimConfig`] and its system.
//!
//! ```text
//!     SimConfig ──► World ── start, handle_process_event, on_peer_event, on_server_event ──► System
//!                     ▲                                                                        │
//!                     └────────── send, connect, write, schedule, record, reach ◄──────────────┘
//! ```
//!
//! [`Campaign`](crate::Campaign) runs a [`Machine`](crate::Machine) through such a system. Implement
//! [`System`] for byte streams, for clients with their own timers, or for custom faults.
//!
//! # Example
//!
//! An echo server, and a client whose stream is fragmented:
//!
//! ```
//! use sans_io_sim::fault::{ClientFault, Fault, FaultId, ScheduledFault};
//! use sans_io_sim::world::{Bytes, ClientEvent, ExitReason, ServerEvent, StreamId, System, World, SimConfig};
//! use sans_io_sim::{Duration, Instant, Node};
//!
//! #[derive(Default)]
//! struct Echo {
//!     received: Vec<Bytes>,
//! }
//!
//! impl System for Echo {
//!     type Message = Bytes;
//!     type Event = ();
//!     type Record = ();
//!
//!     fn begin(&mut self, world: &mut World<Self>) {
//!         world.context.schedule(Instant::from_millis(1), ());
//!     }
//!
//!     fn start(&mut self, _: &mut World<Self>, _: Node) -> Result<(), ExitReason> {
//!         Ok(())
//!     }
//!
//!     fn handle_event(&mut self, world: &mut World<Self>, (): ()) {
//!         let stream = world.connect(0, Node(0));
//!         world.client_write(stream, Bytes::from("hello"));
//!     }
//!
//!     fn on_server_event(&mut self, world: &mut World<Self>, _: Node, stream: StreamId, event: ServerEvent) {
//!         if let ServerEvent::Data(bytes) = event {
//!             world.server_write(stream, bytes);
//!         }
//!     }
//!
//!     fn on_client_event(&mut self, _: &mut World<Self>, _: usize, _: StreamId, event: ClientEvent) {
//!         if let ClientEvent::Data(bytes) = event {
//!             self.received.push(bytes);
//!         }
//!     }
//! }
//!
//! let mut config = SimConfig::new(7, 1);
//! config.clients = 1;
//! let fault = Fault::Client { client: 0, fault: ClientFault::Fragment { bytes_max: 1 } };
//! config.faults.push(ScheduledFault::new(FaultId(0), Instant::ZERO, Duration::from_secs(1), fault));
//!
//! let mut echo = Echo::default();
//! World::new(config).run(&mut echo);
//! assert_eq!(echo.received, ["h", "e", "l", "l", "o"]);
//! ```

mod config;
mod context;
mod engine;
mod external;
mod faults;
mod history;
mod nodes;
mod peers;
mod streams;
mod system;
mod triggers;

pub use crate::host::{BootEpoch, NodeClock, SimHost};
pub use crate::net::{LinkConfig, PacketOutcome, PeerEvent, SharedLink, SizedPayload, StreamId};
pub use crate::trace::{TraceEvent, TraceHash};
pub use bytes::Bytes;
pub use config::{NetworkConfig, NodeConfig, SimConfig};
pub use context::{ProcessId, WorldContext, WorldRun};
pub use engine::{RunEnd, World};
pub use external::DueEvent;
pub use history::{HistoryEntry, HistoryEvent, StopReason, WorldHistory};
pub use system::{ClientEvent, ExitReason, FaultPhase, ServerEvent, System};
pub(crate) use triggers::FaultInjector;
pub use triggers::FaultPointReporter;
