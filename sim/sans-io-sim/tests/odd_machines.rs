//! Machines that do what no machine should: the campaign says so, and says what to do.

use sans_io_sim::{Campaign, Duration, Failure, Halt, Input, Io, Machine, Node, Summary, Trouble};
use std::sync::atomic::{AtomicU32, Ordering};

/// The misbehaviour of a test machine.
const PANICS: u8 = 0;
const DIFFERS: u8 = 1;
const IS_BUSY: u8 = 2;
const STAYS_AWAY: u8 = 3;
const IS_SILENT: u8 = 4;
const TALKS_TO_ITSELF: u8 = 5;
const IGNORES_ITS_DISK: u8 = 6;
const NOTHING: u8 = 7;

struct Odd<const WHAT: u8>;

impl<const WHAT: u8> Machine for Odd<WHAT> {
    type Message = u32;
    type Request = u32;
    type Answer = u32;

    fn open(io: &mut Io<'_, Self>) -> Result<Self, Halt> {
        let files = io.disk().list()?;
        if WHAT == STAYS_AWAY && !files.is_empty() {
            Err("the file is from another program")?;
        }
        if files.is_empty() {
            io.disk().create("file", 8)?;
            io.disk().sync_dir()?;
        }
        if WHAT == IS_BUSY {
            io.wake_in(Duration::ZERO);
        }
        Ok(Odd)
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), Halt> {
        static CALLS: AtomicU32 = AtomicU32::new(0);
        match input {
            Input::Request(_, number) if WHAT == PANICS => panic!("cannot count to {number}"),
            Input::Request(id, _) if WHAT == DIFFERS => io.answer(id, CALLS.fetch_add(1, Ordering::Relaxed)),
            Input::Request(..) if WHAT == IS_SILENT => {}
            Input::Request(_, number) if WHAT == TALKS_TO_ITSELF => io.send(io.node(), number),
            Input::Request(id, number) if WHAT == IGNORES_ITS_DISK => {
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

fn campaign<const WHAT: u8>() -> Result<Summary, Box<Failure>> {
    Campaign::<Odd<WHAT>>::new(|random| random.below(9) as u32)
        .last(1, Duration::from_millis(50))
        .try_run(0..50)
}

fn failure<const WHAT: u8>() -> Box<Failure> {
    campaign::<WHAT>().expect_err("there is something odd about it")
}

#[test]
fn a_panic_is_told_with_its_place() {
    let failure = failure::<PANICS>();
    assert_eq!(failure.promise, "nothing panics");
    assert!(failure.because.contains("panics: cannot count to"), "{failure}");
    assert!(failure.because.contains("odd_machines.rs"), "{failure}");
}

#[test]
fn a_machine_that_depends_on_something_else_is_no_use() {
    let failure = failure::<DIFFERS>();
    assert_eq!(failure.promise, "the same seed gives the same run");
    assert!(failure.because.contains("The first difference"), "{failure}");
}

#[test]
fn a_run_in_which_time_stands_still_ends() {
    assert_eq!(failure::<IS_BUSY>().promise, "the run comes to an end");
}

#[test]
fn a_node_that_does_not_come_back_is_told_with_its_reason() {
    let failure = failure::<STAYS_AWAY>();
    assert_eq!(failure.promise, "every node comes back");
    assert!(failure.because.contains("the file is from another program"), "{failure}");
}

#[test]
fn a_node_that_does_not_answer_in_the_end_is_told() {
    assert_eq!(failure::<IS_SILENT>().promise, "every node answers in the end");
}

#[test]
fn a_node_does_not_send_messages_to_itself() {
    assert_eq!(failure::<TALKS_TO_ITSELF>().promise, "messages go to other nodes");
}

#[test]
fn a_machine_that_overlooks_a_crash_is_down_all_the_same() {
    let summary = campaign::<IGNORES_ITS_DISK>().unwrap_or_else(|failure| panic!("{failure}"));
    assert!(summary.faults.contains_key("crash at disk op"), "{summary}");
}

/// Sends numbers to the next node, and answers with what it has heard.
struct Numbers {
    next: u32,
    heard: Vec<u32>,
}

impl Machine for Numbers {
    type Message = u32;
    type Request = ();
    type Answer = Vec<u32>;

    fn open(io: &mut Io<'_, Self>) -> Result<Self, Halt> {
        io.wake_in(Duration::from_millis(1));
        Ok(Numbers { next: 0, heard: Vec::new() })
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), Halt> {
        match input {
            Input::Request(id, ()) => io.answer(id, self.heard.clone()),
            Input::Message(_, number) => self.heard.push(number),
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
fn heard(campaign: Campaign<Numbers>) -> Vec<Vec<u32>> {
    let (sender, receiver) = std::sync::mpsc::channel();
    let campaign = campaign.nodes(2).clients(1, 1).troubles(&[]).last((), Duration::from_millis(100));
    let campaign = campaign.check("is heard", move |history| {
        let last = history.last_answers();
        sender.send(last[1].1.clone()).map_err(|error| error.to_string().into())
    });
    campaign.try_run(0..20).unwrap_or_else(|failure| panic!("{failure}"));
    drop(campaign);
    receiver.iter().collect()
}

#[test]
fn links_keep_the_order_and_datagrams_do_not() {
    let over_links = heard(Campaign::new(|_| ()));
    assert!(over_links.iter().all(|heard| heard.is_sorted() && heard.last() == Some(&199)), "{over_links:?}");
    let datagrams = heard(Campaign::new(|_| ()).datagrams());
    let doubled = |heard: &Vec<u32>| (0..200).any(|one| heard.iter().filter(|it| **it == one).count() > 1);
    assert!(datagrams.iter().any(|heard| !heard.is_sorted()), "none overtook another one");
    assert!(datagrams.iter().any(|heard| (0..200).any(|one| !heard.contains(&one))), "none was lost");
    assert!(datagrams.iter().any(doubled), "none came twice");
}

#[test]
fn a_single_node_has_no_troubles_of_the_network() {
    let campaign = Campaign::<Odd<NOTHING>>::new(|_| 0).nodes(1).troubles(&Trouble::NETWORK);
    let summary = campaign.try_run(0..50).unwrap_or_else(|failure| panic!("{failure}"));
    assert!(summary.faults.is_empty(), "{summary}");
}

/// Each node counts for itself.
struct Alone(u32);

impl Machine for Alone {
    type Message = ();
    type Request = u32;
    type Answer = u32;

    fn open(_: &mut Io<'_, Self>) -> Result<Self, Halt> {
        Ok(Alone(0))
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), Halt> {
        if let Input::Request(id, more) = input {
            self.0 += more;
            io.answer(id, self.0);
        }
        Ok(())
    }
}

#[test]
fn two_nodes_that_count_alone_do_not_answer_as_one() {
    let campaign = |nodes| {
        let campaign = Campaign::<Alone>::new(|_| 1).nodes(nodes).clients(3, 5).troubles(&[]);
        campaign.linearizable(0, |total: &mut u32, more, answer| {
            *total += more;
            answer.is_none_or(|answer| answer == total)
        })
    };
    campaign(1).try_run(0..200).unwrap_or_else(|failure| panic!("{failure}"));
    let failure = campaign(2).try_run(0..200).expect_err("there are two totals");
    assert_eq!(failure.promise, "it answers as a single node would");
    assert!(failure.because.starts_with("no order of the requests explains the answers"), "{failure}");
    assert!(failure.steps.len() <= 12, "two requests are enough: {failure}");
}
