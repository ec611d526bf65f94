//! One run on a running cluster.
//!
//! ```text
//!   this thread:  clients ──────────────────────── one witness connects to each node ── idle ──► history
//!   injector:     kill ── start ── block ── unblock ── heal ──┘                                     ▲
//!                   └──────────────────────────── real times of the faults ─────────────────────────┘
//! ```
//! The injector has its own thread, so slow commands do not stall the clients, and it heals even if the
//! clients panic. A run cannot end before its witnesses are served, and they wait for the heal.

use super::checks::ClusterChecks;
use super::endpoint::Endpoints;
use super::injector::FaultInjector;
use super::shell::POLL_INTERVAL;
use crate::run::engines::clients::run_connection;
use crate::run::engines::emulation::EmulationSettings;
use crate::run::engines::measurement::{MeasuredRun, MeasurementSetup};
use crate::run::engines::run_context::{RunContext, SharedRunContext};
use crate::run::engines::torture::TICK;
use broker_core::time::Instant;
use sim::history::{ClientIndex, Version};
use sim::scenario::{ClientSpec, FaultKind, Scenario};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::{Builder, LocalOptions};
use tokio::task::spawn_local;
use tokio::time::sleep;

/// How long a witness waits for CONNACK before it tries again, in milliseconds.
const WITNESS_TIMEOUT_MS: u64 = 10_000;
/// Some brokers reject clients without a keep alive.
const WITNESS_KEEP_ALIVE_S: u16 = 60;

/// Appends one client for each node, which connects when the workload ends.
pub(super) fn add_witnesses(scenario: &mut Scenario) {
    for node in scenario.topology.nodes.iter().map(|spec| spec.node) {
        // No name in a scenario file contains U+0000.
        let mut witness = ClientSpec::durable(&format!("\0{}", node.0), Version::V311);
        witness.connect_at = Some(Instant::from_millis(scenario.phases.safety_ms.saturating_sub(1)));
        (witness.nodes, witness.keep_alive_s) = (vec![node], WITNESS_KEEP_ALIVE_S);
        witness.conduct.patience_ms = WITNESS_TIMEOUT_MS;
        scenario.clients.push(witness);
    }
}

/// Runs a scenario with witnesses, and heals the cluster however the run ends. Removes the faults that were
/// not injected from the scenario. Returns the outcome, which is `None` if the run was stopped, and the
/// result of the healing.
pub(super) fn perform(
    checks: ClusterChecks<'_>,
    scenario: &mut Scenario,
    measurement: Option<MeasurementSetup<'_>>,
    stop: &AtomicBool,
) -> (Result<Option<MeasuredRun>, String>, Result<(), String>) {
    let (is_aborted, is_healed) = (AtomicBool::new(false), Arc::new(AtomicBool::new(false)));
    let is_stopped = || stop.load(Ordering::SeqCst) || is_aborted.load(Ordering::SeqCst);
    let begun =
        std::time::Instant::now() - MeasurementSetup::start_of(measurement).saturating_since(Instant::ZERO);
    let mut injector = FaultInjector::new(checks, begun);
    let (outcome, (injected, healed)) = std::thread::scope(|scope| {
        let faults = scope.spawn(|| {
            let injected = catch_panic(|| injector.run(scenario, &is_stopped));
            is_aborted.fetch_or(injected.is_err(), Ordering::SeqCst);
            let healed = catch_panic(|| injector.heal());
            is_aborted.fetch_or(healed.is_err(), Ordering::SeqCst);
            let settled_at =
                std::time::Instant::now() + Duration::from_millis(checks.cluster.common.settles_ms);
            while std::time::Instant::now() < settled_at && !is_stopped() {
                std::thread::sleep(POLL_INTERVAL);
            }
            is_healed.store(!is_stopped(), Ordering::SeqCst);
            (injected, healed)
        });
        let outcome = catch_panic(|| {
            run_clients(&checks.cluster.endpoints, scenario, measurement, begun, &is_healed, &is_stopped)
        });
        is_aborted.store(true, Ordering::SeqCst);
        (outcome, faults.join().expect("the thread catches its panics"))
    });
    let outcome = catch_panic(|| {
        let Some((mut outcome, measurements)) = injected.and(outcome)? else { return Ok(None) };
        scenario.faults.retain(|fault| fault.kind.client().is_some() || injector.log.contains(fault.id));
        injector.log.merge_into(&mut outcome.history);
        Ok(Some((outcome, measurements)))
    });
    (outcome, healed)
}

