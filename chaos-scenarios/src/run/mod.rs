//! Runs a [`campaign`] of many seeds on one of the [`engines`], starting with the known [`regressions`].

pub mod campaign;
#[cfg(not(madsim))]
#[doc(hidden)]
pub mod connection;
#[cfg(not(madsim))]
#[doc(hidden)]
pub mod demo;
pub mod engines;
#[doc(hidden)]
pub mod merge;
#[doc(hidden)]
pub mod mutation;
pub mod regressions;
#[doc(hidden)]
pub mod report;
