//! The engine `process`: real `quorate serve` processes on this machine, with real sockets, disks
//! and signals, in real time.
//!
//! ```text
//!   clients ──TCP──► node 1 ──TCP──► relay ──TCP──► node 2 ◄──TCP── clients
//!                      │ log           ▲ delays         │ log
//!                      └────► history ◄┴── conductor ◄──┘
//! ```
//! Runs are not deterministic.

mod client_addresses;
mod files;
mod frame_reader;
mod log_parser;
pub(crate) mod measure;
mod nodes;
mod operator;
mod reconnect_loop;
pub(in crate::run) mod relay;
mod setup;
mod site_links;
pub(super) mod volume;

pub(crate) use files::check_file;
pub(super) use files::{check_file_with, check_scenario};

use super::clients::connect_client;
use super::emulation::EmulationSettings;
use super::measurement::{MeasuredRun, MeasurementSetup};
use super::run_context::{RunContext, SharedRunContext};
use super::tls::{Certificates, EncryptedNet, is_encrypted};
use crate::generate::families;
use crate::run::campaign::{self, PlannedRun};
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::Instant;
use client_addresses::ClientAddresses;
use measure::CpuQuotas;
use nodes::{ProcessNode, ProcessNodeState, ProcessNodes};
use operator::MembershipOperator;
use quorate_node::node::run::ShutdownSignal as _;
use quorate_node::os::signals::StopSignals;
use quorate_node::transport::{Net, TokioNet};
use quorate_process::loopback::free_net;
use quorate_process::{Cluster, FakeClock};
use relay::LinkRelays;
use sim::RunOutcome;
use sim::history::ClientIndex;
use sim::scenario::{FaultKind, Scenario};
use sim::scenario_driver::EngineCommand;
use site_links::{Protocol, SiteLinks, SiteRoute};
use std::cell::Cell;
use std::future::poll_fn;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;
use std::{fs, io};
use tokio::runtime::{Builder, LocalOptions};
use tokio::task::spawn_local;
use tokio::time::{MissedTickBehavior, interval};
use volume::DataVolume;

/// How often the engine advances the scenario.
const TICK: Duration = Duration::from_millis(2);
/// How long a cluster may take to serve clients before the run begins.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// The scenario families that gain most from real sockets and disks. This engine runs them more often.
const FREQUENT: [&str; 3] = ["packet-loss", "restarts-in-a-row", "backlog-fills-members"];

/// Options of the `process` engine.
#[derive(Clone, Debug)]
pub struct ProcessOptions {
    /// The `quorate` under test.
    pub quorate: PathBuf,
    /// The events that abort a run.
    pub watch: AbortConditions,
}

/// The events that abort a run. An aborted run still cleans up its processes and files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AbortConditions {
    /// The run is never aborted.
    Nothing,
    /// SIGINT and SIGTERM. This process handles both from then on.
    Signals,
    /// Both signals, and the end of standard input, which must be a pipe.
    SignalsAndInput,
}

impl ProcessOptions {
    /// Uses the `quorate` at `path`, or else the one beside this program.
    ///
    /// # Errors
    /// If there is none.
    pub fn find(path: Option<&Path>, watch: AbortConditions) -> Result<Self, String> {
        let beside = || std::env::current_exe().ok().and_then(|own| Some(own.parent()?.join("quorate")));
        let quorate = path.map(Path::to_owned).or_else(beside).unwrap_or_default();
        if quorate.is_file() {
            return Ok(ProcessOptions { quorate, watch });
        }
        let release = if quorate.ends_with("debug/quorate") { "" } else { "--release " };
        Err(format!(
            "the broker executable {} is missing; build it with `cargo build {release}-p real-runtime --bin \
             quorate`, or name another one with --quorate",
            quorate.display()
        ))
    }
}

/// Describes the faults that this host cannot inject, and why.
pub fn left_out() -> Vec<&'static str> {
    let disks = (!volume::can_mount())
        .then_some("disk-full and small-disk faults are skipped: mounting a tmpfs requires root");
    let clocks =
        (!FakeClock::is_available()).then_some("wall-clock faults are skipped: `faketime` is not installed");
    disks.into_iter().chain(clocks).collect()
}

