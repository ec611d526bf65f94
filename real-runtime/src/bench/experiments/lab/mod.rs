//! Runs a simulated sensor lab on three real nodes and a bridged second site, with all features on at once,
//! through `kill -9`, a hung disk, a frozen node, a rolling restart and a power cut.
//!
//! The [clients] of the [roster] record a [history], which the [judge] checks. This file schedules the
//! phases, and [faults] injects their faults. Each phase lasts until nothing is outstanding. After a timeout,
//! the run records the findings and continues, so that one run shows the losses of all phases.
//!
//! The run needs Linux and `cc`. A result that is still wrong after 60 s counts as `missing`. A failed run lists
//! its findings by kind and subscriber, and names a directory with all findings and the logs of nodes and clients.
//!
//! `--lab-json` first runs the logins and the kill on another cluster with the *basic workload*, which the study
//! simulates: plain devices, the dashboards, one logger and the workers.
//!
//! # Phases
//!
//! | phase | fault |
//! |---|---|
//! | `kill -9` | The node that runs the bridge is killed, for at least 15 s. |
//! | hung disk | Node 2's fsyncs hang, for at least 15 s. |
//! | frozen node | All clients return to their first nodes. Then the node that runs the bridge gets SIGSTOP. SIGCONT follows after at least 15 s, once its clients have left. |
//! | rolling restart | Each node gets SIGTERM as soon as the previous one is ready, so a device moves up to three times. |
//! | power cut | All three nodes are killed at once, and start 3 s later. The host keeps their unsynced writes; `ci/power-cuts` and the simulator lose those. |
//! | retained state | The sleeping devices stay awake. Then a new client at each of the four nodes reads all retained messages. |
//!
//! Before the kill, the freeze and the power cut, a client at the second site repeats the `online` of the devices
//! that will die. The bridge then fetches these old copies after its failover, as it would from mosquitto.
//!
//! After the power cut, the time until a device publishes again includes the 3 s without power and the
//! verification of every password.

mod accounts;
mod clients;
mod faults;
mod features;
mod history;
mod hung_disk;
mod judge;
mod nodes;
mod roster;
mod table;
mod usage;

use super::brokers::Brokers;
use super::{Options, failed, failure, generated_by, until_interrupted};
use accounts::{PROGRESS_STEP, UserAccounts};
use broker_core::auth::Password;
use broker_core::time::WallTime;
use clients::ClientContext;
use history::{LabHistory, LinkState, RunStage};
use hung_disk::HungDisk;
use judge::{LabViolations, OutstandingDeliveries, Rule};
use nodes::wait_until_healthy;
use quorate_common::calendar::utc_string;
use quorate_common::error::Failure;
use quorate_loadgen::client::BrokerRefusal;
use quorate_loadgen::{BenchClient, EXTRA_FILES};
use quorate_node::os::limits::open_files;
use roster::{Client, DeviceKind, LabSpec, LabWorkload, NODES, REMOTE_NODE};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, SystemTime};
use tokio::task::{AbortHandle, JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep};
use usage::{CpuStopwatch, CpuUsage};

/// A device publishes a reading every second, or less often to keep the total at this rate.
const READINGS_PER_SECOND_MAX: f64 = 600.0;
/// The number of concurrent first logins. Each needs a slow hash.
const LOGINS_MAX: usize = 12;
/// Timeout for the cluster to deliver all outstanding messages, or to accept a client's first login.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
const JUDGE_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy)]
enum LabPhase {
    Login,
    Kill,
    HungDisk,
    Freeze,
    RollingRestart,
    PowerCut,
    Audit,
}

const PHASES: [(LabPhase, &str); 7] = [
    (LabPhase::Login, "first logins"),
    (LabPhase::Kill, "`kill -9`"),
    (LabPhase::HungDisk, "hung disk"),
    (LabPhase::Freeze, "frozen node"),
    (LabPhase::RollingRestart, "rolling restart"),
    (LabPhase::PowerCut, "power cut"),
    (LabPhase::Audit, "retained state"),
];
/// The number of phases of the basic workload: those that [`CpuUsage`] measures.
const BASIC_PHASES: usize = 2;

