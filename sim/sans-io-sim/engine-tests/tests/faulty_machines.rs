//! Machines that break the built-in invariants, and the reports that a campaign gives for them.

use sans_io_sim::{Campaign, Duration, Failure, FaultClass, Input, Io, Machine, Node, ProcessError, Summary};
use std::sync::atomic::{AtomicU32, Ordering};

/// The values of the `BUG` parameter, which selects how the test machine misbehaves.
const PANICS: u8 = 0;
const IS_NONDETERMINISTIC: u8 = 1;
const LIVELOCKS: u8 = 2;
const CANNOT_RECOVER: u8 = 3;
const NEVER_ANSWERS: u8 = 4;
const SENDS_TO_ITSELF: u8 = 5;
const IGNORES_DISK_ERRORS: u8 = 6;
const NO_BUG: u8 = 7;

struct FaultyMachine<const BUG: u8>;

impl<const BUG: u8> Machine for FaultyMachine<BUG> {
    type Message = u32;
    type Request = u32;
    type Answer = u32;

    fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        let files = io.disk().list()?;
        if BUG == CANNOT_RECOVER && !files.is_empty() {
            Err("the file is from another program")?;
        }
        if files.is_empty() {
            io.disk().create("file", 8)?;
            io.disk().sync_dir()?;
        }
        if BUG == LIVELOCKS {
            io.wake_in(Duration::ZERO);
        }
        Ok(FaultyMachine)
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        static CALLS: AtomicU32 = AtomicU32::new(0);
        match input {
            Input::Request(_, number) if BUG == PANICS => panic!("cannot count to {number}"),
            Input::Request(id, _) if BUG == IS_NONDETERMINISTIC => {
                io.answer(id, CALLS.fetch_add(1, Ordering::Relaxed));
            }
            Input::Request(..) if BUG == NEVER_ANSWERS => {}
            Input::Request(_, number) if BUG == SENDS_TO_ITSELF => io.send(io.node(), number),
            Input::Request(id, number) if BUG == IGNORES_DISK_ERRORS => {
                let _ = io.disk().write_at("file", 0, &number.to_le_bytes());
                let _ = io.disk().sync("file");
                io.answer(id, number);
            }
            Input::Request(id, number) => io.answer(id, number),
            Input::Wake => io.wake_in(Duration::ZERO),
            Input::Message(..) | Input::LinkUp(_) | Input::LinkDown(_) => {}
        }
        Ok(())
    }
}

fn campaign<const BUG: u8>() -> Result<Summary, Box<Failure>> {
    Campaign::<FaultyMachine<BUG>>::new(|random| random.below(9) as u32)
        .last(1, Duration::from_millis(50))
        .try_run(0..50)
}

fn failure<const BUG: u8>() -> Box<Failure> {
    campaign::<BUG>().expect_err("the machine has a bug")
}

#[test]
fn a_panic_is_reported_with_its_location() {
    let failure = failure::<PANICS>();
    assert_eq!(failure.invariant, "no panics");
    assert!(failure.reason.contains("panics: cannot count to"), "{failure}");
    assert!(failure.reason.contains("faulty_machines.rs"), "{failure}");
}

#[test]
fn nondeterminism_is_reported_with_the_first_difference() {
    let failure = failure::<IS_NONDETERMINISTIC>();
    assert_eq!(failure.invariant, "the same seed gives the same run");
    assert!(failure.reason.contains("The first difference"), "{failure}");
}

#[test]
fn a_livelock_ends_the_run() {
    assert_eq!(failure::<LIVELOCKS>().invariant, "no livelock");
}

#[test]
fn a_node_that_does_not_recover_is_reported_with_its_error() {
    let failure = failure::<CANNOT_RECOVER>();
    assert_eq!(failure.invariant, "every node recovers");
    assert!(failure.reason.contains("the file is from another program"), "{failure}");
}

#[test]
fn a_node_that_does_not_answer_after_the_heal_is_reported() {
    assert_eq!(failure::<NEVER_ANSWERS>().invariant, "every node answers after the heal");
}

#[test]
fn a_node_does_not_send_messages_to_itself() {
    assert_eq!(failure::<SENDS_TO_ITSELF>().invariant, "messages go to other nodes");
}

