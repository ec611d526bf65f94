//! Runs the client side of backup and restore in simulated time, by polling the core crate's futures.

use crate::history::BackupEvent;
use broker_core::internal::backup::{
    self, BackupError, BackupRequest, BackupResponse, CallError, Cluster, SettingsEntries,
};
use broker_core::time::{Duration, WallTime};
use sans_io_sim::rng::{RngStream, Span};
use std::cell::RefCell;
use std::future::poll_fn;
use std::io::Cursor;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// The time after which the command gives up a request, which the node may still execute.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY_MS: Span = Span { min: 20, max: 500 };

/// The result of a request.
pub(crate) type Response = Result<BackupResponse, CallError>;

/// The future that performs a backup or a restore. A backup returns the bytes of the backup file.
type Task = Pin<Box<dyn Future<Output = Result<Vec<u8>, BackupError>>>>;

/// The action that the simulator must take next for a running backup or restore command.
pub(crate) enum Action {
    /// Submit `request` at the node with this index. Poll again after the response or the timeout.
    Call { node: usize, request: BackupRequest, timeout: Duration },
    /// Record the event in the history, and poll the command again after the delay.
    Wait(BackupEvent, Duration),
    /// The command has ended.
    Done(Result<Vec<u8>, BackupError>),
}

/// A running `quorate backup` or `quorate restore`.
pub(crate) struct BackupCommand {
    task: Task,
    mailbox: Rc<RefCell<Mailbox>>,
    /// The file to restore.
    input: Option<Rc<[u8]>>,
    rng: RngStream,
    latency_us: Span,
    nodes: usize,
    /// The index of the node that gets the requests. Each failure moves on to the next node.
    node: usize,
    /// How often the command has been polled. A response or timer from an earlier poll is ignored.
    step: u64,
    /// The poll counts (values of `step`) at which the restore command is killed and started again.
    interruptions: Vec<u64>,
    /// How many more responses the simulator may drop after a node has executed the request.
    losses_left: u64,
}

/// The values that the backup or restore future exchanges with the [`BackupCommand`] that polls it.
struct Mailbox {
    wall: WallTime,
    request: Option<Result<BackupRequest, CallError>>,
    response: Option<Response>,
}

impl BackupCommand {
    /// Creates a command that restores `input`, or takes a backup if it is `None`, on `nodes` nodes.
    pub(crate) fn new(seed: u64, nodes: usize, input: Option<Vec<u8>>) -> Self {
        let mut rng = RngStream::new(seed, if input.is_some() { "restore" } else { "backup" });
        let mailbox = Mailbox { wall: WallTime::from_millis(0), request: None, response: None };
        let (mailbox, input) = (Rc::new(RefCell::new(mailbox)), input.map(Rc::from));
        let interruptions = if input.is_some() { rng.below(4) } else { 0 };
        BackupCommand {
            task: task(&mailbox, input.clone(), rng.next_u64()),
            mailbox,
            input,
            latency_us: Span { min: 100, max: [500, 10_000, 100_000][rng.index(3)] },
            nodes,
            node: rng.index(nodes),
            step: 0,
            interruptions: (0..interruptions).map(|_| 2 + rng.below(50)).collect(),
            losses_left: rng.below(6),
            rng,
        }
    }

    /// How often the command has been polled. The count identifies its latest request or timer.
    pub(crate) fn step(&self) -> u64 {
        self.step
    }

    /// Stores the response to the latest request, and returns the delay until the next poll.
    pub(crate) fn on_response(&mut self, mut response: Response) -> Duration {
        if self.losses_left > 0 && self.rng.below(5) == 0 {
            self.losses_left -= 1;
            response = Err(CallError::Connection("the response was lost".to_owned()));
        }
        self.mailbox.borrow_mut().response = Some(response);
        self.rng.micros(self.latency_us)
    }

    /// Runs the command until it has to wait. If no response to its last request has been stored, that
    /// request fails with a timeout.
    pub(crate) fn poll(&mut self, wall: WallTime) -> Action {
        self.step += 1;
        self.mailbox.borrow_mut().wall = wall;
        if self.interruptions.contains(&self.step) {
            self.task = task(&self.mailbox, self.input.clone(), 0);
            return self.wait(BackupEvent::Interrupted);
        }
        if let Poll::Ready(result) = self.task.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return Action::Done(result);
        }
        let request = self.mailbox.borrow_mut().request.take();
        match request.expect("a pending backup future has a request or an error") {
            Ok(request) => Action::Call { node: self.node, request, timeout: REQUEST_TIMEOUT },
            Err(error) => self.wait(BackupEvent::Retried(error.to_string())),
        }
    }

    fn wait(&mut self, event: BackupEvent) -> Action {
        self.node = (self.node + 1) % self.nodes;
        Action::Wait(event, self.rng.millis(RETRY_DELAY_MS))
    }
}

/// Creates the future that restores `input`, or takes a backup with this `id` if `input` is `None`.
fn task(mailbox: &Rc<RefCell<Mailbox>>, input: Option<Rc<[u8]>>, id: u64) -> Task {
    let mut cluster = Connection(mailbox.clone());
    Box::pin(async move {
        let Some(input) = input else {
            let mut file = Cursor::new(Vec::new());
            let summary = backup::take(&mut cluster, &mut file, id, "a simulation".to_owned()).await?;
            let mut file = file.into_inner();
            file.truncate(usize::try_from(summary.bytes).expect("the file is in memory"));
            return Ok(file);
        };
        match backup::restore(&mut cluster, Cursor::new(input)).await {
            // `AlreadyRestored` means that an earlier, killed run of the command had completed the restore.
            Ok(_) | Err(BackupError::AlreadyRestored) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    })
}

/// The future's simulated connection to the cluster. Requests and responses pass through a [`Mailbox`].
struct Connection(Rc<RefCell<Mailbox>>);

impl Connection {
    /// Hands the simulator a request to send, or an error to record before a retry. Yields until the next
    /// poll.
    async fn post(&self, request: Result<BackupRequest, CallError>) -> Option<Response> {
        let mut request = Some(request);
        poll_fn(|_| {
            let mailbox = &mut *self.0.borrow_mut();
            let response = mailbox.response.take();
            mailbox.request = request.take();
            if mailbox.request.is_some() { Poll::Pending } else { Poll::Ready(response) }
        })
        .await
    }
}

impl Cluster for Connection {
    async fn call(&mut self, request: BackupRequest) -> Response {
        let timed_out = || Err(CallError::Connection("the request has timed out".to_owned()));
        self.post(Ok(request)).await.unwrap_or_else(timed_out)
    }

    // Exports no settings: in a simulation, the scenario defines users and access rules, not the nodes.
    async fn export_settings(&mut self) -> Result<SettingsEntries, CallError> {
        Ok(Vec::new())
    }

    async fn import_settings(&mut self, _: SettingsEntries) -> Result<(), CallError> {
        Ok(())
    }

    async fn back_off(&mut self, error: &CallError, _: u32) -> bool {
        self.post(Err(error.clone())).await;
        true
    }

    fn wall(&self) -> WallTime {
        self.0.borrow().wall
    }
}
