//! Counters, `$SYS` statistics, packet traces and monitoring views.

pub(crate) mod client_errors;
pub(crate) mod counters;
pub(crate) mod latency_sampler;
pub(crate) mod packet_trace;
pub(crate) mod sys_mosquitto;
pub(crate) mod sys_report;
pub(crate) mod trace_buffer;
pub(crate) mod view;
