//! Tests the event loop with a scripted core, in-memory streams and a mock storage.

mod idle_sockets;
mod offload;

use super::{AuthLimits, Authenticator, EventLoopLimits, Node, NodeParts, SharedNode, TurnTask};
use crate::auth::{AnonymousAuth, PasswordAuth, Passwords};
use crate::storage::{Storage, StorageError, WriteCompletions};
use crate::transport::mock_stream::RecordingStream;
use crate::util::clock::Clock;
use crate::util::tasks::run;
use broker_core::auth::{Credentials, Decision, Password};
use broker_core::ids::{ConnId, Lsn, WriteId};
use broker_core::time::Instant;
use broker_core::wal::{Snapshot, WalRecord};
use broker_core::{Broker, Input, Output, TimerKind};
use bytes::Bytes;
use bytestring::ByteString;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::task::spawn_local;
use tokio::time::timeout;

const LONG: Duration = Duration::from_secs(10);
const CLOSE_TIMEOUT: Duration = Duration::from_millis(50);
const CONNECTIONS_MAX: u32 = 20;
const OUTBOX_BYTES_MAX: u32 = 10_000;

/// A summary of the inputs that the scripted core received.
#[derive(Default)]
struct ObservedInput {
    received: usize,
    sent: usize,
    opened: BTreeSet<ConnId>,
    closed: BTreeSet<ConnId>,
    decisions: Vec<&'static str>,
    persisted: Option<WriteId>,
    wakes: usize,
    turns: usize,
}

type CoreScript = dyn FnMut(Instant, &Input, &mut Vec<Output>);

/// A mock core whose outputs come from a closure.
struct ScriptedCore {
    observed: Rc<RefCell<ObservedInput>>,
    deadline: Option<Instant>,
    outputs: Vec<Output>,
    script: Box<CoreScript>,
}

impl Broker for ScriptedCore {
    fn handle(&mut self, now: Instant, input: Input) {
        let mut observed = self.observed.borrow_mut();
        match &input {
            Input::ClientOpened { conn, .. } => drop(observed.opened.insert(*conn)),
            Input::ClientBytes { bytes, .. } => observed.received += bytes.len(),
            Input::ClientSent { bytes, .. } => observed.sent += bytes,
            Input::ClientClosed { conn } => drop(observed.closed.insert(*conn)),
            Input::ChangeMembers { .. } => {}
            Input::Persisted { write } => observed.persisted = Some(*write),
            Input::Authenticated { decision, .. } => observed.decisions.push(match decision {
                Decision::Allowed(_) => "allowed",
                Decision::BadUserNameOrPassword => "bad password",
                Decision::NotAuthorized => "not authorized",
                Decision::Unavailable => "unavailable",
            }),
            Input::Wake => {
                observed.wakes += 1;
                assert!(
                    self.deadline.take().is_some_and(|deadline| deadline <= now),
                    "woken before the deadline"
                );
            }
            Input::PeerUp { .. } | Input::PeerFrame { .. } | Input::PeerDown { .. } => {}
            Input::SnapshotStored { .. } | Input::Shutdown | Input::Archive(_) => {}
        }
        drop(observed);
        (self.script)(now, &input, &mut self.outputs);
    }

    fn drain(&mut self, out: &mut Vec<Output>) {
        self.observed.borrow_mut().turns += 1;
        out.append(&mut self.outputs);
    }

    fn deadline(&self) -> Option<(Instant, TimerKind)> {
        self.deadline.map(|at| (at, TimerKind::Expiry))
    }
}

/// A mock storage controlled by the test.
#[derive(Clone, Default)]
pub(super) struct MockStorage(pub(super) Rc<RefCell<DiskState>>);

#[derive(Default)]
pub(super) struct DiskState {
    asked: Vec<WriteId>,
    reports: WriteCompletions,
    failed: bool,
    pub(super) full: bool,
    waker: Option<Waker>,
}

impl MockStorage {
    pub(super) fn change(&self, change: impl FnOnce(&mut DiskState)) {
        let mut state = self.0.borrow_mut();
        change(&mut state);
        if let Some(waker) = &state.waker {
            waker.wake_by_ref();
        }
    }
}

