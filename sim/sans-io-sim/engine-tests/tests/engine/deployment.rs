//! Configuration, mixed versions, nodes that join, graceful shutdown, and stateful clients.

use super::{failure, log, observe};
use sans_io_sim::fault::Fault;
use sans_io_sim::{Campaign, Client, Duration, Event, Input, Instant, Io, Machine, Node, ProcessError, Rng};

/// A test node that answers requests with its software version, and sends that version to each peer.
struct VersionedNode;

impl Machine for VersionedNode {
    type Message = u32;
    type Request = u32;
    type Answer = u32;

    fn open(_: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        Ok(VersionedNode)
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        match input {
            Input::Request(id, number) => io.answer(id, number + io.version()),
            Input::LinkUp(peer) => io.send(peer, io.version()),
            Input::Message(_, version) if version != io.version() => io.log("mixed"),
            _ => {}
        }
        Ok(())
    }

    fn shutdown(&mut self, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        io.log("shutdown");
        Ok(())
    }
}

fn without_faults(campaign: Campaign<VersionedNode>) -> Campaign<VersionedNode> {
    campaign.fault_classes(&[]).last(0, Duration::from_millis(500))
}

#[test]
fn versions_mix_during_a_run_and_end_as_the_newest() {
    let runs = observe(without_faults(Campaign::new(|_| 0)).versions(2), 20, |history| {
        let last: Vec<u32> = history.last_answers().into_iter().map(|(_, version)| *version).collect();
        (last, log(history))
    });
    assert!(runs.iter().all(|(last, _)| *last == [2, 2, 2]), "{runs:?}");
    for line in ["mixed", "shutdown"] {
        assert!(runs.iter().any(|(_, lines)| lines.iter().any(|logged| logged == line)), "{line}");
    }
}

#[test]
fn a_joining_node_starts_after_the_others() {
    let first_starts = observe(without_faults(Campaign::new(|_| 0)).joining(1), 20, |history| {
        let first_start = |of| {
            history
                .records
                .iter()
                .find(|record| matches!(record.what, Event::Up { node } if node == Node(of)))
        };
        [0, 1, 2].map(|node| first_start(node).expect("every node starts").at)
    });
    assert!(
        first_starts.iter().all(|[a, b, c]| *a == Instant::ZERO && *b == Instant::ZERO && *c > Instant::ZERO)
    );
}

#[test]
fn a_scripted_stop_is_graceful() {
    let stop = Fault::Stop(Node(1));
    let campaign = without_faults(Campaign::new(|_| 0)).inject(
        Instant::from_millis(10),
        Duration::from_millis(300),
        stop,
    );
    for history in observe(campaign, 4, |history| format!("{history:?}")) {
        let (before, _) = history.split_once("node 1 is down: shut down").expect(&history);
        assert!(before.contains("node 1 logs: shutdown"), "{history}");
    }
}

/// A test client whose next request is its latest answer plus one. It always sends to node 2.
struct IncrementingClient(u32);

impl Client<VersionedNode> for IncrementingClient {
    fn next_request(&mut self, _: &mut Rng, nodes: usize) -> (Node, u32) {
        (Node(nodes - 1), self.0 + 1)
    }

    fn on_answer(&mut self, answer: Option<&u32>) {
        self.0 = *answer.expect("there are no faults");
    }
}

#[test]
fn a_stateful_client_builds_on_its_answers() {
    let campaign = Campaign::with_clients(|index| IncrementingClient(100 * index as u32))
        .clients(2, 3)
        .fault_classes(&[]);
    let runs = observe(campaign, 4, |history| {
        let of_second = history.operations().into_iter().filter(|operation| operation.client == 1);
        of_second.map(|operation| (operation.node.0, *operation.request)).collect::<Vec<_>>()
    });
    assert!(
        runs.iter()
            .all(|requests| !requests.is_empty() && [(2, 101), (2, 102), (2, 103)].starts_with(requests)),
        "{runs:?}"
    );
    assert!(runs.iter().any(|requests| requests.len() == 3));
}

struct ConfiguredNode;

impl Machine for ConfiguredNode {
    type Message = ();
    type Request = ();
    type Answer = ();

    fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        io.config::<u16>();
        Ok(ConfiguredNode)
    }

    fn handle(&mut self, _: Input<Self>, _: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        Ok(())
    }
}

#[test]
fn a_configuration_of_the_wrong_type_names_the_expected_type() {
    let failure = failure(&Campaign::<ConfiguredNode>::new(|_| ()).config(1_u8), 1);
    assert!(failure.reason.contains("no configuration of type `u16`"), "{failure}");
}
