//! Tests links between members over an in-memory network with fault injection, and over the
//! loopback interface.

mod members;
mod memory;
mod unpaired;

use super::{MemberConfig, Node, SharedNode};
use crate::auth::AnonymousAuth;
use crate::node::tests::MockStorage;
use crate::node::{Authenticator, EventLoopLimits, NodeParts, TurnTask};
use crate::peer::frames::{FRAME_BYTES_MAX, read_frame};
use crate::peer::handshake::{Identity, accept, dial};
use crate::peer::links::KEEP_ALIVE_TIMEOUT;
use crate::storage::StorageError;
use crate::transport::{Listener, Net, Stream, TokioNet};
use crate::util::clock::Clock;
use crate::util::tasks::{run, run_in_virtual_time};
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::Instant;
use broker_core::{Broker, Input, Output, TimerKind};
use bytes::Bytes;
use memory::{MemoryNet, MemoryStream};
use quorate_common::secret::Secret;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};

const LONG: Duration = Duration::from_secs(15);
const QUEUE_BYTES_MAX: usize = 100_000;

/// An input that a member's core received.
#[derive(Clone, Debug, PartialEq, Eq)]
enum CoreInput {
    Up(u32),
    Frame(u32, Bytes),
    Down(u32),
    /// A request for a membership change, identified by its request number.
    Asked(u64),
}

/// A mock core that records its inputs and emits the outputs that the test queues.
#[derive(Clone, Default)]
struct MockCore {
    notifications: Rc<RefCell<Vec<CoreInput>>>,
    outputs: Rc<RefCell<Vec<Output>>>,
    /// Whether to echo every frame to its sender.
    echoes: Rc<Cell<bool>>,
}

impl Broker for MockCore {
    fn handle(&mut self, _: Instant, input: Input) {
        self.notifications.borrow_mut().push(match input {
            Input::PeerUp { peer } => CoreInput::Up(peer.0),
            Input::PeerFrame { peer, frame } => {
                if self.echoes.get() {
                    self.outputs.borrow_mut().push(Output::SendPeer { peer, frame: frame.clone() });
                }
                CoreInput::Frame(peer.0, frame)
            }
            Input::PeerDown { peer } => CoreInput::Down(peer.0),
            Input::ChangeMembers { request, .. } => CoreInput::Asked(request),
            _ => return,
        });
    }

    fn drain(&mut self, out: &mut Vec<Output>) {
        out.append(&mut self.outputs.borrow_mut());
    }

    fn deadline(&self) -> Option<(Instant, TimerKind)> {
        None
    }
}

/// A member under test.
struct TestMember<S> {
    number: u32,
    core: MockCore,
    disk: MockStorage,
    node: SharedNode<S>,
    turns: JoinHandle<Result<(), StorageError>>,
}

impl<S: Stream> TestMember<S> {
    async fn start<N>(net: &N, number: u32, boot_epoch: u64, addresses: &BTreeMap<NodeId, SocketAddr>) -> Self
    where
        N: Net<Stream = S> + Clone + 'static,
    {
        let listener = net.bind(addresses[&NodeId(number)]).await.expect("a free address");
        Self::start_on(net, listener, number, boot_epoch, addresses)
    }

    fn start_on<N>(
        net: &N,
        listener: N::Listener,
        number: u32,
        boot_epoch: u64,
        addresses: &BTreeMap<NodeId, SocketAddr>,
    ) -> Self
    where
        N: Net<Stream = S> + Clone + 'static,
    {
        let (core, disk) = (MockCore::default(), MockStorage::default());
        let bounds = EventLoopLimits {
            connections_max: 0,
            outbox_bytes_max: 0,
            close_timeout: Duration::from_millis(1),
        };
        let node = Node::new(NodeParts {
            broker: Box::new(core.clone()),
            storage: Box::new(disk.clone()),
            authenticator: Authenticator::anonymous(AnonymousAuth::new(Arc::from([]))),
            clock: Clock::start(),
            bounds,
        });
        let turns = spawn_local(TurnTask::new(node.clone()));
        let membership = MemberConfig {
            identity: identity(number, boot_epoch),
            addresses: addresses.iter().map(|(node, address)| (*node, (*address).into())).collect(),
            shards: 2,
            queue_bytes_max: QUEUE_BYTES_MAX as u64,
            seed: u64::from(number),
        };
        Node::join(&node, net, listener, membership);
        TestMember { number, core, disk, node, turns }
    }

    /// Makes the core send `frames` in one turn.
    fn say(&self, to: u32, frames: &[Bytes]) {
        let outputs = frames.iter().map(|frame| Output::SendPeer { peer: NodeId(to), frame: frame.clone() });
        self.core.outputs.borrow_mut().extend(outputs);
        self.node.borrow_mut().schedule_turn();
    }