impl Storage for MockStorage {
    fn persist(&mut self, write: WriteId, _: Vec<WalRecord>, _: bool) {
        self.0.borrow_mut().asked.push(write);
    }

    fn snapshot(&mut self, _: Snapshot) {}

    fn poll(&mut self, context: &mut Context<'_>) -> Result<WriteCompletions, StorageError> {
        let mut state = self.0.borrow_mut();
        state.waker = Some(context.waker().clone());
        if state.failed { Err(StorageError::ThreadGone) } else { Ok(std::mem::take(&mut state.reports)) }
    }

    fn is_full(&self) -> bool {
        self.0.borrow().full
    }
}

/// A node built from test doubles, with its turn task running.
struct Fixture<S: 'static> {
    node: SharedNode<S>,
    observed: Rc<RefCell<ObservedInput>>,
    disk: MockStorage,
    turns: tokio::task::JoinHandle<Result<(), StorageError>>,
}

impl<S: crate::transport::Stream> Fixture<S> {
    fn new(script: impl FnMut(Instant, &Input, &mut Vec<Output>) + 'static) -> Self {
        Self::with(None, Authenticator::anonymous(AnonymousAuth::new(Arc::from([]))), script)
    }

    fn with(
        deadline: Option<Instant>,
        authenticator: Authenticator,
        script: impl FnMut(Instant, &Input, &mut Vec<Output>) + 'static,
    ) -> Self {
        let observed = Rc::new(RefCell::new(ObservedInput::default()));
        let broker = ScriptedCore {
            observed: observed.clone(),
            deadline,
            outputs: Vec::new(),
            script: Box::new(script),
        };
        let disk = MockStorage::default();
        let node = Node::new(NodeParts {
            broker: Box::new(broker),
            storage: Box::new(disk.clone()),
            authenticator,
            clock: Clock::start(),
            bounds: EventLoopLimits {
                connections_max: CONNECTIONS_MAX,
                outbox_bytes_max: OUTBOX_BYTES_MAX,
                close_timeout: CLOSE_TIMEOUT,
            },
        });
        let turns = spawn_local(TurnTask::new(node.clone()));
        Fixture { node, observed, disk, turns }
    }

    fn open(&self, stream: S) -> bool {
        Node::open(&self.node, stream, "127.0.0.1:1".parse().expect("an address"), None)
    }

    /// Runs the node until the inputs of the core satisfy `reached`.
    async fn until(&self, what: &str, reached: impl Fn(&ObservedInput) -> bool) {
        let wait = async {
            while !reached(&self.observed.borrow()) {
                tokio::task::yield_now().await;
            }
        };
        timeout(LONG, wait).await.unwrap_or_else(|_| panic!("not reached: {what}"));
    }
}

/// Opens a connection that buffers `capacity` bytes in each direction, and returns the client's end.
fn connect(fixture: &Fixture<DuplexStream>, capacity: usize) -> DuplexStream {
    let (near, far) = duplex(capacity);
    assert!(fixture.open(far));
    near
}

/// Fills `buffer` from `stream`, within the timeout.
async fn receive(stream: &mut (impl AsyncRead + Unpin), buffer: &mut [u8]) {
    timeout(LONG, stream.read_exact(buffer)).await.expect("no timeout").expect("the bytes arrive");
}

fn echo(_: Instant, input: &Input, out: &mut Vec<Output>) {
    if let Input::ClientBytes { conn, bytes } = input {
        out.push(Output::SendClient { conn: *conn, bytes: bytes.clone() });
    }
}

fn nothing(_: Instant, _: &Input, _: &mut Vec<Output>) {}

fn credentials(user: Option<&'static str>) -> Credentials {
    Credentials {
        client_id: ByteString::from_static("c"),
        user_name: user.map(ByteString::from_static),
        password: Some(Password::new("secret")),
        peer: String::new(),
    }
}

