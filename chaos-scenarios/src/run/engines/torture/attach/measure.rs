//! Experiments on a running cluster, with the same plan, healing and cleanup as checked runs.

use super::checks::ClusterChecks;
use super::plan::CampaignPlan;
use super::recipe::Cluster;
use super::{prepare, run_and_clean_up};
use crate::run::engines::measurement::{MeasuredRun, MeasurementSetup};
use crate::run::engines::torture::namespace::Namespace;
use crate::run::engines::torture::portable;
use sim::scenario::Scenario;
use std::sync::atomic::{AtomicBool, Ordering};

/// A running cluster, and the experiments of one command on it.
pub(crate) struct MeasuredCluster {
    cluster: Cluster,
    namespace: Namespace,
    plan: CampaignPlan,
    /// The number of runs that have begun.
    begun: u64,
}

impl MeasuredCluster {
    pub(crate) fn new(cluster: Cluster) -> Result<Self, String> {
        let namespace = Namespace::random(&cluster.client_prefix, &cluster.topic_prefix)?;
        Ok(MeasuredCluster { cluster, namespace, plan: CampaignPlan::default(), begun: 0 })
    }

    /// Adds a run to the plan, or says why it is impossible. Does not contact the cluster.
    pub(crate) fn plan(
        &mut self,
        scenario: &Scenario,
        measurement: MeasurementSetup<'_>,
    ) -> Result<(), String> {
        let scenario = self.adapt(scenario, measurement)?;
        self.plan.add(&self.cluster, &scenario);
        Ok(())
    }

    /// Checks the login, the topics and the links, without any fault. Returns the plan, for the user to confirm.
    pub(crate) fn preflight(&self, stop: &AtomicBool) -> Result<String, String> {
        let checks = ClusterChecks { cluster: &self.cluster, namespace: &self.namespace.of_run(0) };
        checks.preflight(self.plan.needs, &|| stop.load(Ordering::SeqCst))?;
        Ok(self.plan.text(&self.cluster, &self.namespace))
    }

    /// Runs an experiment, heals the cluster and cleans up. After an error, no other run may follow.
    pub(crate) fn measure(
        &mut self,
        scenario: &Scenario,
        measurement: MeasurementSetup<'_>,
        stop: &AtomicBool,
    ) -> Result<MeasuredRun, String> {
        let mut adapted = self.adapt(scenario, measurement)?;
        // Each witness is at the site of its node.
        let mut environment = measurement.environment.clone();
        environment.wan.client_sites.extend(&measurement.environment.wan.node_sites);
        let measurement = MeasurementSetup { environment: &environment, starts_at: measurement.starts_at };
        self.begun += 1;
        let namespace = self.namespace.of_run(self.begun);
        let (measured, skipped, errors) =
            run_and_clean_up(&self.cluster, &namespace, &mut adapted, Some(measurement), stop);
        if !errors.is_empty() {
            return Err(errors.join("\n"));
        }
        if skipped > 0 {
            return Err(format!("slow commands left no time for {skipped} of the faults; lengthen the run"));
        }
        let (mut outcome, measurements) =
            measured.ok_or("interrupted; the cluster is healed and cleaned up")?;
        // The witnesses are not part of the experiment.
        let records = &mut outcome.history.records;
        records.retain(|record| record.kind.client().is_none_or(|it| it.index() < scenario.clients.len()));
        Ok((outcome, measurements))
    }

    fn adapt(&self, scenario: &Scenario, measurement: MeasurementSetup<'_>) -> Result<Scenario, String> {
        let (cluster, environment) = (&self.cluster, measurement.environment);
        let mut scenario =
            portable::experiment(&cluster.common, cluster.capabilities(), scenario, environment)?;
        prepare(cluster, &mut scenario)?;
        Ok(scenario)
    }
}