/// The runs of a campaign. This engine completes only a few hundred seeds an hour, so every fourth seed goes
/// to packet loss, consecutive restarts or small disks.
pub fn tasks(from: u64, seeds: u64) -> Vec<PlannedRun> {
    let family = |seed: u64| match seed % 4 {
        0 => {
            families::find(FREQUENT[(seed / 4 % FREQUENT.len() as u64) as usize]).expect("a cluster scenario")
        }
        _ => families::cluster::turn(seed).for_other_engines(),
    };
    campaign::fresh(from, seeds, family).collect()
}

/// Adapts a scenario to this engine. Returns `None` if the engine does not support it.
pub(super) fn adapted(mut scenario: Scenario) -> Option<Scenario> {
    setup::fit(&mut scenario);
    setup::is_possible(&scenario).then_some(scenario)
}

/// Runs an adapted scenario. If `events` is set, the outcome includes the trace events.
pub fn perform(scenario: &Scenario, events: bool, options: &ProcessOptions) -> RunOutcome {
    perform_with(scenario, events, options, None).0
}

fn perform_with(
    scenario: &Scenario,
    events: bool,
    options: &ProcessOptions,
    measurement: Option<MeasurementSetup<'_>>,
) -> MeasuredRun {
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
    let runtime = runtime.expect("the tokio runtime starts");
    // The clock of the run starts when the cluster serves.
    let begun: Rc<Cell<Option<std::time::Instant>>> = Rc::default();
    let (clock, start) = (begun.clone(), MeasurementSetup::start_of(measurement));
    let now = move || clock.get().map_or(Instant::ZERO, |begun| start + begun.elapsed());
    let run_context = RunContext::new(scenario.clone(), events, now.clone());
    if let Some(measurement) = measurement {
        run_context.measure(measurement.environment, EmulationSettings::of(&scenario.topology));
    }
    let relayed = measurement.filter(|it| measure::uses_relays(scenario, *it));
    let links = relayed.map(|it| Rc::new(SiteLinks::new(scenario, it.environment, Rc::new(move |_| now()))));
    let crash = runtime.block_on(async {
        let folder = tempfile::Builder::new().prefix("quorate-chaos-").tempdir()?;
        let mut participants =
            set_up(&run_context, scenario, options, measurement, links.clone(), folder.path()).await?;
        let ended = drive(&run_context, scenario, &mut participants, &begun, start, options.watch).await;
        participants.processes.end().await?;
        Ok::<_, io::Error>(ended?.or(participants.processes.finding.take()))
    });
    drop(runtime);
    let crash = crash.unwrap_or_else(|error| Some(format!("the engine failed: {error}")));
    let (mut outcome, mut measurements) = RunContext::finish_measured(run_context, crash);
    outcome.crash = outcome.crash.or(links.and_then(|links| links.finish(&mut measurements).err()));
    (outcome, measurements)
}

/// The nodes, relays and other parts of a run, except the clients.
struct RunComponents {
    processes: ProcessNodes,
    relays: LinkRelays,
    operator: MembershipOperator,
    /// The loopback network that holds all addresses of the run.
    net: Ipv4Addr,
    links: Option<Rc<SiteLinks>>,
    addresses: Rc<ClientAddresses>,
    /// How clients connect, if everything is encrypted.
    encrypted: Option<EncryptedNet<TokioNet>>,
    quotas: CpuQuotas,
}

