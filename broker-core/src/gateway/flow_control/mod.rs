//! Backpressure, rate limiting and load shedding.

pub(crate) mod backpressure;
pub(crate) mod memory_pressure;
pub(crate) mod pause_reasons;
pub(crate) mod rate_limiter;
pub(crate) mod token_bucket;
