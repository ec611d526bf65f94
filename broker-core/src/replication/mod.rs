//! Orders log entries and decides when they are committed. A standalone node uses its local
//! write-ahead log (WAL). A cluster runs one Raft group per shard, and all groups on a node share
//! one WAL.

pub mod configuration;
pub mod local;
pub mod node_log;
pub mod receipt;
pub mod replica;
pub mod request_window;

pub use local::StandaloneLog;
pub use node_log::{NodeLog, NodeLogError};
pub use receipt::{CommitProof, Receipt, ResponseKind};
pub use replica::{HardState, LogEntry, PersistentReplica, SnapshotMeta};
pub use request_window::RequestWindow;