/// Prepares the nodes and the relays between them.
async fn set_up(
    run_context: &SharedRunContext,
    scenario: &Scenario,
    options: &ProcessOptions,
    measurement: Option<MeasurementSetup<'_>>,
    links: Option<Rc<SiteLinks>>,
    folder: &Path,
) -> io::Result<RunComponents> {
    let nodes: Vec<NodeId> = scenario.topology.nodes.iter().map(|spec| spec.node).collect();
    let net = free_net(u8::try_from(nodes.len()).expect("fewer than 256 nodes"))?;
    let relays = LinkRelays::between(&nodes, &Rng::from_seed(scenario.seed).fork("packet loss"));
    let relayed = measurement.map(|it| &it.environment.wan).zip(links.as_ref());
    let certs = folder.join("certs");
    let certificates = (measurement.is_none() && is_encrypted(scenario.seed))
        .then(|| Certificates::make(&certs, setup::all_hosts(net, &nodes)))
        .transpose()?;
    let mut cluster = Cluster::new(&options.quorate, folder)?;
    let (mut process_nodes, mut founders) = (Vec::new(), Vec::new());
    for spec in &scenario.topology.nodes {
        let node = spec.node;
        let mut volume = DataVolume::new(folder.join(node.to_string()))?;
        let may_fail = scenario.faults.iter().any(|fault| fault.kind == FaultKind::DiskFull { node });
        let capacity = scenario.faults.iter().find_map(|fault| match fault.kind {
            FaultKind::SmallDisk { node: small, bytes } if small == node => Some(bytes),
            _ => None,
        });
        if let Some(bytes) = capacity.or(may_fail.then_some(volume::DEFAULT_CAPACITY_BYTES))
            && let Err(error) = volume.mount(bytes)
        {
            eprintln!("skipping the full-disk fault of node {node}, because mounting failed: {error}");
        }
        let mut config = setup::configuration(scenario, spec, net, volume.data());
        if let Some(measurement) = measurement {
            measure::configure(&mut config, scenario, node, measurement, net);
        }
        certificates.iter().try_for_each(|certificates| certificates.encrypt(&mut config))?;
        let path = folder.join(format!("{node}.toml"));
        fs::write(&path, toml::to_string(&config).map_err(io::Error::other)?)?;
        if !spec.joins {
            founders.push(path.clone());
        }
        let is_wall_jump =
            |kind: &FaultKind| matches!(kind, FaultKind::WallJump { node: target, .. } if *target == node);
        let real = cluster.add_configured(path, volume.data());
        real.name = format!("node {node}");
        let has_clock = scenario.faults.iter().any(|fault| is_wall_jump(&fault.kind));
        let wall = has_clock.then(|| real.add_clock()).transpose()?;
        let (is_alone, state) = (config.cluster.is_none(), ProcessNodeState::default());
        process_nodes.push(ProcessNode { spec: spec.clone(), volume, may_fail, is_alone, wall, state });
        for to in nodes.iter().copied().filter(|to| *to != node) {
            let listener = TokioNet.bind(setup::relay_address(net, node, to)).await?;
            let (protocol, target) = match scenario.site_of(to) {
                cluster if cluster == scenario.site_of(node) => {
                    (Protocol::Peer, setup::members_address(net, to))
                }
                _ => (Protocol::Bridge(scenario.site_of(node)), setup::clients_address(net, to)),
            };
            let route = relayed.map(|(wan, links)| {
                let sites = [node, to].map(|node| wan.node_sites[node.0 as usize - 1]).into();
                SiteRoute { links: links.clone(), sites, protocol }
            });
            relays.open(node, to, listener, target, route);
        }
    }
    let operator = MembershipOperator::spawn(options.quorate.clone(), founders);
    let processes = ProcessNodes::new(run_context.clone(), cluster, process_nodes, scenario);
    // Clients never listen, so the peer port is irrelevant.
    let encrypted = certificates.map(|certificates| certificates.net(TokioNet, 0)).transpose()?;
    Ok(RunComponents {
        processes,
        relays,
        operator,
        net,
        addresses: Rc::new(ClientAddresses::open(net, relayed).await?),
        links,
        encrypted,
        quotas: CpuQuotas::new(scenario, measurement)?,
    })
}

