//! Runs a [`campaign`] of many seeds on one of the [`engines`], starting with the known [`regressions`].

pub mod campaign;
#[cfg(not(madsim))]
pub(crate) mod connection;
#[cfg(not(madsim))]
pub(crate) mod demo;
pub mod engines;
pub(crate) mod merge;
pub mod mutation;
pub mod regressions;
pub(crate) mod report;
