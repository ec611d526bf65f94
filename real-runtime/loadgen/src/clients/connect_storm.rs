//! The `connect` workload: clients that repeatedly connect and disconnect.

use crate::client::BenchClient;
use crate::run::BenchRun;
use std::time::Duration;
use tokio::time::sleep;

/// The delay after a failed connection.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Repeatedly connects and disconnects as client `index`, until the benchmark run ends. Each
/// connection consumes one send credit, which sets the pace.
pub(crate) async fn storm(run: &BenchRun, index: u32) {
    for attempt in 0.. {
        let Some(sequence) = run.next_sequence(index).await else { return };
        let due = run.due(index, sequence);
        let result =
            match BenchClient::connect(run.publisher_endpoint(index, attempt), run.publisher_id(index), true)
                .await
            {
                Ok(client) => {
                    let now = run.now();
                    run.stats.borrow_mut().deliver(due, due, now);
                    client.disconnect().await
                }
                Err(error) => Err(error),
            };
        if let Err(error) = result {
            run.stats.borrow_mut().fail(&error);
            sleep(RETRY_DELAY).await;
        }
    }
}
