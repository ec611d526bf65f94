//! Scenarios of one node that crashes, restarts or has a faulty disk.

pub(super) mod async_crash;
pub(super) mod backlog_fills_disk;
pub(super) mod bit_rot;
pub(super) mod crash_loop;
pub(super) mod disk_full;
pub(super) mod disk_space_recovery;
pub(super) mod expiring_backlog;
pub(super) mod expiry_over_restart;
pub(super) mod long_backlog;
pub(super) mod queued_at_crash;
pub(super) mod retained_power_loss;
pub(super) mod session_expiry_crash;
pub(super) mod shutdown;
pub(super) mod torn_tail;
pub(super) mod upgrade;