    fn notifications(&self) -> Vec<CoreInput> {
        self.core.notifications.borrow().clone()
    }

    /// Runs all members until the inputs of this member's core satisfy `reached`.
    async fn until(&self, what: &str, reached: impl Fn(&[CoreInput]) -> bool) {
        let wait = async {
            while !reached(&self.core.notifications.borrow()) {
                sleep(Duration::from_millis(1)).await;
            }
        };
        if timeout(LONG, wait).await.is_err() {
            panic!("not reached: {what}; member {} received {:?}", self.number, self.notifications());
        }
    }

    async fn until_up(&self, with: u32, times: usize) {
        self.until("up", |notifications| count(notifications, &CoreInput::Up(with)) >= times).await;
    }

    async fn until_down(&self, with: u32) {
        self.until("down", |notifications| notifications.contains(&CoreInput::Down(with))).await;
    }
}

fn count(notifications: &[CoreInput], what: &CoreInput) -> usize {
    notifications.iter().filter(|other| *other == what).count()
}

fn identity(number: u32, boot_epoch: u64) -> Identity {
    Identity { cluster: "lab".to_owned(), node: NodeId(number), boot_epoch, secret: Secret::none() }
}

fn port(number: u32) -> u16 {
    7000 + u16::try_from(number).expect("a small number")
}

fn addresses(members: u32) -> BTreeMap<NodeId, SocketAddr> {
    (1..=members).map(|number| (NodeId(number), (Ipv4Addr::LOCALHOST, port(number)).into())).collect()
}

/// Two members that are linked with each other.
async fn pair(net: &MemoryNet) -> (TestMember<MemoryStream>, TestMember<MemoryStream>) {
    let one = TestMember::start(net, 1, 1, &addresses(2)).await;
    let two = TestMember::start(net, 2, 1, &addresses(2)).await;
    one.until_up(2, 1).await;
    two.until_up(1, 1).await;
    (one, two)
}

/// Dials member 1 as member 2.
async fn dial_one(net: &MemoryNet) -> MemoryStream {
    let mut line = net.connect(addresses(2)[&NodeId(1)]).await.expect("the listener accepts");
    dial(&mut line, &identity(2, 1), NodeId(1), [0; 32], 0).await.expect("a member");
    line
}

/// Accepts the next connection from member 1 and completes its handshake as member 2.
async fn answer_one(listener: &mut impl Listener<Stream = MemoryStream>) -> MemoryStream {
    let (mut line, _) = timeout(LONG, listener.accept()).await.expect("no timeout").expect("the node dials");
    accept(&mut line, &identity(2, 1), [1; 32], |_| Some(0)).await.expect("a member");
    line
}

/// Frames of various sizes, each filled with its index.
fn frames() -> Vec<Bytes> {
    let sizes = [1, 2, 100, 4_096, 4_097, 5_000, 1, 70_000];
    let frames = sizes.iter().zip(0_u8..).map(|(size, number)| Bytes::from(vec![number; *size]));
    frames.collect()
}

#[test]
fn frames_are_delivered_in_order_in_both_directions() {
    run(async {
        let (one, two) = pair(&MemoryNet::default()).await;
        one.say(2, &frames());
        two.say(1, &frames());
        for (hearer, speaker) in [(&one, 2), (&two, 1)] {
            hearer.until("all frames", |notifications| notifications.len() > frames().len()).await;
            let expected = [CoreInput::Up(speaker)].into_iter();
            let expected = expected.chain(frames().into_iter().map(|frame| CoreInput::Frame(speaker, frame)));
            assert_eq!(hearer.notifications(), expected.collect::<Vec<_>>());
        }
    });
}

#[test]
fn members_link_over_loopback_sockets() {
    run(async {
        let listener = |_| TokioNet.bind((Ipv4Addr::LOCALHOST, 0).into());
        let (first, second) = (listener(1).await.expect("a port"), listener(2).await.expect("a port"));
        let address = |listener: &tokio::net::TcpListener| Listener::local_addr(listener).expect("bound");
        let addresses = BTreeMap::from([(NodeId(1), address(&first)), (NodeId(2), address(&second))]);
        let one = TestMember::start_on(&TokioNet, first, 1, 1, &addresses);
        let two = TestMember::start_on(&TokioNet, second, 2, 1, &addresses);
        one.until_up(2, 1).await;
        // The link may come up at member 1 first. Member 2 then buffers the frames until it has
        // established both connections too.
        one.say(2, &frames());
        two.until("all frames", |notifications| notifications.len() > frames().len()).await;
        assert_eq!(two.notifications()[0], CoreInput::Up(1), "no frame precedes `Up`");
    });
}

