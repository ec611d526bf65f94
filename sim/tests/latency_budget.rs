//! Tests, in simulated time, that a latency budget delays light traffic within its bound, and no backlog.

use crate::support::simulation::{at, simulate};
use broker_core::time::{Duration, Instant};
use sim::history::{ClientIndex, EventKind, Packet, QoS, Subscription, Version};
use sim::scenario::{Action, BrokerOption, ClientSpec, FaultKind, PublishSpec, Scenario};

const BUDGET: Duration = Duration::from_millis(100);

/// One node and a cluster, in which a sensor sends `count` readings to the returned subscriber.
fn labs(count: u64, every_ms: u64) -> [(Scenario, ClientIndex); 2] {
    [Scenario::single_node("budget", 1), Scenario::cluster("budget", 1, 3, 1, 3)].map(|mut scenario| {
        let sensor = scenario.client(ClientSpec::durable("sensor", Version::V5));
        let logger = scenario
            .client(ClientSpec { receive_max: Some(4), ..ClientSpec::durable("logger", Version::V5) });
        let filters = vec![Subscription::plain("a", QoS::AtLeastOnce)];
        scenario.step(at(3_000), logger, Action::Subscribe { filters, subscription_id: None });
        for number in 0..count {
            let publish = Action::Publish(PublishSpec::new("a", QoS::AtLeastOnce));
            scenario.step(at(5_000 + every_ms * number), sensor, publish);
        }
        scenario.phases.safety_ms = 15_000;
        (scenario, logger)
    })
}

/// The times of all `count` deliveries, without and with the budget.
fn deliveries(scenario: Scenario, count: usize) -> [Vec<Instant>; 2] {
    let mut paced = scenario.clone();
    paced.fault(0, 0, FaultKind::Configure { option: BrokerOption::LatencyBudget });
    [scenario, paced].map(|scenario| {
        let outcome = simulate(&scenario);
        let records = outcome.history.records.iter();
        let received =
            records.filter(|it| matches!(it.kind, EventKind::Received { packet: Packet::Publish(_), .. }));
        let times: Vec<Instant> = received.map(|record| record.at).collect();
        assert_eq!(times.len(), count);
        times
    })
}

#[test]
fn readings_are_delayed_within_the_budget() {
    for (scenario, _) in labs(50, 73) {
        let [plain, paced] = deliveries(scenario, 50);
        let delays = paced.iter().zip(plain).map(|(paced, plain)| paced.saturating_since(plain));
        let longest = delays.max().expect("there are deliveries");
        assert!((BUDGET / 10..=BUDGET).contains(&longest), "{longest:?}");
    }
}

#[test]
fn a_backlog_is_not_throttled() {
    for (mut scenario, logger) in labs(600, 5) {
        scenario.step(at(4_500), logger, Action::Drop);
        scenario.step(at(10_000), logger, Action::Connect { clean_start: None, node: None });
        let [plain, paced] = deliveries(scenario, 600).map(|times| {
            assert!(times[0] >= Instant::from_millis(10_000), "the logger was offline");
            times[599].saturating_since(times[0])
        });
        assert!(paced <= plain * 5 / 4 + BUDGET, "{paced:?} against {plain:?}");
    }
}
