//! The `connect` workload: clients that repeatedly connect and disconnect.

use crate::loadgen::client::BenchClient;
use crate::loadgen::run::{Run, Stage};
use std::time::Duration;
use tokio::time::sleep;

/// The delay after a failed connection.
const PAUSE: Duration = Duration::from_millis(100);

/// Connects and disconnects once per credit, until the run ends.
pub(crate) async fn storm(run: &Run, index: u32) {
    let pace = &run.paces[index as usize];
    for time in 0.. {
        let sequence = loop {
            if run.stage() >= Stage::Ending {
                return;
            }
            match pace.next() {
                Some(sequence) => break sequence,
                None => pace.changed().await,
            }
        };
        let due = run.due(index, sequence);
        let left = match BenchClient::connect(run.publisher_endpoint(index, time), run.publisher(index), true)
            .await
        {
            Ok(client) => {
                let now = run.now();
                run.tally.borrow_mut().deliver(due, due, now);
                client.leave().await
            }
            Err(error) => Err(error),
        };
        if let Err(error) = left {
            {
                let mut tally = run.tally.borrow_mut();
                tally.failed += 1;
                tally.failure.get_or_insert_with(|| error.to_string());
            }
            sleep(PAUSE).await;
        }
    }
}
