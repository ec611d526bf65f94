//! The running queries of this node's copy.

use broker_core::ids::NodeId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore, mpsc};
use tokio::time::Instant;

/// A query ends if the member that forwards it does not read for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// The next part of a query's output. `End` has the warnings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::admin_api) enum QueryChunk<T = Bytes> {
    Data(T),
    End(Vec<String>),
    Failed(String),
}

/// The queries of this node's copy.
pub(in crate::admin_api) struct RunningQueries {
    pub(in crate::admin_api) slots: Arc<Semaphore>,
    pub(in crate::admin_api) started: RefCell<u64>,
    /// The queries that other members forward, by the member's ID for them.
    pub(in crate::admin_api) forwarded: RefCell<BTreeMap<u64, (Instant, SharedChunkBuffer)>>,
    /// The queries that this node has forwarded and no longer reads.
    pub(in crate::admin_api) abandoned: RefCell<Vec<(NodeId, u64)>>,
}

type SharedChunkBuffer = Rc<Mutex<ChunkBuffer>>;

pub(in crate::admin_api) struct ChunkBuffer {
    pub(in crate::admin_api) chunks: mpsc::Receiver<QueryChunk>,
    /// The last chunk and its number, because a call can be repeated.
    pub(in crate::admin_api) last: Option<(u64, QueryChunk)>,
}

impl RunningQueries {
    pub(in crate::admin_api) fn new(queries_max: u16) -> Self {
        RunningQueries {
            slots: Arc::new(Semaphore::new(queries_max.into())),
            started: 0.into(),
            forwarded: RefCell::default(),
            abandoned: RefCell::default(),
        }
    }

    /// Ends the forwarded queries that nobody reads.
    pub(in crate::admin_api) fn expire(&self) {
        self.forwarded.borrow_mut().retain(|_, (read_at, _)| read_at.elapsed() < IDLE_TIMEOUT);
    }
}
