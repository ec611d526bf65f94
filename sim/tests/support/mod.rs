//! Fixtures that several tests share.

pub(crate) mod peers;
pub(crate) mod storm;
pub(crate) mod wal;
