//! The `[targets]` table of a deployment file: the requirements that a verdict must meet.

use crate::study::experiment::FaultClass;
use serde::Deserialize;

/// The user's requirements. `docs/guide/experiments.md` defines each.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ServiceTargets {
    pub(crate) failures: Vec<FaultClass>,
    pub(crate) loss_percent: f64,
    /// `None` allows no loss, and lets the verdict raise the QoS.
    pub(crate) qos0_loss_percent: Option<f64>,
    pub(crate) latency_ms: f64,
    pub(crate) delay_s: f64,
}

impl Default for ServiceTargets {
    fn default() -> Self {
        ServiceTargets {
            failures: vec![FaultClass::NodeLost],
            loss_percent: 0.0,
            qos0_loss_percent: None,
            latency_ms: 500.0,
            delay_s: 30.0,
        }
    }
}

impl ServiceTargets {
    pub(crate) fn check(&self, sites: u32) -> Result<(), String> {
        for (key, value) in [
            ("loss_percent", self.loss_percent),
            ("qos0_loss_percent", self.qos0_loss_percent.unwrap_or(0.0)),
        ] {
            if !(0.0..=100.0).contains(&value) {
                return Err(format!("{key} = {value} is not between 0 and 100"));
            }
        }
        for (key, value) in [("latency_ms", self.latency_ms), ("delay_s", self.delay_s)] {
            if value.is_nan() || value <= 0.0 {
                return Err(format!("{key} = {value} is not above 0"));
            }
        }
        if sites == 1 && self.failures.contains(&FaultClass::SiteCut) {
            return Err("the failure site-cut needs two sites; raise nodes".to_owned());
        }
        Ok(())
    }

    /// The distinct failures to survive, including `fault`. A permanent failure comes first, because it
    /// rules out the most designs.
    pub(crate) fn failures_with(&self, fault: Option<FaultClass>) -> Vec<FaultClass> {
        let mut failures = Vec::new();
        for failure in fault.iter().chain(&self.failures) {
            if *failure != FaultClass::None && !failures.contains(failure) {
                let is_permanent = matches!(failure, FaultClass::NodeLost | FaultClass::TwoNodesLost);
                failures.insert(if is_permanent { 0 } else { failures.len() }, *failure);
            }
        }
        if failures.contains(&FaultClass::TwoNodesLost) {
            failures.retain(|failure| *failure != FaultClass::NodeLost);
        }
        failures
    }
}
