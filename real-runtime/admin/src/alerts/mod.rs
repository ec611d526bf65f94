//! Alerts for the administrator. Each alert is reported when it fires, when it becomes worse, and when it is
//! resolved.
//!
//! ```text
//!   core and host ─► rules: conditions ─► tracker: state changes ─► log, MQTT, delivery, history
//! ```
//! Each node evaluates the rules independently. A condition that all members observe, such as a
//! node being down, is reported by the reachable node with the lowest ID. If the reporter's file
//! lacks a destination, another member relays the alert.

mod delivery;
mod destination;
mod email;
mod encoded_words;
mod history_file;
mod host;
mod inherited;
mod notification;
mod notifiers;
mod open_alerts;
mod relay;
mod rules;
mod silence;
mod test_alert;
mod watch;
mod webhook;

pub use destination::check_destinations;
pub use history_file::HistoryLock;
pub(crate) use host::clock_offsets;
pub(crate) use test_alert::test_destinations;
pub use test_alert::{AlertTestReport, send_test_alert};
pub use watch::watch;
