//! Runs a sans-IO state machine on the engine, with clients that send requests and wait for answers.

mod api;
mod backend;
mod clients;
mod destructor;
mod driver;
mod history;
mod invocation;
mod io;
mod monitor;
mod plan;
mod process;
mod timers;
pub(crate) mod transcript;
mod violation;

pub use api::{Client, Input, Machine, ProcessError, RequestId, SyncId};
pub use history::{Event, History, Operation, Record};
pub use io::Io;
pub use monitor::Cluster;
pub use violation::Violation;

#[cfg(feature = "turmoil")]
pub(crate) use {backend::SimulationBackend, invocation::MachineInvocation, violation::panic_location};

pub(crate) use driver::{CampaignSetup, RunOptions, RunOutcome, run, run_with_injector};
pub(crate) use invocation::{InvocationCause, StateFields};
pub(crate) use monitor::{BuiltInInvariant, InvariantFailure, LivenessCondition, StateInvariant};
pub(crate) use plan::{PlannedRequest, RequestTime, RunPlan};
pub(crate) use violation::without_values;
