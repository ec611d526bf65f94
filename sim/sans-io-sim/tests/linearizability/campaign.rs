//! Tests the linearizability checker as part of a simulation campaign.

use sans_io_sim::{Campaign, Duration, FaultClass, Input, Io, Machine, Node, ProcessError, RequestId, Rng};
use std::collections::BTreeMap;

const PRIMARY: Node = Node(0);

/// Reads a key, after writing the value if there is one. The answer is the key's value.
#[derive(Clone, Debug)]
struct KeyAccess {
    key: u64,
    write: Option<u64>,
}

#[derive(Clone, Debug)]
enum StoreMessage {
    Forward(RequestId, KeyAccess),
    Reply(RequestId, u64, u64),
}

/// A store whose nodes forward requests to one primary. With `CACHES`, the other nodes answer reads from a
/// cache of the primary's replies, which may be stale.
struct Store<const CACHES: bool>(BTreeMap<u64, u64>);

fn execute(values: &mut BTreeMap<u64, u64>, access: &KeyAccess) -> u64 {
    values.extend(access.write.map(|value| (access.key, value)));
    values.get(&access.key).copied().unwrap_or(0)
}

impl<const CACHES: bool> Machine for Store<CACHES> {
    type Message = StoreMessage;
    type Request = KeyAccess;
    type Answer = u64;

    fn open(_: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        Ok(Store(BTreeMap::new()))
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        match input {
            Input::Request(id, access) if io.node() == PRIMARY || CACHES && access.write.is_none() => {
                io.answer(id, execute(&mut self.0, &access));
            }
            Input::Request(id, access) => io.send(PRIMARY, StoreMessage::Forward(id, access)),
            Input::Message(from, StoreMessage::Forward(id, access)) => {
                io.send(from, StoreMessage::Reply(id, access.key, execute(&mut self.0, &access)));
            }
            Input::Message(_, StoreMessage::Reply(id, key, value)) => {
                self.0.insert(key, value);
                io.answer(id, value);
            }
            _ => {}
        }
        Ok(())
    }
}

/// A campaign for the test store. The 60 s before the final request let every client send all its requests.
fn store<const CACHES: bool>(clients: usize, requests: u32, keys: u64) -> Campaign<Store<CACHES>> {
    Campaign::new(move |rng| KeyAccess {
        key: rng.below(keys),
        write: rng.chance(1, 2).then(|| rng.next_u64()),
    })
    .clients(clients, requests)
    .fault_classes(&FaultClass::NETWORK)
    .last(KeyAccess { key: 0, write: None }, Duration::from_secs(60))
}

fn by_key<const CACHES: bool>(campaign: Campaign<Store<CACHES>>) -> Campaign<Store<CACHES>> {
    campaign.linearizable_by_key(
        |access| access.key,
        0,
        |value: &mut u64, access, answer| {
            *value = access.write.unwrap_or(*value);
            answer.is_none_or(|answer| answer == value)
        },
    )
}

fn whole<const CACHES: bool>(campaign: Campaign<Store<CACHES>>) -> Campaign<Store<CACHES>> {
    campaign.linearizable(BTreeMap::new(), |values, access, answer| {
        let value = execute(values, access);
        answer.is_none_or(|answer| *answer == value)
    })
}

#[test]
fn a_correct_store_with_ten_thousand_requests_holds_and_is_decided() {
    let campaign = by_key(store::<false>(10, 1_000, 100));
    let summary = campaign.try_run(0..3).unwrap_or_else(|failure| panic!("{failure}"));
    assert_eq!((summary.runs, summary.undecided), (3, 0), "{summary}");
    assert!(summary.asked >= 30_000 && summary.answered < summary.asked, "{summary}");
    assert!(!summary.to_string().contains("undecided"), "{summary}");
}

#[test]
fn a_correct_store_holds_and_is_decided_with_a_model_of_the_whole_store() {
    let campaign = whole(store::<false>(6, 100, 10));
    let summary = campaign.try_run(0..20).unwrap_or_else(|failure| panic!("{failure}"));
    assert_eq!(summary.undecided, 0, "{summary}");
    assert!(summary.answered < summary.asked, "{summary}");
}

#[test]
fn a_stale_read_is_reported_with_the_write_that_it_missed() {
    for campaign in [by_key(store::<true>(2, 10, 3)), whole(store::<true>(2, 10, 3))] {
        let failure = campaign.try_run(0..20).expect_err("the caches are stale");
        assert_eq!(failure.invariant, "linearizability");
        let (read, write) = failure.reason.split_once(", after ").expect("two requests conflict");
        assert!(read.contains("write: None") && write.contains("write: Some"), "{failure}");
    }
}

/// A counter that answers only the final request, which adds 0. All amounts are even, so the answer 0 is
/// correct. The answer 1 is wrong, but only trying every subset of the additions proves that.
struct IntractableCounter {
    answer: u64,
}

impl Machine for IntractableCounter {
    type Message = ();
    type Request = u64;
    type Answer = u64;

    fn open(_: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        Ok(IntractableCounter { answer: 0 })
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        match input {
            Input::Request(id, 0) => io.answer(id, self.answer),
            Input::Request(_, amount) => self.answer = amount / 2 % 2,
            _ => {}
        }
        Ok(())
    }
}

/// A campaign whose linearizability check exceeds its search budget whenever the last amount added to the
/// counter is not a multiple of 4.
fn intractable(amount: fn(&mut Rng) -> u64) -> Campaign<IntractableCounter> {
    let campaign = Campaign::new(amount).nodes(1).clients(25, 1).fault_classes(&[]);
    campaign.last(0, Duration::from_secs(60)).linearizable(0, |total: &mut u64, amount, answer| {
        *total += amount;
        answer.is_none_or(|answer| answer == total)
    })
}

#[test]
fn undecided_runs_are_counted_and_are_no_violation() {
    let campaign = intractable(|rng| 2 * rng.between(1, 1 << 40));
    let summary = campaign.try_run(0..6).unwrap_or_else(|failure| panic!("{failure}"));
    assert!((1..6).contains(&summary.undecided), "{summary}");
    let text = summary.to_string();
    assert!(text.contains(&format!("undecided: {} of 6 runs", summary.undecided)), "{text}");
    assert!(text.contains("linearizable_by_key"), "{text}");
}

#[test]
fn a_campaign_without_any_decided_run_fails_with_advice() {
    let failure =
        intractable(|rng| 4 * rng.below(1 << 40) + 2).try_run(0..1).expect_err("nothing was checked");
    assert_eq!((failure.invariant, failure.seed), ("the linearizability check decides some run", None));
    assert!(failure.reason.contains("linearizable_by_key"), "{failure}");
}
