//! The size limits of a scenario file. `docs/reference/scenario-files.md` states them.

pub(super) const FILE_BYTES_MAX: u64 = 4 << 20;
pub(super) const NODES_MAX: usize = 32;
pub(super) const CLIENTS_MAX: usize = 1_000;
pub(super) const STEPS_MAX: usize = 20_000;
pub(super) const FAULTS_MAX: usize = 1_000;
/// The most elements of any other list.
pub(super) const LIST_MAX: usize = 1_000;
pub(super) const STRING_BYTES_MAX: usize = 8 << 10;
pub(super) const PAYLOAD_BYTES_MAX: i128 = 1 << 20;
/// A simulated disk holds each segment in memory at its full size.
pub(super) const SEGMENT_BYTES_MAX: i128 = 4 << 20;
/// The longest `duration` and `recovery_timeout`.
pub(super) const PHASE_MS_MAX: i128 = 3_600_000;
/// The most simulator events that a run is expected to take. The simulator aborts a run at 5 million.
pub(super) const EVENTS_MAX: u64 = 4_000_000;
/// The most payload bytes that clients are expected to send and receive in one run.
pub(super) const TRAFFIC_BYTES_MAX: u64 = 512 << 20;
