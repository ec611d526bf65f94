//! Repeated `kill -9` of a single node under traffic. No acknowledged message is lost, and no QoS 2 message
//! is duplicated.

use broker_core::codec::packet::{
    Connect, Publish, Subscribe, SubscribeFilter, SubscribeProperties, SubscriptionOptions,
};
use broker_core::codec::{Packet, QoS, Version};
use broker_core::ids::PacketId;
use broker_core::internal::base::rng::Rng;
use std::io;
use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver};
use std::sync::{Condvar, Mutex};
use std::thread;
use std::time::Duration;
use tempfile::tempdir;
use tests::broker::Broker;
use tests::link::Link;
use tests::numbered::{NumberedSubscriber, Publisher, violations};

/// How often the broker is killed.
const KILLS: u64 = 20;

/// The timeout for an acknowledgement or a restart.
const LIMIT: Duration = Duration::from_secs(30);

#[test]
fn twenty_kills_lose_no_acknowledged_message_and_duplicate_no_qos_2() {
    let publishers =
        [(Version::V3, "numbers/1", QoS::AtLeastOnce), (Version::V5, "numbers/2", QoS::ExactlyOnce)];
    let data = tempdir().expect("a temporary directory can be created");
    let mut broker = Broker::start(data.path());
    let mut subscriber = NumberedSubscriber::new(Version::V5, "subscriber");
    subscriber.subscribe(broker.address(), &["numbers/#"]).expect("the subscription is granted");

    let stage = Stage::default();
    let (acknowledged, acknowledgements) = mpsc::channel();
    let (publishers, subscriber) = thread::scope(|scope| {
        let listening = scope.spawn(|| {
            // The subscriber skips every third round, so its queue must survive the next kill.
            persist(
                &stage,
                |round| round % 3 != 0,
                |address| subscriber.run(address, publishers.len(), || {}),
            );
            subscriber
        });
        let publishing = publishers.map(|(version, topic, qos)| {
            let (stage, acknowledged) = (&stage, acknowledged.clone());
            scope.spawn(move || {
                let mut publisher = Publisher::new(version, topic, topic, qos);
                let note = || acknowledged.send(()).expect("the receiver outlives the publishers");
                persist(stage, |_| true, |address| publisher.run(address, || stage.goes_on(), note));
                publisher
            })
        });
        let mut rng = Rng::from_seed(9);
        for _ in 0..KILLS {
            stage.open(broker.address());
            await_acknowledgements(rng.between(20, 300), &acknowledgements);
            broker.kill_9();
            broker = Broker::start(data.path());
        }
        stage.open_for_the_last_time(broker.address());
        let publishers = publishing.map(|thread| thread.join().expect("the publisher finishes"));
        (publishers, listening.join().expect("the subscriber finishes"))
    });

    for publisher in &publishers {
        let received = subscriber.received(publisher.topic());
        let found = violations(publisher.qos(), publisher.sent(), publisher.acknowledged(), received);
        assert!(found.is_empty(), "{}, {} sent: {found:#?}", publisher.topic(), publisher.sent());
        assert_eq!(
            publisher.acknowledged().len() as u64,
            publisher.sent(),
            "all messages are acknowledged at the end"
        );
    }
}