#[test]
fn broken_connection_takes_the_link_down_and_members_reconnect() {
    run(async {
        let net = MemoryNet::default();
        let (one, two) = pair(&net).await;
        let way = net.way_to(2);
        way.set(&way.cut, true);
        one.until_down(2).await;
        two.until_down(1).await;
        one.say(2, &frames());
        way.set(&way.cut, false);
        one.until_up(2, 2).await;
        two.until_up(1, 2).await;
        one.say(2, &[Bytes::from_static(b"new")]);
        two.until("the new frame", |notifications| notifications.len() > 3).await;
        let expected = [
            CoreInput::Up(1),
            CoreInput::Down(1),
            CoreInput::Up(1),
            CoreInput::Frame(1, Bytes::from_static(b"new")),
        ];
        assert_eq!(two.notifications(), expected, "frames sent without a link are lost");
    });
}

#[test]
fn unresponsive_member_times_out_but_idle_member_does_not() {
    run(async {
        let net = MemoryNet::default();
        let (one, two) = pair(&net).await;
        sleep(KEEP_ALIVE_TIMEOUT + Duration::from_millis(500)).await;
        assert_eq!(one.notifications(), [CoreInput::Up(2)], "keep-alives are enough");
        let way = net.way_to(1);
        way.set(&way.muted, true);
        // No connection was closed, so only the timeout can detect the failure.
        one.until_down(2).await;
        two.until_down(1).await;
    });
}

#[test]
fn full_send_queue_closes_the_link() {
    run(async {
        let net = MemoryNet::default();
        let (one, _two) = pair(&net).await;
        let way = net.way_to(2);
        way.set(&way.clogged, true);
        let frame = Bytes::from(vec![1; QUEUE_BYTES_MAX / 4]);
        one.say(2, &vec![frame.clone(); 3]);
        sleep(Duration::from_millis(20)).await;
        assert_eq!(one.notifications(), [CoreInput::Up(2)], "three frames fit in the queue");
        one.say(2, &vec![frame; 2]);
        one.until_down(2).await;
        way.set(&way.clogged, false);
        one.until_up(2, 2).await;
    });
}

#[test]
fn frame_larger_than_the_queue_is_sent_if_the_queue_is_empty() {
    run(async {
        let (one, two) = pair(&MemoryNet::default()).await;
        let frame = Bytes::from(vec![1; 3 * QUEUE_BYTES_MAX]);
        one.say(2, std::slice::from_ref(&frame));
        two.until("the frame", |notifications| notifications.contains(&CoreInput::Frame(1, frame.clone())))
            .await;
    });
}

#[test]
fn storage_backpressure_pauses_peer_reads_without_timeout() {
    run(async {
        let (one, two) = pair(&MemoryNet::default()).await;
        two.disk.0.borrow_mut().full = true;
        one.say(2, &[Bytes::from_static(b"x")]);
        sleep(KEEP_ALIVE_TIMEOUT + Duration::from_millis(500)).await;
        assert_eq!(two.notifications(), [CoreInput::Up(1)]);
        two.disk.change(|disk| disk.full = false);
        two.until("the frame", |notifications| notifications.len() > 1).await;
        assert_eq!(two.notifications()[1], CoreInput::Frame(1, Bytes::from_static(b"x")));
    });
}

#[test]
fn closed_link_is_detected_during_storage_backpressure() {
    for behind in [1, 2] {
        run_in_virtual_time(async {
            let net = MemoryNet::default();
            let (one, two) = pair(&net).await;
            let (behind, other) = if behind == 1 { (&one, &two) } else { (&two, &one) };
            behind.disk.0.borrow_mut().full = true;
            let begun = tokio::time::Instant::now();
            for way in [1, 2].map(|to| net.way_to(to)) {
                way.set(&way.cut, true);
            }
            behind.until_down(other.number).await;
            // The close must be detected by a read. Waiting for a keep-alive write to fail would
            // take a second.
            assert!(begun.elapsed() < Duration::from_millis(100), "after {:?}", begun.elapsed());
        });
    }
}

#[test]
fn newer_boot_epoch_replaces_older_but_not_vice_versa() {
    run(async {
        let net = MemoryNet::default();
        let (one, _two) = pair(&net).await;
        let later = TestMember::start(&net, 2, 2, &addresses(2)).await;
        later.until_up(1, 1).await;
        one.until_up(2, 2).await;
        assert_eq!(one.notifications(), [CoreInput::Up(2), CoreInput::Down(2), CoreInput::Up(2)]);
        // A dial with the older boot epoch is refused.
        let mut line = net.connect(addresses(2)[&NodeId(1)]).await.expect("the listener accepts");
        let refused = dial(&mut line, &identity(2, 1), NodeId(1), [0; 32], 0).await;
        assert!(format!("{refused:?}").contains("OlderBootEpoch"), "{refused:?}");
        assert_eq!(one.notifications().len(), 3);
    });
}

