//! Starts, steps and crashes turmoil's hosts, and collects their log lines, errors and panics.

use super::network::mark_crash;
use super::program::{ClientCode, HostCode, HostRole, Program};
use crate::disk::{self, Disk};
use crate::host::Node;
use crate::machine::RequestId;
use crate::rng::Rng;
use crate::time::Duration;
use crate::{fs, panics};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::future::{pending, poll_fn};
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::task::Poll;
use tokio::runtime::{self, Handle};
use tokio::sync::mpsc;
use turmoil::Sim;
use turmoil::fs::FsHandle;

/// An output of a task, other than a packet or an answer.
pub(super) enum TaskOutput {
    Log(String),
    Error(String),
    Panic(String),
}

/// The state that the tasks of all hosts can reach during a step.
struct SharedTaskState {
    processes: Rc<[Rc<HostProcess>]>,
    outputs: Vec<(Option<Node>, TaskOutput)>,
    /// The hosts that have crashed in a file call.
    crashed: Vec<Node>,
}

thread_local! {
    /// `Some` only during a step, so that the outputs of destructors in a crash are discarded.
    static STEP: RefCell<Option<SharedTaskState>> = const { RefCell::new(None) };
}

/// During a step, calls `action` with the node whose task is running. Every process has its own runtime.
fn with_step<T>(action: impl FnOnce(&mut SharedTaskState, Option<Node>) -> T) -> Option<T> {
    STEP.with_borrow_mut(|step| {
        let step = step.as_mut()?;
        let node_of = |id| step.processes.iter().position(|process| process.runtime.get() == Some(id));
        let node = Handle::try_current().ok().and_then(|handle| node_of(handle.id()));
        Some(action(step, node.map(Node)))
    })
}

/// Adds a line to the history, like [`Io::log`](crate::Io::log). Call it from any task of a host or client.
/// Outside a campaign, it does nothing.
pub fn log(text: impl Display) {
    emit(TaskOutput::Log(text.to_string()));
}

fn emit(output: TaskOutput) {
    with_step(|step, node| {
        // With `tokio_unstable`, the panic of a crashed host also makes turmoil fail.
        if node.map_or(step.crashed.is_empty(), |node| !step.crashed.contains(&node)) {
            step.outputs.push((node, output));
        }
    });
}

fn disk_of_task() -> Option<Disk> {
    with_step(|step, node| Some(step.processes[node?.0].disk.clone()))?
}

/// Discards all further outputs and packets of the host whose file call a crash has interrupted.
fn on_crash() {
    let peers = with_step(|step, node| {
        let node = node?;
        step.crashed.push(node);
        let others = step.processes.iter().enumerate().filter(|(index, _)| *index != node.0);
        Some(Vec::from_iter(others.map(|(_, process)| process.address)))
    });
    peers.flatten().into_iter().flatten().for_each(mark_crash);
}

/// tokio catches the panics of spawned tasks, so only the panic hook sees all of them.
fn emit_panic(panic: &PanicHookInfo<'_>) {
    let message = panic.payload_as_str().unwrap_or("a panic without a message");
    let location = panic.location().map(|location| format!(", at {location}")).unwrap_or_default();
    emit(TaskOutput::Panic(format!("{message}{location}")));
}

/// The state that a node shares with its software.
struct HostProcess {
    address: IpAddr,
    disk: Disk,
    /// The files of `turmoil::fs`, once the host has started.
    turmoil_fs: RefCell<Option<FsHandle>>,
    is_running: Cell<bool>,
    runtime: Cell<Option<runtime::Id>>,
}

impl HostProcess {
    fn has_turmoil_files(&self) -> bool {
        let Some(_files) = self.turmoil_fs.borrow().as_ref().map(FsHandle::enter) else { return false };
        turmoil::fs::shim::std::fs::read_dir("/").is_ok_and(|mut entries| entries.next().is_some())
    }
}

/// The calls that have finished. A call that gave up has no answer.
type FinishedCalls<A> = Rc<RefCell<Vec<(RequestId, Option<A>)>>>;

/// The simulation of one run.
pub(super) struct TurmoilHosts<Q, A> {
    /// `None` only while `TurmoilHosts` is dropped.
    sim: Option<Sim<'static>>,
    pub(super) addresses: Vec<IpAddr>,
    processes: Rc<[Rc<HostProcess>]>,
    /// The request queue of each client host.
    requests: BTreeMap<Node, mpsc::UnboundedSender<(RequestId, Q)>>,
    answers: FinishedCalls<A>,
    /// The file system that destructors see during a crash.
    scratch_fs: FsHandle,
}

impl<Q: 'static, A: 'static> TurmoilHosts<Q, A> {
    /// Registers the program with turmoil. The hosts are down until [`TurmoilHosts::start`].
    pub(super) fn new(
        Program { mut builder, nodes, .. }: Program<Q, A>,
        seed: u64,
        disk_of: &dyn Fn(Node) -> Disk,
    ) -> Self {
        let mut sim = builder.rng_seed(seed).simulation_duration(Duration::MAX).fail_rate(0.0).build();
        let (mut addresses, mut processes, mut requests) = (Vec::new(), Vec::new(), BTreeMap::new());
        let answers = FinishedCalls::default();
        for (node, (name, software)) in nodes.into_iter().enumerate() {
            let disk = match software {
                HostRole::Host(_) => disk_of(Node(node)),
                // No fault may reach a client's disk.
                HostRole::Client(_) => new_disk(),
            };
            let (address, (turmoil_fs, is_running, runtime)) = (sim.lookup(name), Default::default());
            let process = Rc::new(HostProcess { address, disk, turmoil_fs, is_running, runtime });
            addresses.push(address);
            processes.push(process.clone());
            match software {
                HostRole::Host(code) => sim.host(address, move || run_host(code.clone(), process.clone())),
                HostRole::Client(code) => {
                    let (sender, receiver) = mpsc::unbounded_channel();
                    requests.insert(Node(node), sender);
                    sim.client(address, run_client(code, process, receiver, answers.clone()));
                }
            }
        }
        TurmoilHosts {
            sim: Some(sim),
            addresses,
            processes: processes.into(),
            requests,
            answers,
            scratch_fs: new_file_system(),
        }
    }

