//! Tests each feature of the engine with a small machine that needs it.

mod crashes;
mod deployment;
mod determinism;
mod monitors;
mod reports;
mod storage;
mod streams;
mod timers;
mod triggers;

use sans_io_sim::{Campaign, Event, Failure, History, Machine};
use std::sync::mpsc;

/// Runs `seeds` seeds, which must all pass, and returns the result of `extract` for each run.
fn observe<M: Machine, T: Send + 'static>(
    campaign: Campaign<M>,
    seeds: u64,
    extract: impl Fn(&History<M>) -> T + Sync + 'static,
) -> Vec<T> {
    let (sender, receiver) = mpsc::channel();
    let campaign = campaign.check("observation", move |history| {
        sender.send(extract(history)).map_err(|error| error.to_string().into())
    });
    campaign.try_run(0..seeds).unwrap_or_else(|failure| panic!("{failure}"));
    let results: Vec<T> = receiver.try_iter().collect();
    assert!(!results.is_empty());
    results
}

/// The lines that the nodes logged.
fn log<M: Machine>(history: &History<M>) -> Vec<String> {
    let lines = history.records.iter().filter_map(|record| match &record.what {
        Event::Told { words, .. } => Some(words.clone()),
        _ => None,
    });
    lines.collect()
}

fn failure<M: Machine>(campaign: &Campaign<M>, seeds: u64) -> Box<Failure> {
    campaign.try_run(0..seeds).expect_err("the machine has a bug")
}
