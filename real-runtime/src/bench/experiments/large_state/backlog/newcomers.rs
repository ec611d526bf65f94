//! The devices that connect while a queue grows or drains. A backlog must not lock them out.

use super::readings::unless_stalled;
use broker_core::codec::QoS;
use broker_core::codec::packet::Publish;
use quorate_loadgen::{BenchClient, Endpoint};
use std::cell::Cell;
use std::io;
use std::time::Duration;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_millis(200);

/// Connects new devices to the nodes in turn, and counts them in `served`. Returns the first failure.
pub(super) async fn run(endpoints: &[Endpoint], served: &Cell<usize>) -> io::Error {
    loop {
        let (id, node) = (format!("newcomer-{}", served.get()), served.get() % endpoints.len());
        if let Err(error) = unless_stalled(visit(&endpoints[node], &id)).await {
            return io::Error::other(format!("node {} did not serve {id}: {error}", node + 1));
        }
        served.set(served.get() + 1);
        sleep(INTERVAL).await;
    }
}

/// Connects, subscribes and publishes. A node that is short of memory refuses each of these.
async fn visit(endpoint: &Endpoint, id: &str) -> io::Result<()> {
    let mut client = BenchClient::connect(endpoint, id.to_owned(), true).await?;
    client.subscribe(&format!("devices/{id}/commands"), QoS::AtLeastOnce).await?;
    client.publish(Publish::new(format!("devices/{id}/state"), "online")).await?;
    client.disconnect().await
}