#[test]
fn echoed_bytes_are_intact_and_reported_as_sent() {
    run(async {
        let fixture = Fixture::new(echo);
        let near = connect(&fixture, 3_000);
        let data: Vec<u8> = (0..100_000_u32).map(|i| i.to_le_bytes()[0]).collect();
        let expected = data.clone();
        let (mut reading, mut writing) = tokio::io::split(near);
        let writer = spawn_local(async move { writing.write_all(&data).await.expect("the write succeeds") });
        let mut echoed = vec![0; expected.len()];
        receive(&mut reading, &mut echoed).await;
        writer.await.expect("all was written");
        assert_eq!(echoed, expected);
        fixture.until("all bytes are reported as sent", |observed| observed.sent == expected.len()).await;
    });
}

#[test]
#[cfg_attr(madsim, ignore = "madsim does not run tasks in wake order")]
fn concurrent_input_is_batched_into_one_write_per_client() {
    run(async {
        // The core broadcasts all received bytes to every client, twice.
        let fixture = Fixture::new(|_, input, out| {
            if let Input::ClientBytes { bytes, .. } = input {
                for conn in 1..=20 {
                    let pieces = [bytes.clone(), bytes.clone()];
                    out.extend(pieces.map(|bytes| Output::SendClient { conn: ConnId(conn), bytes }));
                }
            }
        });
        let writes = Rc::new(RefCell::new(Vec::new()));
        let mut near = Vec::new();
        for _ in 0..20 {
            let (ours, theirs) = duplex(1_000);
            assert!(fixture.open(RecordingStream { inner: theirs, writes: writes.clone() }));
            near.push(ours);
        }
        fixture
            .until("all are open, and the turn is over", |observed| {
                observed.opened.len() == 20 && observed.turns >= 1
            })
            .await;
        let turns_before = fixture.observed.borrow().turns;
        for stream in &mut near {
            stream.write_all(b"x").await.expect("the buffer has space");
        }
        let mut received = [0; 40];
        for stream in &mut near {
            receive(stream, &mut received).await;
        }
        assert_eq!(writes.borrow().len(), 20, "one write for each of the 20 clients");
        let turns = fixture.observed.borrow().turns - turns_before;
        assert!(turns <= 2, "{turns} turns: expected one to write and one for `ClientSent`");
    });
}

#[test]
fn full_outbox_pauses_reading() {
    run(async {
        let fixture = Fixture::new(echo);
        let mut near = connect(&fixture, 100);
        let flood = async { near.write_all(&[0; 1_000_000]).await };
        assert!(timeout(Duration::from_millis(200), flood).await.is_err(), "the flood is stopped");
        let received = fixture.observed.borrow().received;
        assert!(
            (OUTBOX_BYTES_MAX as usize..OUTBOX_BYTES_MAX as usize + 300).contains(&received),
            "{received}"
        );
        // Reading resumes once the client drains its outbox.
        let mut sink = vec![0; 5_000];
        receive(&mut near, &mut sink).await;
        fixture.until("more is read", |observed| observed.received > received).await;
    });
}

#[test]
fn storage_backpressure_pauses_client_reads() {
    run(async {
        let fixture = Fixture::new(echo);
        let mut near = connect(&fixture, 1_000);
        fixture.disk.change(|disk| disk.full = true);
        near.write_all(b"hello").await.expect("the buffer has space");
        assert!(timeout(Duration::from_millis(50), near.read_u8()).await.is_err());
        assert_eq!(fixture.observed.borrow().received, 0);
        fixture.disk.change(|disk| disk.full = false);
        assert_eq!(timeout(LONG, near.read_u8()).await.expect("no timeout").expect("echoed"), b'h');
    });
}

#[test]
fn core_can_pause_and_resume_reading() {
    run(async {
        let fixture = Fixture::new(|_, input, out| match input {
            Input::ClientBytes { conn, .. } => out.push(Output::ReadClient { conn: *conn, on: false }),
            Input::Persisted { .. } => out.push(Output::ReadClient { conn: ConnId(1), on: true }),
            _ => {}
        });
        let mut near = connect(&fixture, 10);
        near.write_all(b"first").await.expect("the buffer has space");
        fixture.until("the first is read", |observed| observed.received == 5).await;
        // Let the current event-loop turn finish, because reading is paused only at its end.
        tokio::task::yield_now().await;
        near.write_all(b"second").await.expect("the buffer has space");
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert_eq!(fixture.observed.borrow().received, 5);
        fixture.disk.change(|disk| disk.reports.persisted = Some(WriteId(1)));
        fixture.until("the second is read", |observed| observed.received == 11).await;
    });
}

