//! Runs the client side of backup and restore in simulated time, by polling the core crate's futures.

use crate::history::BackupEvent;
use broker_core::internal::admin::AdminError;
use broker_core::internal::backup::{
    self, BackupCluster, BackupError, BackupRequest, BackupResponse, CallError, SettingsEntries,
};
use broker_core::time::{Duration, WallTime};
use sans_io_sim::rng::{RandomRange, RngStream};
use std::cell::RefCell;
use std::future::poll_fn;
use std::io::Cursor;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// The time after which the command gives up a request, which the node may still execute.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY_MS: RandomRange = RandomRange { min: 20, max: 500 };
/// The reason with which some targets refuse the settings once, so that the restore is aborted.
const SETTINGS_REFUSED: &str = "the target refuses the settings";

/// The result of a request.
pub(crate) type BackupReply = Result<BackupResponse, CallError>;

/// The future that performs a backup or a restore. A backup returns the bytes of the backup file.
type BackupFuture = Pin<Box<dyn Future<Output = Result<Vec<u8>, BackupError>>>>;

/// The action that the simulator must take next for a running backup or restore command.
pub(crate) enum BackupAction {
    /// Submit `request` at the node with this index. Poll again after the response or the timeout.
    Call { node: usize, request: BackupRequest, timeout: Duration },
    /// Record the event in the history, and poll the command again after the delay.
    Wait(BackupEvent, Duration),
    /// The command has ended.
    Done(Result<Vec<u8>, BackupError>),
}

