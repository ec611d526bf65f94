//! Markers and buggify points, which let the simulator aim faults at the core and steer it into rare
//! paths.
//!
//! - `marker!(Name)` reports that the core is in the middle of an operation, or on a rare path.
//!   `marker!(Name, if condition)` does so only if the condition holds. A marker changes nothing.
//! - `buggify!(Name)` is true if the simulator wants the core to take a path that is legal but rare.
//!   The broker must be correct for every sequence of results.
//! - `threshold!(Name, VALUE)` is `VALUE`, unless the simulator has lowered it for the whole run.
//! - `count_variant!(value)` reports the variant of a log operation, WAL record, peer frame or command.
//! - `audit!(check)` evaluates a `Result<(), String>` that checks volatile state, and reports an error to
//!   the simulator. The check must change nothing.
//!
//! Only the crate `sim` enables the cargo feature `simulation`. Without that feature, markers and
//! audits generate no code, `buggify!` is the constant `false`, and `threshold!` is its value. With it, all
//! are inert on every thread that runs no simulation. See `docs/internals/simulation.md`.

#[cfg(feature = "simulation")]
macro_rules! marker {
    ($name:ident) => {
        $crate::markers::reach($crate::markers::Marker::$name)
    };
    ($name:ident, if $condition:expr) => {
        if $condition {
            marker!($name);
        }
    };
}

#[cfg(not(feature = "simulation"))]
macro_rules! marker {
    ($name:ident) => {};
    ($name:ident, if $condition:expr) => {
        // The closure is never called. It keeps the condition's variables in use.
        let _ = || $condition;
    };
}

#[cfg(feature = "simulation")]
macro_rules! count_variant {
    ($value:expr) => {
        $crate::markers::CoveredEnum::count($value)
    };
}

#[cfg(not(feature = "simulation"))]
macro_rules! count_variant {
    ($value:expr) => {
        let _ = $value;
    };
}

#[cfg(feature = "simulation")]
macro_rules! buggify {
    ($name:ident) => {
        $crate::markers::is_buggified($crate::markers::BuggifyPoint::$name)
    };
}

#[cfg(not(feature = "simulation"))]
macro_rules! buggify {
    ($name:ident) => {
        false
    };
}

#[cfg(feature = "simulation")]
macro_rules! threshold {
    ($name:ident, $value:expr) => {
        $crate::markers::threshold($crate::markers::Threshold::$name, $value)
    };
}

#[cfg(not(feature = "simulation"))]
macro_rules! threshold {
    ($name:ident, $value:expr) => {
        $value
    };
}

#[cfg(feature = "simulation")]
macro_rules! audit {
    ($check:expr) => {
        $crate::markers::audit(|| $check)
    };
}

#[cfg(not(feature = "simulation"))]
macro_rules! audit {
    ($check:expr) => {{
        // The closure is never called. It keeps the check in use.
        let _ = || -> Result<(), String> { $check };
    }};
}

#[cfg(feature = "simulation")]
mod election_timeout;
// Declared after the macros, which the tests of `hooks` use.
#[cfg(feature = "simulation")]
mod hooks;
#[cfg(feature = "simulation")]
#[macro_use]
mod names;
#[cfg(feature = "simulation")]
mod thresholds;

#[cfg(feature = "simulation")]
pub(crate) use election_timeout::election_ticks;
#[cfg(feature = "simulation")]
pub use election_timeout::with_election_ticks;
#[cfg(feature = "simulation")]
pub(crate) use hooks::{
    CoveredEnum, audit, is_buggified, probe, probe_backlog, probe_state, reach, reach_variant,
};
#[cfg(feature = "simulation")]
pub use hooks::{HooksGuard, SimulationHooks, install};
#[cfg(feature = "simulation")]
pub use names::{BuggifyPoint, Marker};
#[cfg(feature = "simulation")]
pub(crate) use thresholds::threshold;
#[cfg(feature = "simulation")]
pub use thresholds::{Threshold, ThresholdGuard, lower_thresholds};