#[test]
fn close_flushes_the_outbox_first() {
    run(async {
        let fixture = Fixture::new(|_, input, out| {
            if let Input::ClientBytes { conn, .. } = input {
                let bytes = Bytes::from_static(&[9; 5_000]);
                out.push(Output::SendClient { conn: *conn, bytes });
                out.push(Output::CloseClient { conn: *conn });
            }
        });
        let mut near = connect(&fixture, 64);
        near.write_all(b"x").await.expect("the buffer has space");
        let mut all = Vec::new();
        timeout(LONG, near.read_to_end(&mut all)).await.expect("no timeout").expect("no error");
        assert_eq!(all, [9; 5_000]);
        drop(near);
        let ended = async {
            while fixture.node.borrow().connections() > 0 {
                tokio::task::yield_now().await;
            }
        };
        timeout(LONG, ended).await.expect("the task ends with the stream");
        assert!(fixture.observed.borrow().closed.is_empty(), "the core closed the connection itself");
    });
}

#[test]
fn close_times_out_if_the_client_does_not_read() {
    run(async {
        let fixture = Fixture::new(|_, input, out| {
            if let Input::ClientOpened { conn, .. } = input {
                out.push(Output::SendClient { conn: *conn, bytes: Bytes::from_static(&[9; 5_000]) });
                out.push(Output::CloseClient { conn: *conn });
            }
        });
        let _near = connect(&fixture, 64);
        let begun = tokio::time::Instant::now();
        while fixture.node.borrow().connections() > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
            assert!(begun.elapsed() < LONG, "the close did not time out");
        }
        assert!(begun.elapsed() >= CLOSE_TIMEOUT, "the close timeout has elapsed");
    });
}

#[test]
fn client_close_is_reported_to_the_core() {
    run(async {
        let fixture = Fixture::new(nothing);
        let near = connect(&fixture, 64);
        drop(near);
        fixture.until("closed", |observed| observed.closed.contains(&ConnId(1))).await;
    });
}

#[test]
fn connections_over_the_limit_are_rejected() {
    run(async {
        let fixture = Fixture::new(nothing);
        let mut near = Vec::new();
        let mut open = || {
            let (ours, theirs) = duplex(1);
            near.push(ours);
            fixture.open(theirs)
        };
        // The configured limit, plus the extra connections that the core rejects with an MQTT
        // packet.
        assert_eq!((0..100).filter(|_| open()).count(), CONNECTIONS_MAX as usize + super::REFUSAL_SLOTS);
    });
}

#[test]
fn a_deadline_wakes_the_core_once_and_not_early() {
    run(async {
        let at = Instant::from_millis(30);
        let anonymous = Authenticator::anonymous(AnonymousAuth::new(Arc::from([])));
        let fixture: Fixture<DuplexStream> = Fixture::with(Some(at), anonymous, nothing);
        fixture.until("woken", |observed| observed.wakes > 0).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert_eq!(fixture.observed.borrow().wakes, 1);
    });
}

#[test]
fn writes_are_submitted_and_reported_when_durable() {
    run(async {
        let fixture = Fixture::new(|_, input, out| {
            if let Input::ClientBytes { bytes, .. } = input {
                let records = vec![WalRecord { lsn: Lsn(1), body: bytes.clone() }];
                out.push(Output::Persist { write: WriteId(7), records, urgent: true });
            }
        });
        let mut near = connect(&fixture, 64);
        near.write_all(b"x").await.expect("the buffer has space");
        fixture.until("read", |observed| observed.received == 1).await;
        tokio::task::yield_now().await;
        assert_eq!(fixture.disk.0.borrow().asked, [WriteId(7)]);
        assert_eq!(fixture.observed.borrow().persisted, None);
        fixture.disk.change(|disk| disk.reports.persisted = Some(WriteId(7)));
        fixture.until("reported", |observed| observed.persisted == Some(WriteId(7))).await;
    });
}

