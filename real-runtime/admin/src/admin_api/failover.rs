//! Chooses a working node among several that serve the same API.

use super::client::{ClientError, HttpClient};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// The usual time limit for [`FailoverClient::choose`].
pub const CHOICE_TIMEOUT: Duration = Duration::from_secs(10);
/// The head start of the first node, so that a healthy cluster gets only one probe.
const HEAD_START: Duration = Duration::from_millis(250);
/// How long to wait for a ready node after an unready node has responded.
const READY_GRACE: Duration = Duration::from_secs(1);

/// The clients for one or more nodes of a cluster.
#[derive(Clone, Debug)]
pub struct FailoverClient(Vec<HttpClient>);

impl FailoverClient {
    /// # Panics
    /// If `clients` is empty.
    pub fn new(clients: Vec<HttpClient>) -> Self {
        assert!(!clients.is_empty(), "there must be a node to choose");
        FailoverClient(clients)
    }

    /// The preferred node.
    pub fn first(&self) -> &HttpClient {
        &self.0[0]
    }

    /// Returns a ready node, or else the first listed node that responds. A single node is not probed.
    ///
    /// The probe is `/ready`, because frozen and partitioned nodes still accept connections.
    ///
    /// # Errors
    /// If no node responds within `timeout`.
    pub async fn choose(&self, timeout: Duration) -> Result<HttpClient, ClientError> {
        if let [only] = &self.0[..] {
            return Ok(only.clone());
        }
        let probe = async |index: usize| {
            let delay = if index == 0 { Duration::ZERO } else { HEAD_START };
            sleep(delay).await;
            (index, self.0[index].get("/ready", timeout.saturating_sub(delay)).await)
        };
        let mut probes: FuturesUnordered<_> = (0..self.0.len()).map(probe).collect();
        let (mut unready, mut errors) = (Vec::new(), Vec::new());
        let mut deadline = Instant::now() + timeout + READY_GRACE;
        while let Ok(Some((index, result))) = timeout_at(deadline, probes.next()).await {
            match result {
                Ok(response) if response.status.is_success() => return Ok(self.0[index].clone()),
                Ok(_) => {
                    unready.push(index);
                    deadline = deadline.min(Instant::now() + READY_GRACE);
                }
                Err(error) => errors.push(error.to_string()),
            }
        }
        unready.into_iter().min().map(|index| self.0[index].clone()).ok_or(ClientError::NoNode(errors))
    }
}
