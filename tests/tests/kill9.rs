//! Repeated `kill -9` of a single node under traffic. No acknowledged message is lost, and no QoS 2 message
//! is duplicated.

use broker_core::codec::packet::Publish;
use broker_core::codec::{Packet, QoS, Version};
use broker_core::internal::base::rng::Rng;
use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver};
use std::sync::{Condvar, Mutex};
use std::{io, iter, thread};
use tests::numbered::{NumberedSubscriber, Publisher};
use tests::{Broker, Client, TIMEOUT, is_connection_lost, v5};

/// How often the broker is killed.
const KILLS: u64 = 20;

#[test]
fn twenty_kills_lose_no_acknowledged_message_and_duplicate_no_qos_2() {
    let publishers =
        [(Version::V3, "numbers/1", QoS::AtLeastOnce), (Version::V5, "numbers/2", QoS::ExactlyOnce)];
    let mut broker = Broker::start();
    let mut subscriber =
        NumberedSubscriber::subscribe(broker.address(), Version::V5, "subscriber", &["numbers/#"]);

    let rounds = Rounds::default();
    let (acknowledged, acknowledgements) = mpsc::channel();
    let (publishers, subscriber) = thread::scope(|scope| {
        let subscribing = scope.spawn(|| {
            // The subscriber skips every third round, so its queue must survive the next kill.
            retry_each_round(
                &rounds,
                |round| round % 3 != 0,
                |address| subscriber.run(address, publishers.len(), || {}),
            );
            subscriber
        });
        let publishing = publishers.map(|(version, topic, qos)| {
            let (rounds, acknowledged) = (&rounds, acknowledged.clone());
            scope.spawn(move || {
                let mut publisher = Publisher::new(version, topic, qos);
                let notify = || acknowledged.send(()).expect("the receiver outlives the publishers");
                retry_each_round(
                    rounds,
                    |_| true,
                    |address| publisher.run(address, || rounds.continues(), notify),
                );
                publisher
            })
        });
        let mut rng = Rng::from_seed(9);
        for _ in 0..KILLS {
            rounds.begin(broker.address(), false);
            await_acknowledgements(rng.between(20, 300), &acknowledgements);
            broker = broker.crash_and_restart();
        }
        rounds.begin(broker.address(), true);
        let publishers = publishing.map(|thread| thread.join().expect("the publisher finishes"));
        (publishers, subscribing.join().expect("the subscriber finishes"))
    });

    publishers.iter().for_each(|publisher| publisher.assert_delivered(&subscriber));
}

#[test]
fn acknowledged_retained_messages_survive_a_kill() {
    let broker = Broker::start();
    let mut writer = Client::connect(broker.address(), v5("writer"));
    for (topic, payload) in [("r/kept", "old"), ("r/kept", "new"), ("r/cleared", "gone"), ("r/cleared", "")] {
        writer.publish_retained(topic, payload);
    }

    let broker = broker.crash_and_restart();
    let mut reader = Client::connect(broker.address(), v5("reader"));
    reader.subscribe_at(QoS::AtMostOnce, &["r/#"]);
    reader.send(Packet::Publish(Publish::new("r/end", "end")));
    let messages = iter::repeat_with(|| reader.next_message()).take_while(|message| message.topic != "r/end");
    let retained: Vec<_> = messages.map(|message| (message.topic, message.payload, message.retain)).collect();
    assert_eq!(retained, [("r/kept".into(), "new".into(), true)]);
}

/// The broker that the clients should currently use.
#[derive(Default)]
struct Rounds {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Clone, Copy, Default)]
struct State {
    /// The number of times that the broker has been started.
    round: u64,
    address: Option<SocketAddr>,
    is_last: bool,
}

impl Rounds {
    fn continues(&self) -> bool {
        !self.state.lock().expect("the mutex is not poisoned").is_last
    }

    /// Waits until the broker has been restarted after `round`, and returns its new state.
    fn after(&self, round: u64) -> Option<State> {
        let state = self.state.lock().expect("the mutex is not poisoned");
        let waited = self.changed.wait_timeout_while(state, TIMEOUT, |state| state.round <= round);
        let (state, timeout) = waited.expect("the mutex is not poisoned");
        (!timeout.timed_out()).then_some(*state)
    }

    fn begin(&self, address: SocketAddr, is_last: bool) {
        let mut state = self.state.lock().expect("the mutex is not poisoned");
        *state = State { round: state.round + 1, address: Some(address), is_last };
        self.changed.notify_all();
    }
}

/// Calls `run` with the broker process of each round that `takes_part` selects, until it succeeds. The final
/// round, whose broker is not killed, is never skipped.
fn retry_each_round(
    rounds: &Rounds,
    takes_part: impl Fn(u64) -> bool,
    mut run: impl FnMut(SocketAddr) -> io::Result<()>,
) {
    let mut round = 0;
    let mut last_error = String::from("the client has skipped every round");
    loop {
        let state =
            rounds.after(round).unwrap_or_else(|| panic!("no broker after round {round}: {last_error}"));
        round = state.round;
        if !takes_part(round) && !state.is_last {
            continue;
        }
        match run(state.address.expect("each round has a broker")) {
            Ok(()) => return,
            Err(error) if is_connection_lost(&error) => last_error = error.to_string(),
            Err(error) => panic!("in round {round}: {error}"),
        }
    }
}

fn await_acknowledgements(count: u64, acknowledgements: &Receiver<()>) {
    for so_far in 0..count {
        if let Err(error) = acknowledgements.recv_timeout(TIMEOUT) {
            panic!("{so_far} of {count} acknowledgements arrived: {error}");
        }
    }
}
