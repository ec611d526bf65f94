//! The engine `process`: real `quorate serve` processes on this machine, with real sockets, disks
//! and signals, in real time.
//!
//! ```text
//!   clients ──TCP──► node 1 ──TCP──► relay ──TCP──► node 2 ◄──TCP── clients
//!                      │ log           ▲ holds up       │ log
//!                      └────► history ◄┴── conductor ◄──┘
//! ```
//! A run is never the same twice.

mod account;
mod fleet;
mod link_watch;
mod operator;
mod road;
mod setup;
pub(super) mod volume;
pub(super) mod wall;

use super::clients::connect_client;
use super::encrypted::{Certificates, EncryptedNet, is_encrypted};
use super::loopback::{self, free_net};
use super::stage::{SharedStage, Stage};
use crate::campaign::Task;
use crate::families;
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::Instant;
use fleet::{Berth, Fleet};
use operator::Operator;
use real_runtime::internal::os::signals::StopSignals;
use real_runtime::{Net, ShutdownSignal as _, TokioNet};
use road::Roads;
use sim::Outcome;
use sim::conductor::Cue;
use sim::scenario::{FaultKind, Scenario};
use std::cell::Cell;
use std::future::poll_fn;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;
use std::{fs, io};
use tokio::runtime::{Builder, LocalOptions};
use tokio::task::spawn_local;
use tokio::time::{MissedTickBehavior, interval};
use volume::Volume;
use wall::WallClock;

/// How often the engine does what is due.
const HEARTBEAT: Duration = Duration::from_millis(2);
/// How long a cluster may take to serve clients before the run begins.
const START_LIMIT: Duration = Duration::from_secs(30);
/// The scenarios that need real sockets and disks most.
const FREQUENT: [&str; 3] = ["packet-loss", "restarts-in-a-row", "backlog-fills-members"];

/// What runs of real processes need.
#[derive(Clone, Debug)]
pub struct Means {
    /// The `quorate` under test.
    pub quorate: PathBuf,
    /// What ends a run early.
    pub watch: Watch,
}

/// What ends a run early. The run then cleans up after itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watch {
    /// Nothing.
    Nothing,
    /// SIGINT and SIGTERM. This process handles both from then on.
    Signals,
    /// Both signals, and the end of standard input, which must be a pipe.
    SignalsAndInput,
}

impl Means {
    /// Uses the `quorate` at `path`, or else the one beside this program.
    ///
    /// # Errors
    /// If there is none.
    pub fn find(path: Option<&Path>, watch: Watch) -> Result<Self, String> {
        let beside = || std::env::current_exe().ok().and_then(|own| Some(own.parent()?.join("quorate")));
        let quorate = path.map(Path::to_owned).or_else(beside).unwrap_or_default();
        if quorate.is_file() {
            return Ok(Means { quorate, watch });
        }
        let release = if cfg!(debug_assertions) { "" } else { "--release " };
        Err(format!(
            "there is no {}, the program to be broken; `cargo build {release}-p real-runtime --bin quorate` makes it, and --quorate names \
             another one",
            quorate.display()
        ))
    }
}

/// The faults that this machine does not allow, and why. This is for users who wonder why a fault
/// never happens.
pub fn left_out() -> Vec<&'static str> {
    let disks = (!volume::can_be_filled())
        .then_some("no disk will be full or small: only root may mount the small file systems for that");
    let clocks = (!wall::can_be_wrong())
        .then_some("no clock will be wrong: `faketime` is not installed, which tells a process another time");
    disks.into_iter().chain(clocks).collect()
}

/// The runs of a campaign. Real processes play only a few hundred seeds an hour, so every fourth
/// seed goes to packet loss, restarts in a row or small disks.
pub fn tasks(from: u64, seeds: u64) -> Vec<Task> {
    let story = |seed: u64| match seed % 4 {
        0 => {
            families::find(FREQUENT[(seed / 4 % FREQUENT.len() as u64) as usize]).expect("a cluster scenario")
        }
        _ => families::cluster::turn(seed),
    };
    let seeds = from..from.saturating_add(seeds);
    seeds.map(|seed| Task { story: story(seed), seed, regression: false }).collect()
}

