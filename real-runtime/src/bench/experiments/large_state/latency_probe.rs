//! The client that measures the latency of durable publishes while a broker does other work.

use super::fill::Publisher;
use broker_core::codec::QoS;
use quorate_loadgen::Endpoint;
use quorate_loadgen::results::Percentiles;
use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

/// The delay between an acknowledgement and the next message.
const DELAY: Duration = Duration::from_millis(1);

/// A running client that measures its publish latency in the background.
pub(super) struct LatencyProbe {
    is_stopped: Rc<Cell<bool>>,
    task: JoinHandle<io::Result<LatencySamples>>,
}

/// The times at which each message was sent and acknowledged.
pub(super) struct LatencySamples(Vec<(Instant, Instant)>);

impl LatencyProbe {
    /// Connects, and publishes one message at a time.
    pub(super) async fn start(endpoint: &Endpoint) -> io::Result<Self> {
        let (mut client, is_stopped) = (Publisher::connect(endpoint).await?, Rc::new(Cell::new(false)));
        let must_stop = is_stopped.clone();
        let task = spawn_local(async move {
            let mut samples = Vec::new();
            while !must_stop.get() {
                let sent = Instant::now();
                // Retain the message, so that it must be persisted before it is acknowledged.
                client.publish(QoS::AtLeastOnce, true, [("bystander".to_owned(), 8)]).await?;
                samples.push((sent, Instant::now()));
                sleep(DELAY).await;
            }
            Ok(LatencySamples(samples))
        });
        Ok(LatencyProbe { is_stopped, task })
    }

    /// Whether the client has lost its connection.
    pub(super) fn has_failed(&self) -> bool {
        self.task.is_finished()
    }

    pub(super) async fn stop(self) -> io::Result<LatencySamples> {
        self.is_stopped.set(true);
        self.task.await.map_err(io::Error::other)?
    }
}

impl LatencySamples {
    /// The latency percentiles of the messages that `is_included` selects by send and acknowledgement time.
    pub(super) fn percentiles(&self, is_included: impl Fn(Instant, Instant) -> bool) -> Percentiles {
        let samples = self.0.iter().filter(|(sent, acknowledged)| is_included(*sent, *acknowledged));
        Percentiles::from_samples(samples.map(|(sent, acknowledged)| *acknowledged - *sent))
    }
}