#[test]
fn acknowledged_retained_messages_survive_a_kill() {
    let data = tempdir().expect("a temporary directory can be created");
    let broker = Broker::start(data.path());
    let (mut link, _) = Link::open(broker.address(), Connect::new(Version::V5, "writer"))
        .expect("the broker accepts the client");
    for (topic, payload) in [("r/kept", "old"), ("r/kept", "new"), ("r/cleared", "gone"), ("r/cleared", "")] {
        retain(&mut link, topic, payload).expect("the publish is acknowledged");
    }
    broker.kill_9();

    let broker = Broker::start(data.path());
    let (mut link, _) = Link::open(broker.address(), Connect::new(Version::V5, "reader"))
        .expect("the broker accepts the client");
    let subscribe = Subscribe {
        id: PacketId::new(1).expect("the identifier is not 0"),
        properties: SubscribeProperties::default(),
        filters: vec![SubscribeFilter { filter: "r/#".into(), options: SubscriptionOptions::default() }],
    };
    link.send(&[Packet::Subscribe(subscribe)]).expect("the connection is open");
    assert!(matches!(link.receive().expect("the broker responds"), Packet::SubAck(_)));
    link.send(&[Packet::Publish(Publish::new("r/end", "end"))]).expect("the connection is open");
    let mut retained = Vec::new();
    loop {
        match link.receive().expect("the connection is open") {
            Packet::Publish(publish) if publish.topic == "r/end" => break,
            Packet::Publish(publish) => {
                retained.push((publish.topic.to_string(), publish.payload, publish.retain));
            }
            other => panic!("{other:?} was not expected"),
        }
    }
    assert_eq!(retained, [("r/kept".to_owned(), "new".into(), true)]);
}

/// Publishes with RETAIN and QoS 1, and waits for the acknowledgement.
fn retain(link: &mut Link, topic: &str, payload: &'static str) -> io::Result<()> {
    let publish = Publish {
        qos: QoS::AtLeastOnce,
        retain: true,
        id: PacketId::new(7),
        ..Publish::new(topic.to_owned(), payload)
    };
    link.send(&[Packet::Publish(publish)])?;
    match link.receive()? {
        Packet::PubAck(ack) if !ack.reason.is_error() => Ok(()),
        other => Err(io::Error::other(format!("PUBLISH was answered with {other:?}"))),
    }
}

/// The broker that the clients should currently use.
#[derive(Default)]
struct Stage {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Clone, Copy, Default)]
struct State {
    /// The number of brokers that have been started.
    round: u64,
    address: Option<SocketAddr>,
    is_last: bool,
}

impl Stage {
    fn open(&self, address: SocketAddr) {
        self.set(address, false);
    }

    fn open_for_the_last_time(&self, address: SocketAddr) {
        self.set(address, true);
    }

    fn goes_on(&self) -> bool {
        !self.state.lock().expect("the mutex is not poisoned").is_last
    }

    /// The first broker after that of `round`.
    fn after(&self, round: u64) -> Option<State> {
        let state = self.state.lock().expect("the mutex is not poisoned");
        let waited = self.changed.wait_timeout_while(state, LIMIT, |state| state.round <= round);
        let (state, timeout) = waited.expect("the mutex is not poisoned");
        (!timeout.timed_out()).then_some(*state)
    }

    fn set(&self, address: SocketAddr, is_last: bool) {
        let mut state = self.state.lock().expect("the mutex is not poisoned");
        *state = State { round: state.round + 1, address: Some(address), is_last };
        self.changed.notify_all();
    }
}

/// Calls `run` with the broker of each round that `attends` selects, until it succeeds. Every client uses the
/// last broker.
fn persist(stage: &Stage, attends: impl Fn(u64) -> bool, mut run: impl FnMut(SocketAddr) -> io::Result<()>) {
    let mut round = 0;
    let mut why = String::from("no round was attended");
    loop {
        let state = stage.after(round).unwrap_or_else(|| panic!("no broker after round {round}: {why}"));
        round = state.round;
        if !attends(round) && !state.is_last {
            continue;
        }
        match run(state.address.expect("each round has a broker")) {
            Ok(()) => return,
            Err(error) if Link::was_lost(&error) => why = error.to_string(),
            Err(error) => panic!("in round {round}: {error}"),
        }
    }
}

fn await_acknowledgements(count: u64, acknowledgements: &Receiver<()>) {
    for so_far in 0..count {
        if let Err(error) = acknowledgements.recv_timeout(LIMIT) {
            panic!("{so_far} of {count} acknowledgements arrived: {error}");
        }
    }
}
