//! Alerts for the administrator. Each alert is reported once when it fires and once when it is
//! resolved.
//!
//! ```text
//!   node, disk, certificate ─► rules: conditions ─► tracker: state changes ─► log, MQTT, delivery
//! ```
//! Each node evaluates the rules independently. A condition that all members observe, such as a
//! node being down, is reported by the reachable node with the lowest ID.

mod delivery;
mod destination;
mod email;
mod notification;
mod rules;
mod test_alert;
mod watch;
mod webhook;

pub(crate) use test_alert::AlertTestReport;
pub use test_alert::send_test_alert;
pub use watch::watch;