struct LabRun {
    /// Dropping the set ends all clients.
    tasks: JoinSet<()>,
    handles: BTreeMap<Client, AbortHandle>,
    passwords: BTreeMap<Client, Password>,
    context: Rc<ClientContext>,
    nodes: Brokers,
    disk: HungDisk,
    /// The fault-free time after the logins and after each recovery, in which shard leaders are rebalanced.
    settle: Duration,
    /// The results that were still outstanding at a timeout. Later checks do not wait for them again.
    findings: LabViolations,
    /// The ledger's amounts at the last check.
    summary: String,
    usage: CpuUsage,
}

/// Runs the lab, and returns a Markdown table. Fails if a requirement is violated. With `json`, first runs
/// the basic workload on another cluster, and writes its [`CpuUsage`] there.
pub(super) async fn run(
    options: &Options,
    devices: usize,
    deadline: Duration,
    json: Option<&Path>,
) -> Result<String, Failure> {
    let work = async {
        let roster = LabSpec::new(LabWorkload::Full, devices);
        let accounts = create_accounts(roster).await?;
        if let Some(path) = json {
            eprintln!("measuring the basic workload for {}", path.display());
            let mut lab = LabRun::start(
                LabSpec::new(LabWorkload::Basic, devices),
                &accounts,
                options.settle,
                deadline,
            )?;
            lab.run(&PHASES[..BASIC_PHASES], deadline).await?;
            std::fs::write(path, format!("{:#}\n", lab.usage.to_json(&lab.context)))
                .map_err(|error| failed(&format!("write {}", path.display()), error))?;
        }
        LabRun::start(roster, &accounts, options.settle, deadline)?.run(&PHASES, deadline).await
    };
    let table = until_interrupted(work).await?;
    Ok(generated_by(&format!("bench --lab {devices}")) + &table)
}

async fn create_accounts(roster: LabSpec) -> Result<UserAccounts, Failure> {
    let mut clients =
        [roster.subscribers(), roster.auditors(), vec![Client::Bridge, Client::Mirror]].concat();
    clients.extend((0..roster.devices).map(Client::Device));
    // A sleeping device has two sockets while it wakes.
    let sleepers = clients.iter().filter(|client| roster.is(**client, DeviceKind::Sleeper)).count();
    let files = (clients.len() + sleepers) as u64 + EXTRA_FILES;
    if open_files().is_some_and(|limit| limit < files) {
        let remedy = "raise `ulimit -Hn`, or use fewer devices";
        return Err(Failure::usage(format!("the lab needs {files} open files; {remedy}")));
    }
    eprintln!("hashing {} passwords with Argon2id", clients.len());
    UserAccounts::create(&clients).await
}

impl LabRun {
    fn start(
        roster: LabSpec,
        accounts: &UserAccounts,
        settle: Duration,
        deadline: Duration,
    ) -> Result<Self, Failure> {
        let (nodes, disk) = nodes::start(roster.workload, accounts)?;
        let context = Rc::new(ClientContext {
            roster,
            endpoints: nodes.endpoints.clone(),
            history: RefCell::new(LabHistory::new(roster)),
            interval: Duration::from_secs_f64((roster.devices as f64 / READINGS_PER_SECOND_MAX).max(1.0)),
            ping_timeout: deadline.min(CATCH_UP_TIMEOUT / 4),
            reconnect_cpu: Cell::default(),
            returns_home: Cell::new(false),
            started: Instant::now(),
            started_wall: SystemTime::now(),
        });
        let passwords =
            accounts.passwords.iter().map(|(client, it)| (*client, Password::new(it.clone()))).collect();
        let (tasks, handles, findings, summary, usage) = Default::default();
        Ok(LabRun { tasks, handles, passwords, context, nodes, disk, settle, findings, summary, usage })
    }

