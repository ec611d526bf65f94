//! Tests of the feature `turmoil`, with small tokio programs. `ci/case-studies` runs them.

mod crashes;
mod files;
mod findings;
mod network;

use sans_io_sim::fault::Fault;
use sans_io_sim::turmoil::Program;
use sans_io_sim::{Campaign, Duration, Event, History, Instant, Node};
use std::future::pending;
use std::sync::mpsc;

type TestProgram = Program<u64, u64>;

const SERVER: Node = Node(0);
const CLIENT: Node = Node(1);

/// A short campaign whose requests are numbers.
fn campaign(register: impl Fn(&mut TestProgram) + Sync + 'static) -> Campaign<TestProgram> {
    Campaign::new(|random| random.between(1, 9)).turmoil(register).fault_period(millis(200)).clients(2, 4)
}

/// A campaign of a server and a client that each run one task from the start. Its only request does nothing.
fn pair<S, C>(
    server: impl Fn() -> S + Copy + Sync + 'static,
    client: impl Fn() -> C + Copy + Sync + 'static,
) -> Campaign<TestProgram>
where
    S: Future<Output = turmoil::Result> + 'static,
    C: Future<Output = turmoil::Result> + 'static,
{
    let campaign = campaign(move |sim| {
        sim.host("server", server);
        sim.host("client", client);
        sim.client("idle", async |request| Ok(Some(request)));
    });
    campaign.fault_classes(&[]).clients(1, 1)
}

/// Runs `campaign` with `fault` from 20 ms to 120 ms. Returns the log lines with their times in milliseconds.
fn logs(campaign: Campaign<TestProgram>, fault: Fault) -> Vec<(u64, String)> {
    let (sender, receiver) = mpsc::channel();
    let collect = move |history: &History<TestProgram>| {
        let lines = history.records.iter().filter_map(|record| match &record.what {
            Event::Told { words, .. } => Some((record.at.as_millis(), words.clone())),
            _ => None,
        });
        let healed = history.records.iter().find(|record| matches!(record.what, Event::Healed));
        sender.send((healed.unwrap().at, lines.collect())).unwrap();
        Ok(())
    };
    let campaign = campaign.inject(Instant::from_millis(20), millis(100), fault).check("collect", collect);
    campaign.threads(1).try_run(0..4).unwrap_or_else(|failure| panic!("{failure}"));
    // The length of the fault period is random.
    let full_length = receiver.try_iter().find(|(healed_at, _)| *healed_at > Instant::from_millis(120));
    full_length.expect("a run has the whole fault").1
}

async fn idle() -> turmoil::Result {
    pending().await
}

async fn sleep(duration_ms: u64) {
    tokio::time::sleep(millis(duration_ms)).await;
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
