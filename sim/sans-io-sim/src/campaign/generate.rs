//! Generates a run's requests and faults from a seed alone, without coverage feedback (blind search).

use super::Campaign;
use crate::fault::{Fault, FaultId, ScheduledFault};
use crate::host::Node;
use crate::machine::{Machine, PlannedRequest, RequestId, RequestTime, RunPlan};
use crate::rng::Rng;
use crate::time::{Duration, Instant};

/// The maximum number of random faults in a run.
const FAULTS_MAX: u64 = 6;

impl<M: Machine> Campaign<M> {
    /// The requests and faults that `seed` generates without coverage feedback.
    pub(super) fn plan(&self, seed: u64) -> RunPlan<M::Request> {
        let root = Rng::from_seed(seed);
        let mut rng = root.fork("requests");
        let period_us = u64::try_from(self.fault_period.as_micros()).unwrap_or(u64::MAX).max(16);
        let length_us = rng.between(period_us / 8, period_us);
        // In one seed of three, clients send their requests back to back.
        let is_burst = rng.chance(1, 3);
        let pause_us = if is_burst { 500 } else { 2 * length_us / u64::from(self.requests.max(1)) };
        let busy_us = if is_burst { length_us.min(u64::from(self.requests) * 5_000) } else { length_us };
        let mut requests = Vec::new();
        for client in 0..self.clients {
            for _ in 0..self.requests {
                requests.push(PlannedRequest {
                    id: RequestId(u32::try_from(requests.len()).expect("a run has fewer than 2^32 requests")),
                    client,
                    when: RequestTime::After(Duration::from_micros(rng.below(pause_us + 1))),
                    request: self
                        .workload
                        .as_ref()
                        .map(|draw| (Node(rng.index(self.setup.nodes)), draw(&mut rng))),
                });
            }
        }
        let heal_at = Instant::ZERO + Duration::from_micros(length_us);
        let mut faults = self.random_faults(&mut root.fork("faults"), Duration::from_micros(busy_us));
        self.add_fixed_faults(&mut faults, seed, heal_at);
        RunPlan { seed, workload_seed: seed, requests, faults, heal_at, buggify: true }
    }

    /// Adds the faults that do not depend on the search strategy: scripted faults, node joins and upgrades.
    pub(super) fn add_fixed_faults(&self, faults: &mut Vec<ScheduledFault>, seed: u64, heal_at: Instant) {
        for (trigger, duration, fault) in self.script.iter().cloned() {
            faults.push(ScheduledFault::new(FaultId(faults.len() as u32), trigger, duration, fault));
        }
        let mut rng = Rng::from_seed(seed).fork("deployment");
        for fault in self.deployment_changes(&mut rng) {
            let at = Instant::from_nanos(rng.below(heal_at.as_nanos()));
            faults.push(ScheduledFault::new(
                FaultId(faults.len() as u32),
                at,
                Duration::from_millis(rng.below(200)),
                fault,
            ));
        }
    }

    /// Draws random faults that start within `busy`, the period in which clients send requests. Each seed
    /// disables some fault classes.
    fn random_faults(&self, rng: &mut Rng, busy: Duration) -> Vec<ScheduledFault> {
        let possible = self.fault_classes.iter().filter(|class| self.setup.nodes > 1 || !class.needs_peers());
        let classes: Vec<_> = possible.copied().filter(|_| rng.chance(1, 2)).collect();
        if classes.is_empty() {
            return Vec::new();
        }
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX).max(1);
        let period = nanos(self.fault_period);
        let faults = (0..rng.below(FAULTS_MAX + 1)).map(|number| {
            let class = *rng.pick(&classes);
            let at = Instant::from_nanos(rng.below(nanos(busy)));
            let duration_max = *rng.pick(&[period / 4_000, period / 40, period / 2]);
            let duration = Duration::from_nanos(rng.below(duration_max.max(1)));
            ScheduledFault::new(FaultId(number as u32), at, duration, class.draw(rng, self.setup.nodes))
        });
        faults.collect()
    }

    /// Draws the node joins and version upgrades of a run.
    fn deployment_changes(&self, rng: &mut Rng) -> Vec<Fault> {
        let nodes = (0..self.setup.nodes).map(Node);
        let mut changes: Vec<Fault> = nodes.clone().rev().take(self.joining).map(Fault::Join).collect();
        if self.setup.version > 0 {
            let from = rng.below(self.setup.version.into()) as u32;
            changes.extend(nodes.map(|node| Fault::Upgrade { node, from, graceful: rng.chance(1, 2) }));
        }
        changes
    }
}
