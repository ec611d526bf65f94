//! Client profiles: how an MQTT library detects a silent node, and which readings it keeps meanwhile.
//!
//! `docs/report/method.md` compares each profile with its real library.

use super::layout::Experiment;
use serde::Deserialize;
use sim::history::ClientIndex;
use sim::measure::ClientLibrary;
use sim::scenario::Backoff;

/// A client library with its default settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ClientProfile {
    /// Paho for Python 2.1.
    #[default]
    PahoPython,
    /// The asynchronous client of Paho for C 1.3.12, with automatic reconnects.
    PahoC,
    /// MQTT.js 5.
    MqttJs,
    /// No particular library. It pings early, and drops its unacknowledged messages with its session.
    Generic,
}

impl ClientProfile {
    /// The longest time from a node's failure until the client closes its connection. The keep-alive must
    /// not be 0.
    pub(crate) fn detection_ms(self, keep_alive_s: u16) -> u64 {
        let percent = |percent: u64| u64::from(keep_alive_s) * percent * 10;
        match self.library() {
            Some(library) => percent(100 + u64::from(library.ping_timeout_percent)),
            None => percent(75) + self.connect_timeout_ms(),
        }
    }

    /// Whether the library pings in each keep-alive period even if packets flow in both directions.
    pub(crate) fn pings_periodically(self) -> bool {
        self.library().is_some_and(|library| library.pings_periodically)
    }

    fn library(self) -> Option<ClientLibrary> {
        let (pings_periodically, ping_timeout_percent, buffers_qos, resends_without_session) = match self {
            ClientProfile::PahoPython => (true, 100, [false, true, true], true),
            ClientProfile::PahoC => (false, 150, [false; 3], false),
            ClientProfile::MqttJs => (false, 50, [true; 3], true),
            ClientProfile::Generic => return None,
        };
        Some(ClientLibrary { pings_periodically, ping_timeout_percent, buffers_qos, resends_without_session })
    }

    fn connect_timeout_ms(self) -> u64 {
        match self {
            ClientProfile::PahoPython | ClientProfile::Generic => 5_000,
            ClientProfile::PahoC | ClientProfile::MqttJs => 30_000,
        }
    }
}

impl Experiment {
    /// Makes `client` behave like the library of `profile`.
    pub(crate) fn set_profile(&mut self, client: ClientIndex, profile: ClientProfile) {
        let (first_ms, max_ms, inflight_max) = match profile {
            ClientProfile::PahoPython => (1_000, 120_000, 20),
            ClientProfile::PahoC => (1_000, 60_000, u16::MAX),
            ClientProfile::MqttJs => (1_000, 1_000, u16::MAX),
            ClientProfile::Generic => (500, 10_000, 16),
        };
        let conduct = &mut self.scenario.clients[client.index()].conduct;
        (conduct.backoff, conduct.inflight_max) = (Backoff { first_ms, max_ms }, inflight_max);
        conduct.patience_ms = profile.connect_timeout_ms();
        match profile.library() {
            Some(library) => self.environment.libraries.insert(client, library),
            None => self.environment.libraries.remove(&client),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientProfile, Experiment};
    use crate::study::experiment::{
        ComparedArchitecture, CpuCosts, FaultClass, FaultTarget, READY_MS, periodic,
    };
    use broker_core::time::Instant;
    use sim::history::{QoS, Version};
    use sim::scenario::{ClientSpec, RandomRange};

    /// A clean sensor with a keep-alive of 10 s loses its node after 4 s. Returns the second of its next
    /// connection, and whether a node has acknowledged all its readings.
    fn failover(profile: ClientProfile) -> (u64, bool) {
        let at = |ms: u64| Instant::from_millis(READY_MS + ms);
        let flooding = ComparedArchitecture::named("flooding").expect("it exists");
        let mut experiment = Experiment::local(flooding, 2, CpuCosts::default(), 0, READY_MS + 35_000);
        let topic = Some("lab/t".to_owned());
        let spec = ClientSpec {
            nodes: experiment.assign_nodes(0),
            connect_at: Some(at(0)),
            keep_alive_s: 10,
            workload: Some(periodic(
                topic,
                QoS::AtLeastOnce,
                16,
                RandomRange::exactly(1_000),
                at(0)..at(35_000),
            )),
            ..ClientSpec::clean("sensor", Version::V5)
        };
        let sensor = experiment.client(0, spec);
        experiment.set_profile(sensor, profile);
        experiment.inject(
            FaultClass::NodeLost,
            &FaultTarget { nodes: experiment.map.nodes().collect(), site: 0 },
            READY_MS + 4_500,
            READY_MS + 35_000,
        );
        let log = experiment.run().expect("the run ends").clients.swap_remove(sensor.index());
        let accepted = log.messages.iter().filter(|message| message.accepted.is_some()).count();
        (log.connections[1].0.saturating_since(at(0)).as_secs(), accepted == 34)
    }

    #[test]
    fn libraries_differ_in_detection_and_resending() {
        assert_eq!(failover(ClientProfile::PahoPython), (21, true));
        assert_eq!(failover(ClientProfile::MqttJs), (20, true));
        assert_eq!(failover(ClientProfile::PahoC), (30, false));
        assert!(!failover(ClientProfile::Generic).1);
    }
}
