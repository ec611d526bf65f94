//! Keeps the nodes running, reports their state, and stops them.

use super::layout::DevNode;
use super::log_filter::LogFilter;
use crate::commands::output::print_line;
use quorate_common::error::Failure;
use quorate_common::output::write_stderr;
use quorate_node::node::run::ShutdownSignal as _;
use quorate_node::os::child::{ChildEvent, ChildNode};
use quorate_node::os::signals::StopSignals;
use quorate_process::StatusLine;
use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Sleep, sleep};

/// The delay before a node that has exited is restarted.
const RESTART_DELAY: Duration = Duration::from_secs(2);
/// The shutdown timeout. Nodes that are still running after it are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A background task that the supervisor runs alongside the node processes.
pub(super) type BackgroundTask = Pin<Box<dyn Future<Output = ()>>>;

/// A future that supervises the node processes and completes when all have exited.
pub(super) struct NodeSupervisor {
    program: PathBuf,
    nodes: Vec<SupervisedNode>,
    restart: bool,
    signals: StopSignals,
    /// Whether all founding members have been ready at the same time.
    is_founded: bool,
    /// The task that adds the joining nodes to the cluster. It starts when the founding members are
    /// ready.
    join_task: Option<BackgroundTask>,
    /// Completes when the join task has printed the nodes that join, or has failed. A new node can
    /// be ready before that, because it learns of its admission independently.
    joins_printed: Option<oneshot::Receiver<()>>,
    /// Whether a node has become ready since "cluster ready" was last printed.
    ready_pending: bool,
    /// Whether "cluster ready" has been printed.
    was_ready: bool,
    /// Each node's index and output line with its dashboard URL, held back until the cluster is ready.
    dashboards: Vec<(usize, String)>,
    /// The output line that follows the dashboard URLs.
    login_advice: Option<String>,
    log_filter: Option<LogFilter>,
    stopping: Option<ShutdownState>,
}

/// A supervised node and the state of its child process.
struct SupervisedNode {
    node: DevNode,
    state: ChildState,
    /// Whether any process of this node has printed that it is listening for MQTT clients.
    has_listened: bool,
    ready: bool,
}

enum ChildState {
    Running(Box<ChildNode>),
    Waiting(Pin<Box<Sleep>>),
    Exited,
}

struct ShutdownState {
    deadline: Pin<Box<Sleep>>,
    /// The error that caused the shutdown. `None` if a signal requested it.
    failure: Option<Failure>,
    killed: bool,
}

impl NodeSupervisor {
    /// Starts all nodes. `login_advice` is printed after the dashboards' URLs.
    pub(super) fn start(
        program: PathBuf,
        nodes: Vec<DevNode>,
        join_task: Option<(BackgroundTask, oneshot::Receiver<()>)>,
        restart: bool,
        signals: StopSignals,
        login_advice: String,
        log_filter: Option<LogFilter>,
    ) -> Result<Self, Failure> {
        let (join_task, joins_printed) = join_task.unzip();
        let mut supervisor = NodeSupervisor {
            program,
            nodes: Vec::new(),
            restart,
            signals,
            is_founded: false,
            join_task,
            joins_printed: joins_printed.filter(|_| nodes.iter().any(|node| node.joins_at.is_some())),
            ready_pending: false,
            was_ready: false,
            dashboards: Vec::new(),
            login_advice: Some(login_advice),
            log_filter,
            stopping: None,
        };
        for node in nodes {
            let state = supervisor.spawn(&node)?;
            supervisor.nodes.push(SupervisedNode { node, state, has_listened: false, ready: false });
        }
        Ok(supervisor)
    }

    fn print_dashboards(&mut self) -> Result<(), Failure> {
        if self.dashboards.is_empty() {
            return Ok(());
        }
        self.dashboards.sort_by_key(|(index, _)| *index);
        self.dashboards.dedup();
        self.dashboards.drain(..).try_for_each(|(_, line)| print_line(&line))?;
        self.login_advice.take().map_or(Ok(()), |advice| print_line(&advice))
    }

    fn spawn(&self, node: &DevNode) -> Result<ChildState, Failure> {
        let child = ChildNode::start(&self.program, &node.config).map_err(|error| {
            Failure::run(format!("cannot start {} for node {}: {error}", self.program.display(), node.number))
        })?;
        Ok(ChildState::Running(Box::new(child)))
    }

    /// Handles the output and exit of the node at `index`, and restarts an exited node once its
    /// restart delay has passed.
    fn poll_node(&mut self, index: usize, context: &mut Context<'_>) -> Result<(), Failure> {
        loop {
            let supervised = &mut self.nodes[index];
            let number = supervised.node.number;
            match &mut supervised.state {
                ChildState::Exited => return Ok(()),
                ChildState::Waiting(sleep) => {
                    if sleep.as_mut().poll(context).is_pending() {
                        return Ok(());
                    }
                    let state = self.spawn(&self.nodes[index].node)?;
                    self.nodes[index].state = state;
                }
                ChildState::Running(child) => {
                    let pid = child.pid();
                    let Poll::Ready(event) = child.poll_event(context) else { return Ok(()) };
                    match event {
                        ChildEvent::Logged(line) => {
                            if self.log_filter.as_mut().is_none_or(|it| it.admits(&line, !self.was_ready)) {
                                write_stderr(&format!("node {number}: {line}\n"));
                            }
                        }
                        ChildEvent::Said(line) => self.on_stdout_line(index, pid, &line)?,
                        ChildEvent::Ended(how) => {
                            self.on_exit(index, &format!("{number} pid {pid} ended {how}"))?;
                        }
                    }
                }
            }
        }
    }

