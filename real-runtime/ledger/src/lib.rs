//! The outcome ledger: judges a run by its results for the user, after all faults have healed.
//!
//! 1. Each acknowledged reading has reached every session and group that it was owed to ([`Readings`]).
//! 2. Each device that died is shown as offline, and each connected one as online ([`Devices`]).
//! 3. Each device that keeps trying is connected ([`Devices`]).
//!
//! The ledger knows only the clients' histories, the configuration and the injected faults. It has no input
//! for the broker's own reports, so a drop reason excuses nothing, and it shares no code with the broker.
//! [`Exception`] lists every excuse. Times count from the start of the run.

mod consumer;
mod devices;
mod readings;
mod sequence;
#[cfg(test)]
mod tests;

pub use consumer::{Consumer, Fate, Subscription};
pub use devices::{DeviceState, Devices, Misreport, PresenceEvent};
pub use readings::{Balance, Exception, Loss, QueueLimits, Reading, Readings};
pub use sequence::{Arrival, Sequence};
