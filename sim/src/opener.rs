//! Selects the broker core that the simulated nodes run.

use broker_core::time::Instant;
use broker_core::wal::Recovered;
use broker_core::{Broker, FeatureLevel, Federation, Setup};

/// A factory for the broker core of a node: the production core, or a core with a seeded bug.
#[doc(alias = "Factory")]
pub trait Opener {
    /// Opens a core.
    ///
    /// # Errors
    /// A message that says why the core cannot start from the recovered data.
    fn open(&self, setup: Setup, recovered: Recovered, now: Instant) -> Result<Box<dyn Broker>, String>;

    /// Opens a core that behaves like a binary whose newest feature level is `program`. An opener
    /// without feature levels ignores `program`.
    ///
    /// # Errors
    /// As [`Opener::open`].
    fn open_as(
        &self,
        program: FeatureLevel,
        setup: Setup,
        recovered: Recovered,
        now: Instant,
    ) -> Result<Box<dyn Broker>, String> {
        let _ = program;
        self.open(setup, recovered, now)
    }

    /// Opens a core that is part of a federation.
    ///
    /// # Errors
    /// As [`Opener::open`]. The default implementation reports that federation is not supported.
    fn open_federated(
        &self,
        federation: Federation,
        setup: Setup,
        recovered: Recovered,
        now: Instant,
    ) -> Result<Box<dyn Broker>, String> {
        let _ = (federation, setup, recovered, now);
        Err("it knows no federation".to_owned())
    }
}

impl<F> Opener for F
where
    F: Fn(Setup, Recovered, Instant) -> Result<Box<dyn Broker>, String>,
{
    fn open(&self, setup: Setup, recovered: Recovered, now: Instant) -> Result<Box<dyn Broker>, String> {
        self(setup, recovered, now)
    }
}

/// Opens the production core.
#[derive(Clone, Copy, Debug, Default)]
pub struct Production;

impl Opener for Production {
    fn open(&self, setup: Setup, recovered: Recovered, now: Instant) -> Result<Box<dyn Broker>, String> {
        self.open_as(FeatureLevel::NEWEST, setup, recovered, now)
    }

    fn open_as(
        &self,
        program: FeatureLevel,
        setup: Setup,
        recovered: Recovered,
        now: Instant,
    ) -> Result<Box<dyn Broker>, String> {
        let broker = broker_core::broker::open_as(program, setup, recovered, now);
        Ok(Box::new(broker.map_err(|error| error.to_string())?))
    }

    fn open_federated(
        &self,
        federation: Federation,
        setup: Setup,
        recovered: Recovered,
        now: Instant,
    ) -> Result<Box<dyn Broker>, String> {
        let broker = broker_core::broker::open_federated(federation, setup, recovered, now);
        Ok(Box::new(broker.map_err(|error| error.to_string())?))
    }
}