    fn on_stdout_line(&mut self, index: usize, pid: u32, line: &str) -> Result<(), Failure> {
        let supervised = &mut self.nodes[index];
        let is_standalone = supervised.node.is_standalone;
        let status = StatusLine::parse(line);
        if let StatusLine::Listening { kind: "mqtt", address } = status {
            supervised.has_listened = true;
            print_line(&format!("node {} mqtt {address} pid {pid}", supervised.node.number))?;
            if is_standalone {
                self.mark_ready(index)?;
            }
        } else if status == StatusLine::ClusterReady {
            self.mark_ready(index)?;
        } else if line.starts_with("dashboard ") && (is_standalone || !self.was_ready) {
            self.dashboards.push((index, line.to_owned()));
            if is_standalone {
                self.print_dashboards()?;
            }
        }
        Ok(())
    }

    /// Records that the node at `index` is ready. Starts the join task once all founders are ready.
    fn mark_ready(&mut self, index: usize) -> Result<(), Failure> {
        self.nodes[index].ready = true;
        let is_founder = |supervised: &&SupervisedNode| supervised.node.joins_at.is_none();
        self.is_founded |= self.nodes.iter().filter(is_founder).all(|supervised| supervised.ready);
        self.ready_pending = true;
        self.announce_ready()
    }

    /// Polls the join task, and prints a "cluster ready" that was waiting for its output.
    fn poll_join(&mut self, context: &mut Context<'_>) -> Result<(), Failure> {
        if self.is_founded {
            self.join_task.take_if(|task| task.as_mut().poll(context).is_ready());
        }
        self.joins_printed.take_if(|printed| Pin::new(printed).poll(context).is_ready());
        self.announce_ready()
    }

    fn announce_ready(&mut self) -> Result<(), Failure> {
        if self.ready_pending
            && self.joins_printed.is_none()
            && self.nodes.iter().all(|supervised| supervised.ready)
        {
            self.ready_pending = false;
            print_line("cluster ready")?;
            self.was_ready = true;
            self.print_dashboards()?;
        }
        Ok(())
    }

    fn on_exit(&mut self, index: usize, exit_report: &str) -> Result<(), Failure> {
        let is_stopping = self.stopping.is_some();
        let supervised = &mut self.nodes[index];
        supervised.ready = false;
        supervised.state = ChildState::Exited;
        if is_stopping {
            return Ok(());
        }
        if !supervised.has_listened {
            return Err(Failure::run(format!(
                "node {exit_report} during startup; see its last log line above"
            )));
        }
        if self.restart {
            supervised.state = ChildState::Waiting(Box::pin(sleep(RESTART_DELAY)));
            return print_line(&format!("node {exit_report}; restarting in {} s", RESTART_DELAY.as_secs()));
        }
        print_line(&format!("node {exit_report}"))?;
        match self.all_exited() {
            true => Err(Failure::run("all nodes have exited; run the command again, or omit --no-restart")),
            false => Ok(()),
        }
    }

    fn stop(&mut self, failure: Option<Failure>) {
        for supervised in &mut self.nodes {
            match &supervised.state {
                ChildState::Running(child) => warn_if_signal_failed(child.terminate()),
                ChildState::Waiting(_) => supervised.state = ChildState::Exited,
                ChildState::Exited => {}
            }
        }
        let deadline = Box::pin(sleep(STOP_TIMEOUT));
        self.stopping = Some(ShutdownState { deadline, failure, killed: false });
    }

    /// Kills the remaining nodes when the shutdown timeout expires or a second signal arrives.
    fn kill_if_overdue(&mut self, context: &mut Context<'_>) {
        let signal = self.signals.poll_next(context).is_ready();
        let Some(stopping) = self.stopping.as_mut().filter(|stopping| !stopping.killed) else { return };
        if !signal && stopping.deadline.as_mut().poll(context).is_pending() {
            return;
        }
        stopping.killed = true;
        for supervised in &mut self.nodes {
            if let ChildState::Running(child) = &mut supervised.state {
                write_stderr(&format!("node {} did not stop in time; killing it\n", supervised.node.number));
                warn_if_signal_failed(child.kill());
            }
        }
    }

    fn all_exited(&self) -> bool {
        self.nodes.iter().all(|supervised| matches!(supervised.state, ChildState::Exited))
    }
}

impl Future for NodeSupervisor {
    type Output = Result<(), Failure>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let supervisor = &mut *self;
        if supervisor.stopping.is_none() && supervisor.signals.poll_next(context).is_ready() {
            supervisor.stop(None);
        }
        for index in 0..supervisor.nodes.len() {
            if let Err(failure) = supervisor.poll_node(index, context)
                && supervisor.stopping.is_none()
            {
                supervisor.stop(Some(failure));
                // Poll again, because `stop` also affects the nodes that this loop has already
                // visited.
                context.waker().wake_by_ref();
            }
        }
        if supervisor.stopping.is_none() {
            match supervisor.poll_join(context) {
                Ok(()) => return Poll::Pending,
                Err(failure) => supervisor.stop(Some(failure)),
            }
        }
        supervisor.kill_if_overdue(context);
        match (supervisor.all_exited(), &mut supervisor.stopping) {
            (true, Some(stopping)) => Poll::Ready(stopping.failure.take().map_or(Ok(()), Err)),
            _ => Poll::Pending,
        }
    }
}

/// Warns if signalling a node failed. The node still exits after this process does, because it sees
/// EOF on stdin.
fn warn_if_signal_failed(result: io::Result<()>) {
    if let Err(error) = result {
        write_stderr(&format!("cannot signal a node to stop: {error}\n"));
    }
}