/// A running `quorate backup` or `quorate restore`.
pub(crate) struct BackupCommand {
    task: BackupFuture,
    mailbox: Rc<RefCell<BackupMailbox>>,
    /// The file to restore.
    input: Option<Rc<[u8]>>,
    rng: RngStream,
    latency_us: RandomRange,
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
struct BackupMailbox {
    wall: WallTime,
    request: Option<Result<BackupRequest, CallError>>,
    response: Option<BackupReply>,
    /// The settings to export, or those that were imported. The runtime, which is not simulated, transfers
    /// them from and to the nodes.
    settings: SettingsEntries,
    refuses_settings: bool,
}

impl BackupCommand {
    /// Creates a command that restores `input`, or takes a backup with `settings` if it is `None`, on
    /// `nodes` nodes.
    pub(crate) fn new(seed: u64, nodes: usize, input: Option<Vec<u8>>, settings: SettingsEntries) -> Self {
        let mut rng = RngStream::new(seed, if input.is_some() { "restore" } else { "backup" });
        let (wall, refuses_settings) = (WallTime::from_millis(0), rng.below(4) == 0);
        let mailbox = BackupMailbox { wall, request: None, response: None, settings, refuses_settings };
        let (mailbox, input) = (Rc::new(RefCell::new(mailbox)), input.map(Rc::from));
        let interruptions = if input.is_some() { rng.below(4) } else { 0 };
        BackupCommand {
            task: task(&mailbox, input.clone(), rng.next_u64()),
            mailbox,
            input,
            latency_us: RandomRange { min: 100, max: [500, 10_000, 100_000][rng.index(3)] },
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

    /// The keys of the settings that a restore has imported.
    pub(crate) fn imported_keys(&self) -> Vec<String> {
        let mailbox = self.mailbox.borrow();
        mailbox.settings.iter().filter(|_| self.input.is_some()).map(|(key, _)| key.clone()).collect()
    }

    /// Stores the response to the latest request, and returns the delay until the next poll.
    pub(crate) fn on_response(&mut self, mut response: BackupReply) -> Duration {
        if self.losses_left > 0 && self.rng.below(5) == 0 {
            self.losses_left -= 1;
            response = Err(CallError::Connection("the response was lost".to_owned()));
        }
        self.mailbox.borrow_mut().response = Some(response);
        self.rng.micros(self.latency_us)
    }

    /// Runs the command until it has to wait. If no response to its last request has been stored, that
    /// request fails with a timeout.
    pub(crate) fn poll(&mut self, wall: WallTime) -> BackupAction {
        self.step += 1;
        self.mailbox.borrow_mut().wall = wall;
        if self.interruptions.contains(&self.step) {
            self.task = task(&self.mailbox, self.input.clone(), 0);
            return self.wait(BackupEvent::Interrupted);
        }
        if let Poll::Ready(result) = self.task.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return BackupAction::Done(result);
        }
        let request = self.mailbox.borrow_mut().request.take();
        match request.expect("a pending backup future has a request or an error") {
            Ok(request) => BackupAction::Call { node: self.node, request, timeout: REQUEST_TIMEOUT },
            Err(error) => self.wait(BackupEvent::Retried(error.to_string())),
        }
    }

    fn wait(&mut self, event: BackupEvent) -> BackupAction {
        self.node = (self.node + 1) % self.nodes;
        BackupAction::Wait(event, self.rng.millis(RETRY_DELAY_MS))
    }
}

/// Creates the future that restores `input`, or takes a backup with this `id` if `input` is `None`.
fn task(mailbox: &Rc<RefCell<BackupMailbox>>, input: Option<Rc<[u8]>>, id: u64) -> BackupFuture {
    let mut cluster = BackupConnection(mailbox.clone());
    Box::pin(async move {
        let mut was_aborted = false;
        loop {
            let result = match &input {
                Some(input) => backup::restore(&mut cluster, Cursor::new(input)).await.map(|_| Vec::new()),
                None => take(&mut cluster, id).await,
            };
            // The operator repeats the command once the cause of these errors has ended.
            let error = match result {
                // An earlier, killed run of the command had completed the restore.
                Err(BackupError::AlreadyRestored) => return Ok(Vec::new()),
                Err(BackupError::Cluster(error @ CallError::Node(AdminError::DiskFull))) => error,
                Err(BackupError::Cluster(CallError::Fatal(why))) if why == SETTINGS_REFUSED => {
                    was_aborted = true;
                    CallError::Fatal(why)
                }
                // A delayed request of the aborted restore has aborted the next one too.
                Err(error @ BackupError::Refused(_)) if was_aborted => CallError::Fatal(error.to_string()),
                result => return result,
            };
            cluster.post(Err(error)).await;
        }
    })
}

async fn take(cluster: &mut BackupConnection, id: u64) -> Result<Vec<u8>, BackupError> {
    let mut file = Cursor::new(Vec::new());
    let summary = backup::take(cluster, &mut file, id, "a simulation".to_owned()).await?;
    let mut file = file.into_inner();
    file.truncate(usize::try_from(summary.bytes).expect("the file is in memory"));
    Ok(file)
}

/// The future's simulated connection to the cluster. Requests and responses pass through a [`BackupMailbox`].
struct BackupConnection(Rc<RefCell<BackupMailbox>>);

impl BackupConnection {
    /// Hands the simulator a request to send, or an error to record before a retry. Yields until the next
    /// poll.
    async fn post(&self, request: Result<BackupRequest, CallError>) -> Option<BackupReply> {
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

impl BackupCluster for BackupConnection {
    async fn call(&mut self, request: BackupRequest) -> BackupReply {
        let timed_out = || Err(CallError::Connection("the request has timed out".to_owned()));
        self.post(Ok(request)).await.unwrap_or_else(timed_out)
    }

    async fn export_settings(&mut self) -> Result<SettingsEntries, CallError> {
        Ok(self.0.borrow().settings.clone())
    }

    async fn import_settings(&mut self, entries: SettingsEntries) -> Result<(), CallError> {
        let mailbox = &mut *self.0.borrow_mut();
        if std::mem::take(&mut mailbox.refuses_settings) {
            return Err(CallError::Fatal(SETTINGS_REFUSED.to_owned()));
        }
        mailbox.settings = entries;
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
