//! Runs a [`campaign`] of many seeds on one of the [`engines`], starting with the known [`regressions`].

pub mod campaign;
pub mod engines;
pub mod regressions;
