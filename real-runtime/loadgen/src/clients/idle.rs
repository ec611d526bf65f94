//! The `idle` workload: clients that connect once, and stay connected.

use crate::client::BenchClient;
use crate::run::{BenchRun, RunPhase};
use futures_util::future::{Either, select};
use std::io;
use std::pin::pin;

/// Connects client `index` with its first send credit. A connection that ends before the run counts as
/// failed.
pub(crate) async fn hold(run: &BenchRun, index: u32) {
    let Some(sequence) = run.next_sequence(index).await else { return };
    if let Err(error) = stay_connected(run, index, run.due(index, sequence)).await {
        run.stats.borrow_mut().fail(&error);
    }
}

async fn stay_connected(run: &BenchRun, index: u32, due: u64) -> io::Result<()> {
    let mut client =
        BenchClient::connect(run.publisher_endpoint(index, 0), run.publisher_id(index), true).await?;
    run.stats.borrow_mut().deliver(due, due, run.now());
    while run.stage() < RunPhase::Draining {
        match select(pin!(run.until(RunPhase::Draining)), pin!(client.next_packet())).await {
            Either::Left(_) => {}
            Either::Right((received, _)) => drop(received?),
        }
    }
    client.disconnect().await
}