    pub(super) fn sim(&mut self) -> &mut Sim<'static> {
        self.sim.as_mut().expect("the simulation exists until it is dropped")
    }

    /// Starts a host's software in the next step. A client runs from the beginning.
    pub(super) fn start(&mut self, node: Node) {
        if !self.requests.contains_key(&node) {
            self.processes[node.0].is_running.set(true);
            let address = self.addresses[node.0];
            self.sim().bounce(address);
        }
    }

    /// Drops the tasks of a host. It stays on the network, refusing connections and resetting streams.
    pub(super) fn kill(&mut self, node: Node) {
        if self.processes[node.0].is_running.replace(false) {
            let (address, _files) = (self.addresses[node.0], self.scratch_fs.enter());
            discarding_panics(|| self.sim().bounce(address));
        }
    }

    /// Kills a host, takes it off the network, and discards its unsynced writes.
    pub(super) fn power_off(&mut self, node: Node) {
        self.kill(node);
        let address = self.addresses[node.0];
        self.sim().crash(address);
    }

    /// Starts a call on a client host in the next step.
    pub(super) fn call(&self, node: Node, id: RequestId, request: Q) {
        let is_queued = self.requests[&node].send((id, request)).is_ok();
        assert!(is_queued, "a client host runs until the run ends");
    }

    /// Runs all hosts for one tick. Returns their outputs, and the hosts that have crashed in a file call. An
    /// output has no node if turmoil itself failed.
    pub(super) fn step(&mut self) -> (Vec<(Option<Node>, TaskOutput)>, Vec<Node>) {
        STEP.set(Some(SharedTaskState {
            processes: self.processes.clone(),
            outputs: Vec::new(),
            crashed: Vec::new(),
        }));
        panics::OBSERVER.set(emit_panic);
        disk::ON_CRASH.set(on_crash);
        match fs::with_selected_disk(Box::new(disk_of_task), || panics::guarded(|| self.sim().step())) {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => emit(TaskOutput::Error(error.to_string())),
            Err(message) => emit(TaskOutput::Panic(message)),
        }
        let SharedTaskState { outputs, crashed, .. } = STEP.take().expect("steps are not nested");
        (outputs, crashed)
    }

    /// Whether some host has stored a file with `turmoil::fs`.
    pub(super) fn has_turmoil_files(&self) -> bool {
        self.processes.iter().any(|process| process.has_turmoil_files())
    }

    pub(super) fn take_answers(&self) -> Vec<(RequestId, Option<A>)> {
        self.answers.take()
    }
}

impl<Q, A> Drop for TurmoilHosts<Q, A> {
    fn drop(&mut self) {
        let _files = self.scratch_fs.enter();
        discarding_panics(|| self.sim = None);
    }
}

/// Runs code that drops tasks. A real crash runs no destructors, so their panics are not findings.
fn discarding_panics(code: impl FnOnce()) {
    fs::with_disk(&new_disk(), || panics::guarded(code))
        .expect("tokio catches the panics of a task's destructors");
}

async fn run_host(code: HostCode, process: Rc<HostProcess>) -> turmoil::Result {
    if !process.is_running.get() {
        // turmoil delivers no packets to a host whose software has ended.
        return pending().await;
    }
    process.runtime.set(Some(Handle::current().id()));
    process.turmoil_fs.replace(Some(FsHandle::current()));
    let mut software = std::pin::pin!(async { code().await });
    let until_crash =
        poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| software.as_mut().poll(context))) {
            // An error or a panic would make turmoil skip the other hosts in this step.
            _ if process.disk.is_crashed() => Poll::Ready(None),
            Ok(poll) => poll.map(Some),
            Err(panic) => resume_unwind(panic),
        });
    let Some(result) = until_crash.await else { return pending().await };
    result.inspect_err(|error| emit(TaskOutput::Error(error.to_string())))
}

async fn run_client<Q: 'static, A: 'static>(
    code: ClientCode<Q, A>,
    process: Rc<HostProcess>,
    mut requests: mpsc::UnboundedReceiver<(RequestId, Q)>,
    answers: FinishedCalls<A>,
) -> turmoil::Result {
    process.runtime.set(Some(Handle::current().id()));
    while let Some((id, request)) = requests.recv().await {
        let (code, answers) = (code.clone(), answers.clone());
        tokio::task::spawn_local(async move {
            match code(request).await {
                Ok(answer) => answers.borrow_mut().push((id, answer)),
                Err(error) => emit(TaskOutput::Error(format!("{error} ({id})"))),
            }
        });
    }
    Ok(())
}

fn new_disk() -> Disk {
    Disk::new(Rng::from_seed(0))
}

/// Creates a file system that belongs to no host of the run.
fn new_file_system() -> FsHandle {
    let (mut sim, handle) = (turmoil::Builder::new().rng_seed(0).build(), Rc::new(Cell::new(None)));
    let slot = handle.clone();
    sim.client("scratch", async move {
        slot.set(Some(FsHandle::current()));
        Ok(())
    });
    sim.run().expect("the client cannot fail");
    handle.take().expect("the client has finished")
}