/// A handshake nonce that advertises support for frames in both directions on one connection.
const DUPLEX_NONCE: [u8; 32] = *b"as random as any other. talkback";

#[test]
fn both_directions_share_the_lower_nodes_connection_if_supported() {
    for (tested, other) in [(1, 2), (2, 1)] {
        run(async {
            let net = MemoryNet::default();
            let one = TestMember::start(&net, tested, 1, &addresses(2)).await;
            let mut listener = net.bind(addresses(2)[&NodeId(other)]).await.expect("the address is free");
            let (mut theirs, _) = listener.accept().await.expect("the node dials");
            accept(&mut theirs, &identity(other, 1), DUPLEX_NONCE, |_| Some(0)).await.expect("a member");
            if tested < other {
                // This frame arrives before the link is up.
                theirs.write_all(b"\x05\0\0\0early").await.expect("the buffer has space");
                sleep(Duration::from_millis(5)).await;
                assert_eq!(one.notifications(), []);
            }
            let mut ours = net.connect(addresses(2)[&NodeId(tested)]).await.expect("the listener accepts");
            dial(&mut ours, &identity(other, 1), NodeId(tested), DUPLEX_NONCE, 0).await.expect("a member");
            one.until_up(other, 1).await;
            let send_connection = if tested < other { &mut theirs } else { &mut ours };
            send_connection.write_all(b"\x04\0\0\0next").await.expect("the buffer has space");
            one.until("the next frame", |notifications| {
                notifications.ends_with(&[CoreInput::Frame(other, "next".into())])
            })
            .await;
            assert_eq!(
                one.notifications().contains(&CoreInput::Frame(other, "early".into())),
                tested < other
            );
            one.say(other, &["back".into()]);
            let received = timeout(LONG, read_frame(send_connection))
                .await
                .expect("no timeout")
                .expect("the connection is open");
            assert_eq!(received.as_deref(), Some(b"back".as_slice()));
        });
    }
}

#[test]
fn protocol_violation_closes_the_link() {
    let too_long = u32::try_from(FRAME_BYTES_MAX + 1).expect("32 bits").to_le_bytes();
    // The bytes that member 2 sends, whether on the connection that it dialled, and whether it then closes that.
    for (bytes, on_dialled, closes) in
        [(&too_long[..], true, false), (&b"x"[..], false, false), (&b"\x09\0\0\0half"[..], true, true)]
    {
        run(async {
            let net = MemoryNet::default();
            let one = TestMember::start(&net, 1, 1, &addresses(2)).await;
            let mut listener = net.bind(addresses(2)[&NodeId(2)]).await.expect("the address is free");
            let mut accepted = answer_one(&mut listener).await;
            let mut dialled = dial_one(&net).await;
            one.until_up(2, 1).await;
            let line = if on_dialled { &mut dialled } else { &mut accepted };
            line.write_all(bytes).await.expect("the buffer has space");
            if closes {
                drop(dialled);
            }
            one.until_down(2).await;
            assert_eq!(one.notifications(), [CoreInput::Up(2), CoreInput::Down(2)]);
        });
    }
}

#[test]
fn a_member_is_ready_when_it_knows_all_leaders() {
    run(async {
        let one = TestMember::start(&MemoryNet::default(), 1, 1, &addresses(2)).await;
        let node = one.node.clone();
        let ready = spawn_local(async move { Node::leaders_known(&node).await });
        let known =
            |shard| Output::Event(Event::LeaderKnown { shard: ShardId(shard), leader: NodeId(1), term: 1 });
        for shards in [[0, 0], [0, 1]] {
            assert!(!ready.is_finished());
            one.core.outputs.borrow_mut().extend(shards.map(known));
            one.node.borrow_mut().schedule_turn();
            sleep(Duration::from_millis(5)).await;
        }
        timeout(LONG, ready).await.expect("no timeout").expect("no panic");
    });
}

#[test]
fn shutdown_completes_despite_continuous_peer_traffic() {
    run(async {
        let (one, two) = pair(&MemoryNet::default()).await;
        [&one, &two].iter().for_each(|member| member.core.echoes.set(true));
        one.say(2, &[Bytes::from_static(b"ball")]);
        one.until("a rally", |notifications| notifications.len() > 100).await;
        one.node.borrow_mut().shut_down();
        let ended = timeout(LONG, one.turns).await.expect("no timeout").expect("no panic");
        assert_eq!(ended, Ok(()));
    });
}