    /// Runs the `phases`, and returns their table. A failure lists all findings, and keeps the logs.
    async fn run(&mut self, phases: &[(LabPhase, &str)], deadline: Duration) -> Result<String, Failure> {
        let (mut table, mut outcome) = (table::header(), Ok(()));
        for &(phase, name) in phases {
            let missing =
                |lab: &LabRun| lab.findings.count(&[Rule::Delivered, Rule::DeviceState, Rule::CurrentState]);
            let (began, missing_before) = (self.context.now(), missing(self));
            outcome = self.run_phase(phase).await;
            let period = began..self.context.now();
            let row =
                table::row(name, &self.context.history.borrow(), &period, missing(self) - missing_before);
            eprintln!("{}\n\n{}{row}", self.summary, table::header());
            table += &row;
            if outcome.is_err() {
                break;
            }
        }
        let (history, silence_limit) = (self.context.history.borrow(), self.context.silence_limit());
        self.findings.extend(&judge::violations(&history, self.context.now(), deadline, silence_limit));
        let failure = match outcome {
            Ok(()) if self.findings.is_empty() => return Ok(table),
            Ok(()) => "the lab failed".to_owned(),
            Err(failure) => failure.to_string(),
        };
        let started = self.context.started_wall.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let started = utc_string(WallTime::from_millis(started.as_millis() as u64));
        let clients = format!("times count from {started}\n{}", history.log());
        let files = [("clients.log", clients), ("findings.log", self.findings.log())];
        let logs = self.nodes.keep_logs("all findings and the logs of the nodes and clients", &files);
        eprintln!("{table}");
        Err(Failure::run(format!("{failure}:{}\n{logs}", self.findings)))
    }

    async fn run_phase(&mut self, phase: LabPhase) -> Result<(), Failure> {
        match phase {
            LabPhase::Login => self.log_in().await?,
            LabPhase::Kill => self.kill().await?,
            LabPhase::HungDisk => self.hang_disk().await?,
            LabPhase::Freeze => self.freeze().await?,
            LabPhase::RollingRestart => self.restart_all().await?,
            LabPhase::PowerCut => self.cut_power().await?,
            LabPhase::Audit => return self.audit().await,
        }
        self.announce(&format!("all nodes are healthy; running for {:?}", self.settle));
        let stopwatch = CpuStopwatch::start(self.member_pids())?;
        sleep(self.settle).await;
        self.nodes.check_running().map_err(failure)?;
        if let LabPhase::Login = phase {
            self.usage.steady = stopwatch.stop()?;
        }
        self.catch_up().await
    }

    async fn log_in(&mut self) -> Result<(), Failure> {
        let roster = self.context.roster;
        self.announce("starting the nodes");
        self.nodes.start_stopped().await?;
        self.check_wrong_password().await?;
        if roster.is_full() {
            wait_until_healthy(&self.nodes[REMOTE_NODE]).await?;
            features::enable_presence(&self.nodes).await?;
            features::bridge_node(&self.nodes).await?;
        }
        let subscribers = roster.subscribers();
        self.announce(&format!("connecting {} subscribers", subscribers.len()));
        self.start_clients(&subscribers).await?;
        self.catch_up().await?;
        self.announce(&format!("connecting {} devices", roster.devices));
        let stopwatch = CpuStopwatch::start(self.member_pids())?;
        self.start_clients(&(0..roster.devices).map(Client::Device).collect::<Vec<_>>()).await?;
        self.usage.logins = stopwatch.stop()?;
        features::watch_rooms(&self.nodes, &self.context).await
    }

    /// Guards against measuring a cluster that checks no passwords.
    async fn check_wrong_password(&self) -> Result<(), Failure> {
        let connect = self.context.connect_packet(Client::Logger, self.passwords[&Client::Device(0)].clone());
        match BenchClient::connect_with(&self.context.endpoints[0], connect).await {
            Ok(_) => Err(Failure::run("node 1 accepted the password of another user")),
            Err(error) if error.get_ref().is_some_and(|cause| cause.is::<BrokerRefusal>()) => Ok(()),
            Err(error) => Err(failed("connect to node 1", error)),
        }
    }

