//! The CPU time of TLS and of logins on real nodes, and the model's costs that follow from it.

use crate::study::experiment::{Estimate, EstimatedRow, Metric, RunSample, significant};
use broker_core::time::Instant;
use serde_json::{Value, json};
use sim::measure::SecurityCosts;

const OPERATIONS: [&str; 6] =
    ["connect", "tls-connect", "first-login", "cached-login", "message", "tls-message"];
/// The measured message takes one read and one write.
const SOCKET_CALLS_PER_MESSAGE: f64 = 2.0;

/// Estimates each operation from the `rounds` of `bench --calibrate`.
pub(super) fn rows(rounds: &[Value]) -> Result<Vec<EstimatedRow<Value>>, String> {
    let estimate = |operation| {
        let times_us = times_us(rounds, operation)?;
        let samples: Vec<RunSample> =
            times_us.iter().map(|us| RunSample::from([(Metric::CpuUs, *us)])).collect();
        let cpu_ms = significant(Estimate::of(&times_us).mean / 1e3, 3);
        Ok(EstimatedRow::new(json!({ "operation": operation, "cpu_ms": cpu_ms }), &samples))
    };
    OPERATIONS.into_iter().map(estimate).collect()
}

/// The surplus of each secured operation over its plain counterpart. Noise cannot make it negative.
pub(super) fn costs(rounds: &[Value]) -> Result<SecurityCosts, String> {
    let mean = |operation| times_us(rounds, operation).map(|times| Estimate::of(&times).mean);
    let surplus = |secured, plain| Ok::<f64, String>((mean(secured)? - mean(plain)?).max(0.0));
    Ok(SecurityCosts {
        handshake_us: surplus("tls-connect", "connect")?,
        socket_call_us: surplus("tls-message", "message")? / SOCKET_CALLS_PER_MESSAGE,
        first_login_us: surplus("first-login", "connect")?,
        cached_login_us: surplus("cached-login", "connect")?,
        logins_charged_from: Instant::ZERO,
    })
}

fn times_us(rounds: &[Value], operation: &str) -> Result<Vec<f64>, String> {
    let times: Option<Vec<f64>> = rounds.iter().map(|round| round[operation].as_f64()).collect();
    times
        .filter(|times| !times.is_empty())
        .ok_or_else(|| format!("real-nodes.json has no time for '{operation}'; run ci/study"))
}

#[cfg(test)]
mod tests {
    use super::{Instant, SecurityCosts, costs, json};
    use crate::study::experiment::{ComparedArchitecture, CpuCosts, Experiment, READY_MS};
    use sim::history::Version;
    use sim::scenario::{ClientSpec, FaultKind};
    use std::time::Duration;

    const COSTS: SecurityCosts = SecurityCosts {
        handshake_us: 100.0,
        socket_call_us: 0.0,
        first_login_us: 30_000.0,
        cached_login_us: 10.0,
        logins_charged_from: Instant::ZERO,
    };

    /// All clients connect at once to the first node, which is down from 3 s to 4 s. Only security costs time.
    fn restart(architecture: &str, clients: u32, security: SecurityCosts) -> Experiment {
        let variant = ComparedArchitecture::named(architecture).expect("it exists");
        let mut experiment = Experiment::local(variant, 3, CpuCosts::default(), 0, READY_MS + 6_000);
        experiment.environment.security = Some(security);
        for client in 0..clients {
            let mut spec = ClientSpec::clean(&client.to_string(), Version::V5);
            (spec.nodes, spec.connect_at) =
                (experiment.assign_nodes(0), Some(Instant::from_millis(READY_MS)));
            spec.conduct.patience_ms = 5_000;
            experiment.client(0, spec);
        }
        let node = experiment.scenario.topology.nodes[0].node;
        experiment.scenario.fault(READY_MS + 3_000, READY_MS + 4_000, FaultKind::Kill { node });
        experiment
    }

    #[test]
    fn a_password_is_hashed_again_only_if_no_member_survives() {
        let cpu_us = |architecture, security| {
            let (_, measurements) = restart(architecture, 1, security).simulate().expect("the run ends");
            measurements.cpu_time.iter().flatten().sum::<Duration>().as_micros()
        };
        assert_eq!(cpu_us("centralized", COSTS), 30_100 + 30_100);
        assert_eq!(cpu_us("routes", COSTS), 30_100 + 110);
        let logins_charged_from = Instant::from_millis(READY_MS + 1_000);
        assert_eq!(cpu_us("routes", SecurityCosts { logins_charged_from, ..COSTS }), 110);
    }

    #[test]
    fn connections_beyond_the_backlog_wait_for_a_retransmission() {
        let observation = restart("routes", 1_300, SecurityCosts { first_login_us: 0.0, ..COSTS })
            .run()
            .expect("the run ends");
        let connected_within = |ms| {
            let first = observation.clients.iter().filter_map(|log| log.connections.first());
            first.filter(|(opened, _)| opened.as_millis() < READY_MS + ms).count()
        };
        assert!((1_024..1_300).contains(&connected_within(1_000)), "{}", connected_within(1_000));
        assert_eq!(connected_within(3_000), 1_300);
    }

    #[test]
    fn costs_are_differences_and_need_every_operation() {
        let round = json!({
            "connect": 50, "tls-connect": 150, "first-login": 30_050, "cached-login": 60,
            "message": 21, "tls-message": 20,
        });
        assert_eq!(costs(&[round]), Ok(COSTS));
        assert!(costs(&[]).is_err() && costs(&[json!({ "connect": 50 })]).is_err());
    }
}
