//! Simulates the loss of a node under 100,000 devices with TLS and passwords.
//!
//! The devices stand for a fleet that logged in long ago, so only their reconnects pay for handshakes and
//! logins.

use crate::study::experiment::{
    EstimatedRow, Experiment, IndexedHistory, Metric, Percentiles, RunSample, RunTally, percent, run_seeds,
    significant,
};
use crate::study::sweep::SweepPoint;
use broker_core::time::{Duration, Instant};
use serde_json::{Value, json};
use sim::measure::SecurityCosts;

/// The candidates, as architecture and size.
const CANDIDATES: [(&str, u32); 4] = [("ownership", 5), ("ownership", 3), ("routes", 5), ("centralized", 1)];
/// The time after the last device's first attempt by which all are connected.
const SETTLE: Duration = Duration::from_secs(2);
/// A slower delivery counts as late.
const LATE: Duration = Duration::from_secs(1);

pub(super) fn measure(
    campus: &SweepPoint,
    security: SecurityCosts,
    seeds: u64,
    jobs: usize,
    done: &mut dyn FnMut(),
) -> Result<Vec<EstimatedRow<Value>>, String> {
    let case = |(name, nodes): (&str, u32)| {
        campus.with(&[("architecture".to_owned(), name.into()), ("nodes".to_owned(), nodes.into())])
    };
    let cases = CANDIDATES.into_iter().map(case).collect::<Result<Vec<_>, _>>()?;
    let jobs = cases.iter().try_fold(jobs, |jobs, case| case.jobs_that_fit(jobs))?;
    let samples =
        run_seeds(&cases, 0..seeds, jobs, |case, seed| simulate(case.experiment(seed), security), done)?;
    let clients = campus.site().ok_or("campus.toml is no site file")?.deployment.size();
    let cold_start_us = clients as f64 * (security.handshake_us + security.first_login_us);
    let rows = CANDIDATES.into_iter().zip(samples).map(|((architecture, nodes), samples)| {
        let fields = json!({
            "deployment": format!("campus-{nodes}"),
            "clients": clients,
            "architecture": architecture,
            "cold_start_cpu_minutes": significant(cold_start_us / 60e6, 3),
        });
        let mut estimated = EstimatedRow::new(fields, &samples);
        let p99_ms = estimated.estimates.get(&Metric::P99Ms);
        estimated.row["p99_s"] = p99_ms.map(|ms| significant(ms.mean / 1e3, 3)).into();
        estimated
    });
    Ok(rows.collect())
}

fn simulate(mut experiment: Experiment, security: SecurityCosts) -> Result<RunSample, String> {
    let last_connect = experiment.scenario.clients.iter().filter_map(|client| client.connect_at).max();
    let settled = last_connect.unwrap_or(Instant::ZERO) + SETTLE;
    experiment.environment.security = Some(SecurityCosts { logins_charged_from: settled, ..security });
    let observation = experiment.run()?;
    let fault = observation.stops.first().map(|(at, _)| *at).filter(|at| settled + LATE < *at);
    let fault = fault.ok_or("campus.toml: a node must fail after all devices have connected")?;
    let tally = RunTally::of(&experiment, &observation);
    let late = tally.latencies_us.iter().filter(|us| Duration::from_micros(**us) > LATE).count();
    let mut sample = tally.sample();
    // The tally's figure lacks TLS and logins.
    sample.remove(&Metric::BusiestCpuPercent);
    sample.extend(Metric::LatePercent.with(percent(late as u64, tally.latencies_us.len() as u64)));
    sample.extend(healthy_latency(&observation, settled, fault));
    sample.extend(failover(&observation, fault, Instant::from_millis(experiment.end_ms)));
    Ok(sample)
}

/// The latency of the readings from `settled` until shortly before the `fault`.
fn healthy_latency(observation: &IndexedHistory, settled: Instant, fault: Instant) -> [(Metric, f64); 2] {
    let latencies_us = observation.clients.iter().flat_map(|log| &log.messages).filter_map(|message| {
        let produced = message.produced.filter(|at| settled <= *at && *at + LATE < fault)?;
        Some(message.arrivals.first()?.at.saturating_since(produced).as_micros() as u64)
    });
    let latency = Percentiles::of(latencies_us, 1_000.0);
    [(Metric::HealthyP50Ms, latency.p50), (Metric::HealthyP99Ms, latency.p99)]
}

/// How long the clients that lost their connection took to notice it, and to connect for good.
fn failover(observation: &IndexedHistory, fault: Instant, end: Instant) -> RunSample {
    let since_fault_ms = |at: Instant| at.saturating_since(fault).as_millis() as u64;
    let (mut detected_ms, mut recovered_ms) = (Vec::new(), Vec::new());
    for log in &observation.clients {
        let mut closes = log.connections.iter().map(|(_, closed)| *closed);
        let Some(closed) = closes.find(|closed| (fault..end).contains(closed)) else { continue };
        detected_ms.push(since_fault_ms(closed));
        let reopened = log.connections.last().map(|(opened, _)| *opened).filter(|opened| *opened > closed);
        recovered_ms.extend(reopened.map(since_fault_ms));
    }
    let has_recovered = recovered_ms.len() == detected_ms.len();
    let [detected, recovered] =
        [detected_ms, recovered_ms].map(|ms| Percentiles::of(ms.into_iter(), 1_000.0));
    let values = [
        Metric::DetectionS.with(detected.p50),
        Metric::RecoveryS.with(has_recovered.then_some(recovered.p99)),
    ];
    values.into_iter().flatten().collect()
}