/// Adapts a scenario to this engine. Returns `None` if the engine cannot play it.
pub(super) fn adapted(mut scenario: Scenario) -> Option<Scenario> {
    setup::fit(&mut scenario);
    setup::is_possible(&scenario).then_some(scenario)
}

/// Runs a scenario that this engine can play. If `events` is set, the outcome includes the events
/// of the trace.
pub fn perform(scenario: &Scenario, events: bool, means: &Means) -> Outcome {
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
    let runtime = runtime.expect("a process can have a runtime");
    // The clock of the run starts when the cluster serves.
    let begun: Rc<Cell<Option<std::time::Instant>>> = Rc::default();
    let clock = begun.clone();
    let now = move || {
        let passed = clock.get().map_or(Duration::ZERO, |begun| begun.elapsed());
        Instant::ZERO + passed
    };
    let stage = Stage::new(scenario.clone(), events, now);
    let crash = runtime.block_on(async {
        let folder = tempfile::Builder::new().prefix("quorate-chaos-").tempdir()?;
        let cast = found(&stage, scenario, means, folder.path()).await?;
        let ended = conduct(&stage, scenario, &cast, &begun, means.watch).await;
        cast.fleet.end().await;
        Ok::<_, io::Error>(ended?.or_else(|| cast.fleet.finding()))
    });
    drop(runtime);
    Stage::finish(stage, crash.unwrap_or_else(|error| Some(format!("the engine broke off: {error}"))))
}

/// All participants except the clients.
struct Cast {
    fleet: Fleet,
    roads: Roads,
    operator: Rc<Operator>,
    /// The loopback network that holds all addresses of the run.
    net: Ipv4Addr,
    /// How clients connect, if everything is encrypted.
    encrypted: Option<EncryptedNet<TokioNet>>,
}

/// Prepares the nodes and the relays between them.
async fn found(stage: &SharedStage, scenario: &Scenario, means: &Means, folder: &Path) -> io::Result<Cast> {
    let nodes: Vec<NodeId> = scenario.topology.nodes.iter().map(|spec| spec.node).collect();
    loopback::check_available()?;
    let net = free_net(u8::try_from(nodes.len()).expect("nodes are few"));
    let roads = Roads::between(&nodes, &Rng::from_seed(scenario.seed).fork("packet loss"));
    let certs = folder.join("certs");
    let certificates = is_encrypted(scenario.seed)
        .then(|| Certificates::make(&certs, setup::all_hosts(net, &nodes)))
        .transpose()?;
    let (mut berths, mut founders) = (Vec::new(), Vec::new());
    for spec in &scenario.topology.nodes {
        let node = spec.node;
        let mut volume = Volume::new(folder.join(node.to_string()))?;
        let may_fail = scenario.faults.iter().any(|fault| fault.kind == FaultKind::DiskFull { node });
        let capacity = scenario.faults.iter().find_map(|fault| match fault.kind {
            FaultKind::SmallDisk { node: small, bytes } if small == node => Some(bytes),
            _ => None,
        });
        if let Some(bytes) = capacity.or(may_fail.then_some(volume::ROOMY_BYTES))
            && let Err(error) = volume.mount(bytes)
        {
            eprintln!(
                "the disk of node {node} will not be full, because nothing can be mounted here: {error}"
            );
        }
        let mut config = setup::configuration(scenario, spec, net, volume.data());
        certificates.iter().try_for_each(|certificates| certificates.encrypt(&mut config))?;
        let path = folder.join(format!("{node}.toml"));
        fs::write(&path, toml::to_string(&config).map_err(io::Error::other)?)?;
        if !spec.joins {
            founders.push(path.clone());
        }
        let is_set =
            |kind: &FaultKind| matches!(kind, FaultKind::WallJump { node: whose, .. } if *whose == node);
        let wall = scenario.faults.iter().any(|fault| is_set(&fault.kind));
        let wall = wall.then(|| WallClock::new(folder.join(format!("{node}.wall")))).transpose()?;
        berths.push(Berth::new(spec, path, volume, may_fail, config.cluster.is_none(), wall));
        for to in nodes.iter().copied().filter(|to| *to != node) {
            let listener = TokioNet.bind(setup::relay_address(net, node, to)).await?;
            roads.open(node, to, listener, setup::members_address(net, to));
        }
    }
    let operator = Rc::new(Operator::new(means.quorate.clone(), founders));
    let fleet = Fleet::new(stage.clone(), means.quorate.clone(), berths, scenario);
    // No client accepts connections.
    let encrypted = certificates.map(|certificates| certificates.net(TokioNet, 0)).transpose()?;
    Ok(Cast { fleet, roads, operator, net, encrypted })
}