/// Runs the clients and their own faults. Returns `None` if the run was stopped.
fn run_clients(
    endpoints: &Arc<Endpoints>,
    scenario: &Scenario,
    measurement: Option<MeasurementSetup<'_>>,
    begun: std::time::Instant,
    is_healed: &Arc<AtomicBool>,
    is_stopped: &dyn Fn() -> bool,
) -> Result<Option<MeasuredRun>, String> {
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
    let runtime = runtime.map_err(|error| format!("cannot start the clients: {error}"))?;
    let mut of_clients = scenario.clone();
    // Only measured runs have power losses. The injector kills the node, and its clients must not notice.
    of_clients
        .faults
        .retain(|it| it.kind.client().is_some() || matches!(it.kind, FaultKind::PowerLoss { .. }));
    let run_context = RunContext::new(of_clients, false, move || Instant::ZERO + begun.elapsed());
    if let Some(measurement) = measurement {
        run_context
            .measure(measurement.environment, EmulationSettings::outages_of(&measurement.environment.wan));
    }
    let login = endpoints.clone();
    run_context.rewrite_packets(Box::new(move |packet| login.dialer.replace_login(packet)));
    let first_witness = scenario.clients.len() - scenario.topology.nodes.len();
    let is_over = runtime.block_on(async {
        for (client, index) in (0..).map(ClientIndex).zip(0..scenario.clients.len()) {
            let gate = (index >= first_witness).then(|| is_healed.clone());
            spawn_local(connect_client(run_context.clone(), endpoints.clone(), client, gate));
        }
        while !is_stopped() {
            if run_context.advance() {
                return true;
            }
            sleep(TICK).await;
        }
        false
    });
    if is_over && !is_healed.load(Ordering::SeqCst) {
        return Err(
            "the commands took longer than the scenario's `recovery_timeout`; the run was not judged".into(),
        );
    }
    drop(runtime);
    Ok(is_over.then(|| RunContext::finish_measured(run_context, None)))
}

/// Opens each connection that `client` requests, but none before `gate` is set. Never returns.
async fn connect_client(
    run_context: SharedRunContext,
    endpoints: Arc<Endpoints>,
    client: ClientIndex,
    gate: Option<Arc<AtomicBool>>,
) {
    loop {
        let (conn, node) = run_context.next_connect(client).await;
        let (endpoints, gate) = (endpoints.clone(), gate.clone());
        let dial = async move {
            while gate.as_ref().is_some_and(|gate| !gate.load(Ordering::SeqCst)) {
                sleep(POLL_INTERVAL).await;
            }
            endpoints.dialer.dial(endpoints.address(node)).await.map_err(std::io::Error::other)
        };
        spawn_local(run_connection(run_context.clone(), conn, dial, Duration::ZERO));
    }
}

/// Turns a panic into an error, so that healing and cleanup still follow. The panic hook prints its message.
fn catch_panic<T>(code: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(code)).unwrap_or_else(|_| Err("chaos panicked, which is a bug".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::{AtomicBool, ClusterChecks, add_witnesses, perform};
    use crate::generate::scenario_file::ScenarioFile;
    use crate::run::engines::torture::attach::Cluster;
    use crate::run::engines::torture::namespace::Namespace;
    use std::fs;

    #[test]
    fn a_panic_during_a_fault_heals_the_cluster() {
        let (dir, listener) =
            (tempfile::tempdir().unwrap(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let (path, port) = (dir.path().join("recipe.toml"), listener.local_addr().unwrap().port());
        let recipe = "name = 'a'\nhosts = ['127.0.0.1', 'localhost']\naddress = '{host}:PORT'\n\
                      block = 'touch blocked{node}{peer_node}'\n\
                      unblock = 'mv blocked{node}{peer_node} healed{node}'\n\
                      check_link = 'test ! -e blocked{node}{peer_node}'";
        fs::write(&path, recipe.replace("PORT", &port.to_string())).unwrap();
        let cluster = Cluster::load(&path).unwrap().unwrap();
        // A campaign would refuse the kill, for which the recipe has no command. The injector panics.
        let text = "nodes = 2\nduration = '5min'\nfault = [{ kind = 'isolate', node = 1, at = '0s', \
                    for = '5min' }, { kind = 'kill', node = 1, at = '10ms' }]";
        let mut scenario = ScenarioFile::parse("a.toml".as_ref(), text).unwrap().scenario(0);
        add_witnesses(&mut scenario);
        let checks = ClusterChecks { cluster: &cluster, namespace: &Namespace::random("a", "a").unwrap() };
        let (outcome, healed) = perform(checks, &mut scenario, None, &AtomicBool::new(false));
        assert_eq!((outcome.err().as_deref(), healed), (Some("chaos panicked, which is a bug"), Ok(())));
        assert!(dir.path().join("healed1").exists() && dir.path().join("healed2").exists());
    }
}
