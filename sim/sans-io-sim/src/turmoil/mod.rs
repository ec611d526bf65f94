//! Runs tokio programs that are written for [turmoil](https://docs.rs/turmoil/0.7.2) under a
//! [`Campaign`](crate::Campaign). It needs the cargo feature `turmoil`.
//!
//! turmoil runs the tasks and sockets. The campaign generates the requests and faults, decides when each
//! packet arrives, simulates the [files](#files), checks the history, and shrinks and explains a failure.
//!
//! ```
//! use sans_io_sim::{Campaign, Duration};
//! use tokio::io::{AsyncReadExt, AsyncWriteExt};
//! use turmoil::net::{TcpListener, TcpStream};
//!
//! /// Keeps its total only in memory.
//! async fn counter() -> turmoil::Result {
//!     let (listener, mut total) = (TcpListener::bind("0.0.0.0:80").await?, 0);
//!     loop {
//!         let (mut stream, _) = listener.accept().await?;
//!         if let Ok(more) = stream.read_u64().await {
//!             total += more;
//!             stream.write_u64(total).await.ok();
//!         }
//!     }
//! }
//!
//! async fn add(more: u64) -> std::io::Result<u64> {
//!     let mut stream = TcpStream::connect("counter:80").await?;
//!     stream.write_u64(more).await?;
//!     tokio::time::timeout(Duration::from_millis(50), stream.read_u64()).await?
//! }
//!
//! let campaign = Campaign::new(|random| random.between(1, 9))
//!     .turmoil(|sim| {
//!         sim.host("counter", counter);
//!         sim.client("client", async |more| Ok(add(more).await.ok()));
//!     })
//!     .fault_period(Duration::from_millis(200))
//!     .linearizable(0, |total, more, answer| {
//!         *total += more;
//!         answer.is_none_or(|answer| answer == total)
//!     });
//! // A crash loses the total. In a test, call `campaign.run(100)`.
//! assert_eq!(campaign.try_run(0..100).unwrap_err().invariant, "linearizability");
//! ```
//!
//! Hosts and clients are the campaign's nodes, numbered in the order of their registration. Besides the
//! campaign's checks, a run fails if any task panics, if a host or client returns an error, or if a call does
//! not finish after the heal.
//!
//! # Faults
//!
//! | class | effect |
//! |---|---|
//! | `Kills` | The host's tasks are dropped and its sockets closed. Its writes survive. |
//! | `PowerLoss` | The peers are not notified, and the disk loses some or all unsynced changes. |
//! | `CrashesAtDisk` | A kill or a power loss interrupts a file call, also soon after a restart. |
//! | `Partitions` | In one or both directions. UDP is lost. TCP waits, as if it were retransmitted. |
//! | `SlowLinks` | Packets are held back, delayed, or limited in bandwidth. |
//!
//! Network faults also apply to clients. Clients never crash: a crash that is aimed at one hits a host.
//! Without faults, a packet takes up to 3 ms, rounded up to a tick, and may overtake packets of other
//! connections. turmoil has no packets for SYN-ACK and flow control, so faults do not affect those.
//!
//! There are no pauses, clock faults, resets of connections between running hosts, or slow, full or failing
//! disks. A campaign that asks for such faults panics, as does one with state invariants:
//! use [`log`] and [`check`](crate::Campaign::check) instead. Do not call `turmoil::partition` or the like.
//!
//! A crash runs the destructors of the host's tasks. Their file operations, packets, log lines and panics are
//! discarded, but their changes to memory that outlives the host are not. If a destructor writes to a TCP
//! stream, the peer is not notified that the stream has closed.
//!
//! # Files
//!
//! Import [`sans_io_sim::fs`](crate::fs) in place of `std::fs` or `turmoil::fs::shim::std::fs`. Each host
//! has a disk with the campaign's [crash model](crate::Campaign::crash_model). File calls take no simulated
//! time.
//!
//! When a crash interrupts a file call, that call and all later ones fail. The host runs until the tick ends,
//! with as little effect as its destructors. Packets from before the crash are delivered. With
//! `tokio_unstable`, a spawned task that panics on such an error can put other hosts' clocks one tick ahead.
//!
//! `turmoil::fs` also runs, with the settings of [`Program::builder`], but the campaign cannot see its calls.
//! No crash falls between them, and reports name no lost data. In turmoil 0.7.2, it also loses the unsynced
//! data of a renamed file without any crash. Summaries and reports warn if a run ends with such files.
//!
//! # Determinism
//!
//! A campaign repeats some runs and compares all packets, answers and log lines. It fails if they differ.
//!
//! - `select!` and `watch` channels draw random numbers, which turmoil can seed only if you build with
//!   `RUSTFLAGS="--cfg tokio_unstable"`. A `select!` with `biased;` draws none.
//! - The clocks of `std` are real. Use `tokio::time` and `turmoil::since_epoch`, and turn off hyper's
//!   `auto_date_header`.
//! - `HashMap`, `rand::rng`, turmoil's `read_dir`, task ids, threads and `spawn_blocking` are not seeded.
//!
//! # Cost
//!
//! Each host costs CPU time in each tick, which is 1 ms by default. For more runs, shorten the
//! [fault period](crate::Campaign::fault_period), lengthen the tick, or optimize tokio and turmoil in the
//! test profile. A task that never waits stops simulated time, and hangs the campaign.

mod backend;
mod calls;
mod hosts;
mod network;
mod program;
mod system;

pub use backend::FAULT_CLASSES;
pub use hosts::log;
pub use program::Program;

pub(crate) use backend::TurmoilBackend;