/// Runs the scenario to its end. Returns why the run was broken off, if it was.
async fn conduct(
    stage: &SharedStage,
    scenario: &Scenario,
    Cast { fleet, roads, operator, net, encrypted }: &Cast,
    begun: &Cell<Option<std::time::Instant>>,
    watch: Watch,
) -> io::Result<Option<String>> {
    let mut signals = match watch {
        Watch::Nothing => None,
        Watch::Signals => Some(StopSignals::install()?),
        Watch::SignalsAndInput => Some(StopSignals::install()?.with_stdin_eof()?),
    };
    let at_work = operator.clone();
    spawn_local(async move { at_work.work().await });
    let mut heartbeat = interval(HEARTBEAT);
    heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let started = std::time::Instant::now();
    loop {
        let stopped = poll_fn(|context| {
            match signals.as_mut().map_or(Poll::Pending, |signals| signals.poll_next(context)) {
                Poll::Ready(name) => Poll::Ready(Some(name)),
                Poll::Pending => heartbeat.poll_tick(context).map(|_| None),
            }
        });
        if let Some(name) = stopped.await {
            return Ok(Some(format!("the run was ended by {name}")));
        }
        if begun.get().is_some() {
            if stage.advance() {
                return Ok(None);
            }
        } else if fleet.is_ready() {
            begun.set(Some(std::time::Instant::now()));
            match encrypted {
                None => open_doors(stage, scenario, *net, &TokioNet),
                Some(encrypted) => open_doors(stage, scenario, *net, encrypted),
            }
        } else if started.elapsed() > START_LIMIT {
            return Ok(Some(format!("the cluster did not serve within {} s", START_LIMIT.as_secs())));
        }
        while let Some(cue) = stage.order() {
            match cue {
                Cue::ResetPeers(a, b) => roads.reset(a, b),
                Cue::Begin(FaultKind::Join { node }) => {
                    operator.want(format!("join {node} {}", setup::members_address(*net, node)));
                }
                Cue::Begin(FaultKind::Leave { node }) => operator.want(format!("leave {node}")),
                Cue::Begin(FaultKind::Drain { node }) => operator.want(format!("drain {node}")),
                Cue::End(FaultKind::Drain { node }) => operator.want(format!("serve {node}")),
                Cue::Begin(FaultKind::SetReplicas { replicas }) => {
                    operator.want(format!("replicas {replicas}"));
                }
                Cue::Begin(FaultKind::PermanentFailure { node }) => fleet.lose(node)?,
                Cue::Begin(FaultKind::Replace { old, new, lost }) => {
                    if lost {
                        fleet.lose(old)?;
                    }
                    operator.want(format!("replace {old} {new} {}", setup::members_address(*net, new)));
                }
                cue => fleet.follow(&cue)?,
            }
        }
        roads.set(|from, to| (stage.peer_weather(from, to), stage.packet_loss(from, to)));
        fleet.tend()?;
        if let Some(finding) = fleet.finding() {
            return Ok(Some(finding));
        }
    }
}

/// Starts the clients.
fn open_doors<N>(stage: &SharedStage, scenario: &Scenario, net: Ipv4Addr, over: &N)
where
    N: Net + Clone + 'static,
{
    let address_of: Rc<dyn Fn(NodeId) -> SocketAddr> = Rc::new(move |node| setup::clients_address(net, node));
    for client in (0..).map(sim::history::ClientNo).take(scenario.clients.len()) {
        spawn_local(connect_client(stage.clone(), over.clone(), client, address_of.clone(), Duration::ZERO));
    }
}
