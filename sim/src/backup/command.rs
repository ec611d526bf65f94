//! Runs the core's backup and restore clients, which are futures, in simulated time.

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

/// The command's future. A backup results in its file.
type Task = Pin<Box<dyn Future<Output = Result<Vec<u8>, BackupError>>>>;

/// The next step of a command.
pub(crate) enum Action {
    /// Submit `request` at the node with this index. Poll again after the response or the timeout.
    Call { node: usize, request: BackupRequest, timeout: Duration },
    /// Record the event, and poll again after the delay.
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
    /// The number of polls. Responses and timers of earlier polls are stale.
    step: u64,
    /// The poll counts (values of `step`) at which the restore command is killed and started again.
    interruptions: Vec<u64>,
    /// The number of further responses that can be lost after their requests have taken effect.
    losses_left: u64,
}

/// The values that a task exchanges with its [`BackupCommand`].
struct Mailbox {
    wall: WallTime,
    request: Option<Result<BackupRequest, CallError>>,
    response: Option<Response>,
}

impl BackupCommand {
    /// A restore of `input`, or else a backup, of a cluster with this number of nodes.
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

    /// The number that identifies the latest action.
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

    /// Runs the command until it has to wait. A request without a response has timed out.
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
        match request.expect("a task waits only for a response or a retry") {
            Ok(request) => Action::Call { node: self.node, request, timeout: REQUEST_TIMEOUT },
            Err(error) => self.wait(BackupEvent::Retried(error.to_string())),
        }
    }

    fn wait(&mut self, event: BackupEvent) -> Action {
        self.node = (self.node + 1) % self.nodes;
        Action::Wait(event, self.rng.millis(RETRY_DELAY_MS))
    }
}

/// A restore of `input`, or else a backup with this `id`.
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

/// The task's side of the mailbox.
struct Connection(Rc<RefCell<Mailbox>>);

impl Connection {
    /// Posts a request, or the error that precedes a retry, and yields until the next poll.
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

    // Users and access rules are part of the scenario, and not of the nodes' state.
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
