//! Fixtures that several tests share.

pub(crate) mod peers;
pub(crate) mod random_scenario;
pub(crate) mod simulation;
pub(crate) mod wal;