#[test]
fn a_machine_crashes_even_if_it_ignores_the_disk_error() {
    let summary = campaign::<IGNORES_DISK_ERRORS>().unwrap_or_else(|failure| panic!("{failure}"));
    assert!(summary.faults.contains_key("crash at disk op"), "{summary}");
}

/// Sends numbers to the next node, and answers with the numbers that it has received.
struct NumberRelay {
    next: u32,
    received: Vec<u32>,
}

impl Machine for NumberRelay {
    type Message = u32;
    type Request = ();
    type Answer = Vec<u32>;

    fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        io.wake_in(Duration::from_millis(1));
        Ok(NumberRelay { next: 0, received: Vec::new() })
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        match input {
            Input::Request(id, ()) => io.answer(id, self.received.clone()),
            Input::Message(_, number) => self.received.push(number),
            Input::Wake if io.node() == Node(0) && self.next < 200 => {
                io.send(Node(1), self.next);
                self.next += 1;
                io.wake_in(Duration::from_micros(100));
            }
            _ => {}
        }
        Ok(())
    }
}

/// The messages that node 1 has received, in runs without faults.
fn received(campaign: Campaign<NumberRelay>) -> Vec<Vec<u32>> {
    let (sender, receiver) = std::sync::mpsc::channel();
    let campaign = campaign.nodes(2).clients(1, 1).fault_classes(&[]).last((), Duration::from_millis(100));
    let campaign = campaign.check("collects the received messages", move |history| {
        let last = history.last_answers();
        sender.send(last[1].1.clone()).map_err(|error| error.to_string().into())
    });
    campaign.try_run(0..20).unwrap_or_else(|failure| panic!("{failure}"));
    drop(campaign);
    receiver.iter().collect()
}

#[test]
fn links_keep_the_order_and_datagrams_do_not() {
    let over_links = received(Campaign::new(|_| ()));
    assert!(
        over_links.iter().all(|received| received.is_sorted() && received.last() == Some(&199)),
        "{over_links:?}"
    );
    let datagrams = received(Campaign::new(|_| ()).datagrams());
    let has_duplicate =
        |received: &Vec<u32>| (0..200).any(|one| received.iter().filter(|it| **it == one).count() > 1);
    assert!(datagrams.iter().any(|received| !received.is_sorted()), "no datagram was reordered");
    assert!(
        datagrams.iter().any(|received| (0..200).any(|one| !received.contains(&one))),
        "no datagram was lost"
    );
    assert!(datagrams.iter().any(has_duplicate), "no datagram was duplicated");
}

#[test]
fn a_single_node_gets_no_network_faults() {
    let campaign = Campaign::<FaultyMachine<NO_BUG>>::new(|_| 0).nodes(1).fault_classes(&FaultClass::NETWORK);
    let summary = campaign.try_run(0..50).unwrap_or_else(|failure| panic!("{failure}"));
    assert!(summary.faults.is_empty(), "{summary}");
}

/// A counter that is not replicated.
struct LocalCounter(u32);

impl Machine for LocalCounter {
    type Message = ();
    type Request = u32;
    type Answer = u32;

    fn open(_: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        Ok(LocalCounter(0))
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        if let Input::Request(id, more) = input {
            self.0 += more;
            io.answer(id, self.0);
        }
        Ok(())
    }
}

#[test]
fn two_unreplicated_counters_are_not_linearizable() {
    let campaign = |nodes| {
        let campaign = Campaign::<LocalCounter>::new(|_| 1).nodes(nodes).clients(3, 5).fault_classes(&[]);
        campaign.linearizable(0, |total: &mut u32, more, answer| {
            *total += more;
            answer.is_none_or(|answer| answer == total)
        })
    };
    campaign(1).try_run(0..200).unwrap_or_else(|failure| panic!("{failure}"));
    let failure = campaign(2).try_run(0..200).expect_err("there are two totals");
    assert_eq!(failure.invariant, "linearizability");
    assert!(failure.reason.starts_with("no order of the requests explains the answers"), "{failure}");
    assert!(failure.steps.len() <= 12, "two requests are enough: {failure}");
}
