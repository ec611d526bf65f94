//! Seeded bugs that wrap the core and can be enabled at run time, to demonstrate how a bug is found and
//! explained. Seeded bugs inside the core are the patches in `chaos-scenarios/seeded-bugs`.

use broker_core::broker::OpenOptions;
use broker_core::time::Instant;
use broker_core::wal::Recovered;
use broker_core::{Broker, Input, Output, RoutingPolicy, Setup};
use serde::{Deserialize, Serialize};
use sim::{BrokerFactory, CoreFactory};

/// The seeded bug that is enabled in every node of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeededBug {
    /// The unmodified production core.
    #[default]
    None,
    /// The core is told that a write is durable as soon as it issues the write.
    EarlyAcknowledgement,
    /// Flooding nodes also forward the messages that they receive from peers, as broker bridges do.
    PassedOn,
}

impl SeededBug {
    /// All variants.
    pub(crate) const ALL: [SeededBug; 3] =
        [SeededBug::None, SeededBug::EarlyAcknowledgement, SeededBug::PassedOn];

    /// Its name on the command line.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            SeededBug::None => "none",
            SeededBug::EarlyAcknowledgement => "early-acknowledgement",
            SeededBug::PassedOn => "passed-on",
        }
    }
}

impl BrokerFactory for SeededBug {
    fn open(
        &self,
        mut options: OpenOptions,
        setup: Setup,
        recovered: Recovered,
        now: Instant,
    ) -> Result<Box<dyn Broker>, String> {
        if let Some(federation) = &mut options.federation
            && *self == SeededBug::PassedOn
            && federation.policy == RoutingPolicy::Flooding
        {
            federation.policy = RoutingPolicy::Bridges;
        }
        Ok(self.wrap(CoreFactory.open(options, setup, recovered, now)?, now))
    }

    /// The monitor would report each early acknowledgement, even one that loses nothing.
    fn is_monitored(&self) -> bool {
        *self != SeededBug::EarlyAcknowledgement
    }
}

impl SeededBug {
    fn wrap(self, core: Box<dyn Broker>, now: Instant) -> Box<dyn Broker> {
        match self {
            SeededBug::None | SeededBug::PassedOn => core,
            SeededBug::EarlyAcknowledgement => Box::new(EarlyAckBroker { core, now }),
        }
    }
}

/// A core that does not wait for its disk.
struct EarlyAckBroker {
    core: Box<dyn Broker>,
    now: Instant,
}

#[deny(clippy::missing_trait_methods, reason = "a default method would be a second bug")]
impl Broker for EarlyAckBroker {
    fn handle(&mut self, now: Instant, input: Input) {
        self.now = now;
        if !matches!(input, Input::Persisted { .. }) {
            self.core.handle(now, input);
        }
    }

    fn drain(&mut self, out: &mut Vec<Output>) {
        loop {
            let before = out.len();
            self.core.drain(out);
            let last = out[before..].iter().rev().find_map(|output| match output {
                Output::Persist { write, .. } => Some(*write),
                _ => None,
            });
            let Some(write) = last else { return };
            self.core.handle(self.now, Input::Persisted { write });
        }
    }

    sim::forward_broker!(core);
}