/// Runs the scenario to its end. Returns the reason if the run was aborted.
async fn drive(
    run_context: &SharedRunContext,
    scenario: &Scenario,
    RunComponents { processes, relays, operator, net, links, addresses, encrypted, quotas }: &mut RunComponents,
    begun: &Cell<Option<std::time::Instant>>,
    start: Instant,
    watch: AbortConditions,
) -> io::Result<Option<String>> {
    let mut signals = match watch {
        AbortConditions::Nothing => None,
        AbortConditions::Signals => Some(StopSignals::install()?),
        AbortConditions::SignalsAndInput => Some(StopSignals::install()?.with_stdin_eof()?),
    };
    let mut ticker = interval(TICK);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let started = std::time::Instant::now();
    // The time before `start` is for a new cluster to balance its leaders. Skip the rest of it once it has.
    let leaders = scenario.leaders();
    let is_balanced = || Instant::ZERO + started.elapsed() >= start || run_context.has_leaders(&leaders);
    loop {
        let stopped = poll_fn(|context| {
            let woken = match signals.as_mut().map_or(Poll::Pending, |signals| signals.poll_next(context)) {
                Poll::Ready(name) => Poll::Ready(Some(name)),
                Poll::Pending => ticker.poll_tick(context).map(|_| None),
            };
            processes.poll_events(context)?;
            woken.map(Ok::<_, io::Error>)
        });
        if let Some(name) = stopped.await? {
            return Ok(Some(format!("the run was interrupted by {name}")));
        }
        if begun.get().is_some() {
            run_context.set_busy(links.as_ref().is_some_and(|links| !links.is_idle(scenario.bridge_count())));
            if run_context.advance() {
                return Ok(None);
            }
        } else if processes.is_ready() && is_balanced() {
            begun.set(Some(std::time::Instant::now()));
            match &*encrypted {
                None => start_clients(run_context, scenario, addresses, &TokioNet),
                Some(encrypted) => start_clients(run_context, scenario, addresses, encrypted),
            }
        } else if started.elapsed() > START_TIMEOUT {
            return Ok(Some(format!("the cluster did not serve within {} s", START_TIMEOUT.as_secs())));
        }
        while let Some(command) = run_context.next_command() {
            match command {
                EngineCommand::ResetPeers(a, b) => relays.reset(a, b),
                EngineCommand::Begin(FaultKind::Join { node }) => {
                    operator.request(format!("join {node} {}", setup::members_address(*net, node)));
                }
                EngineCommand::Begin(FaultKind::Leave { node }) => operator.request(format!("leave {node}")),
                EngineCommand::Begin(FaultKind::Drain { node }) => operator.request(format!("drain {node}")),
                EngineCommand::End(FaultKind::Drain { node }) => operator.request(format!("serve {node}")),
                EngineCommand::Begin(FaultKind::SetReplicas { replicas }) => {
                    operator.request(format!("replicas {replicas}"));
                }
                EngineCommand::Begin(FaultKind::PermanentFailure { node }) => {
                    processes.fail_permanently(node)?;
                }
                EngineCommand::Begin(FaultKind::Replace { old, new, lost }) => {
                    if lost {
                        processes.fail_permanently(old)?;
                    }
                    operator.request(format!("replace {old} {new} {}", setup::members_address(*net, new)));
                }
                command => processes.apply_command(&command)?,
            }
        }
        relays.set(|from, to| (run_context.link_faults(from, to), run_context.packet_loss(from, to)));
        processes.tick()?;
        quotas.apply(run_context.now(), processes)?;
        if let Some(finding) = processes.finding.take() {
            return Ok(Some(finding));
        }
    }
}

/// Starts the clients.
fn start_clients<N>(
    run_context: &SharedRunContext,
    scenario: &Scenario,
    addresses: &Rc<ClientAddresses>,
    over: &N,
) where
    N: Net + Clone + 'static,
{
    for client in (0..).map(ClientIndex).take(scenario.clients.len()) {
        let (addresses, clock) = (addresses.clone(), run_context.clone());
        let address_of = move |node| addresses.get(client, node, clock.now());
        spawn_local(connect_client(run_context.clone(), over.clone(), client, address_of, Duration::ZERO));
    }
}
