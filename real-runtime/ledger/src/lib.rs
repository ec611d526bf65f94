//! The outcome ledger: judges a run by its results for the user, after all faults have healed.
//!
//! 1. Each acknowledged reading has reached every session and group that it was owed to ([`DeliveryLedger`]).
//! 2. Each device that died is shown as offline, and each connected one as online ([`PresenceLedger`]).
//! 3. Each device that keeps trying is connected ([`PresenceLedger`]).
//!
//! The ledger knows only the clients' histories, the configuration and the injected faults. It has no input
//! for the broker's own reports, so a drop reason excuses nothing, and it shares no code with the broker.
//! [`LossExemption`] lists every excuse. Times count from the start of the run.

mod consumer;
mod devices;
mod readings;
mod sequence;
#[cfg(test)]
mod tests;

pub use consumer::{FinalSessionState, SubscriberLog, Subscription};
pub use devices::{DeviceState, MisreportedDevice, PresenceEvent, PresenceLedger};
pub use readings::{DeliveryLedger, DeliveryTotals, LossExemption, MissingDelivery, QueueLimits, Reading};
pub use sequence::{ArrivalOrder, SequenceTracker};