    /// Checks the sleeping devices and the silence alerts. Then subscribes at each node after the last
    /// publish, so that only retained messages arrive.
    async fn audit(&mut self) -> Result<(), Failure> {
        self.announce("waking the sleeping devices, and waiting for the silence alerts");
        self.context.history.borrow_mut().stage = RunStage::Healed;
        self.catch_up_within(CATCH_UP_TIMEOUT + self.context.silence_limit()).await?;
        self.announce("reading the retained messages at each node");
        self.context.history.borrow_mut().stage = RunStage::Quiet;
        self.catch_up().await?;
        self.start_clients(&self.context.roster.auditors()).await?;
        self.catch_up().await
    }

    /// Starts `clients`, a few at a time, and waits until each has connected.
    async fn start_clients(&mut self, clients: &[Client]) -> Result<(), Failure> {
        let mut pending = Vec::new();
        for (started, &client) in clients.iter().enumerate() {
            if started > 0 && started.is_multiple_of(PROGRESS_STEP) {
                eprintln!("  {started} of {}", clients.len());
            }
            self.context.history.borrow_mut().running.insert(client, LinkState::Trying(self.context.now()));
            let task = clients::run(self.context.clone(), client, self.passwords[&client].clone());
            self.handles.insert(client, self.tasks.spawn_local(task));
            pending.push(client);
            let pending_max = if started + 1 < clients.len() { LOGINS_MAX - 1 } else { 0 };
            let waiting_since = Instant::now();
            while pending.len() > pending_max {
                if waiting_since.elapsed() > CATCH_UP_TIMEOUT {
                    self.catch_up_within(Duration::ZERO).await?;
                }
                sleep(POLL_INTERVAL).await;
                pending.retain(|client| {
                    matches!(self.context.history.borrow().running[client], LinkState::Trying(_))
                });
            }
        }
        Ok(())
    }

    async fn catch_up(&mut self) -> Result<(), Failure> {
        self.catch_up_within(CATCH_UP_TIMEOUT).await
    }

    /// Waits until all messages sent so far are acknowledged and delivered, and each device is shown in its
    /// true state. After `timeout`, records the findings. Fails only if clients are not served, because later
    /// phases would then show nothing new.
    async fn catch_up_within(&mut self, timeout: Duration) -> Result<(), Failure> {
        let cutoff = self.context.now();
        let findings = loop {
            sleep(JUDGE_INTERVAL).await;
            while let Some(Err(error)) = self.tasks.try_join_next() {
                if error.is_panic() {
                    return Err(failed("run a client", error));
                }
            }
            // The ledger runs on another thread, so that it does not delay the clients.
            let (history, known) = (self.context.history.borrow().clone(), self.findings.clone());
            let judged = spawn_blocking(move || {
                let OutstandingDeliveries { findings, summary } = judge::outstanding(&history, cutoff);
                (findings.without(&known), summary)
            });
            let (findings, summary) = judged.await.map_err(|error| failed("judge the history", error))?;
            self.summary = summary;
            if findings.is_empty() {
                return Ok(());
            }
            if self.context.now() >= cutoff + timeout {
                break findings;
            }
        };
        self.announce(&format!("still outstanding after {timeout:?}:{findings}"));
        self.findings.extend(&findings);
        match findings.count(&[Rule::Connected, Rule::Acknowledged]) {
            0 => Ok(()),
            _ => Err(Failure::run("the lab failed, and ended early because clients are not served")),
        }
    }

    /// The processes of the first site.
    fn member_pids(&self) -> Vec<u32> {
        self.nodes.pids()[..NODES].to_vec()
    }

    fn announce(&self, step: &str) {
        eprintln!("{:6.1} s  {step}", self.context.now().as_secs_f64());
    }
}