#[test]
fn disk_failure_stops_the_node_before_any_output() {
    run(async {
        let fixture = Fixture::new(echo);
        let mut near = connect(&fixture, 64);
        fixture.until("open", |observed| observed.opened.len() == 1).await;
        fixture.disk.0.borrow_mut().failed = true;
        near.write_all(b"x").await.expect("the buffer has space");
        let ended = timeout(LONG, fixture.turns).await.expect("no timeout").expect("no panic");
        assert_eq!(ended, Err(StorageError::ThreadGone));
        assert!(timeout(Duration::from_millis(20), near.read_u8()).await.is_err(), "nothing was sent");
    });
}

#[test]
fn shutdown_completes_after_the_last_client_closes() {
    run(async {
        let fixture = Fixture::new(|_, input, out| {
            if let Input::Shutdown = input {
                out.push(Output::SendClient { conn: ConnId(1), bytes: Bytes::from_static(b"bye") });
                out.push(Output::CloseClient { conn: ConnId(1) });
            }
        });
        let mut near = connect(&fixture, 64);
        fixture.node.borrow_mut().shut_down();
        assert!(!fixture.open(duplex(1).1), "no new client");
        let mut all = Vec::new();
        timeout(LONG, near.read_to_end(&mut all)).await.expect("no timeout").expect("no error");
        assert_eq!(all, b"bye");
        drop(near);
        let ended = timeout(LONG, fixture.turns).await.expect("no timeout").expect("no panic");
        assert_eq!(ended, Ok(()));
    });
}

/// An authenticator whose only user is `alice`, with the password of [`credentials`].
fn alice_only(limits: AuthLimits) -> Authenticator {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("passwords");
    Passwords::set(&path, "alice", b"secret", false).expect("a new file");
    let passwords = Arc::new(Passwords::read(&path).expect("the file is valid"));
    Authenticator::passwords(PasswordAuth::new(Arc::from([]), passwords, false), limits)
}

#[test]
fn password_checks_are_asynchronous_and_bounded() {
    run(async {
        let ask_all = |_: Instant, input: &Input, out: &mut Vec<Output>| {
            if let Input::ClientOpened { conn, .. } = input {
                let users = [None, Some("alice"), Some("bob"), Some("alice")];
                out.extend(
                    users.map(|user| Output::Authenticate { conn: *conn, credentials: credentials(user) }),
                );
            }
        };
        let fixture = Fixture::with(None, alice_only(AuthLimits { at_once_max: 2, waiting_max: 2 }), ask_all);
        let _near = connect(&fixture, 1);
        fixture.until("all are answered", |observed| observed.decisions.len() == 4).await;
        let mut decisions = fixture.observed.borrow().decisions.clone();
        // The request without a user name and the one over the queue limit are answered
        // immediately. The other two are answered when their checks finish, in any order.
        assert_eq!(decisions[..2], ["not authorized", "unavailable"]);
        decisions[2..].sort_unstable();
        assert_eq!(decisions[2..], ["allowed", "bad password"]);
    });
}

#[test]
fn password_check_is_skipped_for_closed_connection() {
    run(async {
        let ask_and_close = |_: Instant, input: &Input, out: &mut Vec<Output>| {
            if let Input::ClientOpened { conn, .. } = input {
                let conn = *conn;
                // The second client is an unknown user. If its password were checked, a refusal
                // would arrive before the third client's decision.
                let user = if conn == ConnId(2) { "bob" } else { "alice" };
                out.push(Output::Authenticate { conn, credentials: credentials(Some(user)) });
                if conn == ConnId(2) {
                    out.push(Output::CloseClient { conn });
                }
            }
        };
        let bounds = AuthLimits { at_once_max: 1, waiting_max: 3 };
        let fixture = Fixture::with(None, alice_only(bounds), ask_and_close);
        let near_ends: Vec<_> =
            (0..3).map(|_| duplex(1)).map(|(near, far)| (near, fixture.open(far))).collect();
        assert!(near_ends.iter().all(|(_, taken)| *taken));
        fixture.until("the connected clients are answered", |observed| observed.decisions.len() == 2).await;
        assert_eq!(fixture.observed.borrow().decisions, ["allowed", "allowed"]);
    });
}
