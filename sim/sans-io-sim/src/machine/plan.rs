//! The requests and faults of one run, as data that can be replayed, mutated and shrunk.

use super::api::RequestId;
use crate::fault::ScheduledFault;
use crate::host::Node;
use crate::time::{Duration, Instant};

/// The inputs of one run that vary within a campaign.
#[derive(Clone, Debug)]
pub(crate) struct RunPlan<R> {
    /// The seed of latencies, sync times and all other draws during the run.
    pub(crate) seed: u64,
    /// The seed from which the contents of the requests were drawn.
    pub(crate) workload_seed: u64,
    /// The client requests of the run. Each client sends its requests in this order.
    pub(crate) requests: Vec<PlannedRequest<R>>,
    pub(crate) faults: Vec<ScheduledFault>,
    pub(crate) heal_at: Instant,
    /// Whether [`Io::buggify`](crate::Io::buggify) can return true.
    pub(crate) buggify: bool,
}

/// The time at which a client makes a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestTime {
    /// The client sends the request this long after its previous request has completed or timed out.
    After(Duration),
    /// The client sends the request at this time, or later if its previous request is still pending.
    At(Instant),
}

#[derive(Clone, Debug)]
pub(crate) struct PlannedRequest<R> {
    pub(crate) id: RequestId,
    pub(crate) client: usize,
    pub(crate) when: RequestTime,
    /// The node and the request. `None` if a [`Client`](crate::Client) chooses both during the run.
    pub(crate) request: Option<(Node, R)>,
}
