//! Alerts for the administrator. The core's state machine decides on all notifications, and this module supplies its
//! conditions, files, messages and destinations.
//!
//! ```text
//!   core and host ─► watch: rules ─► driver ◄─► Alerter ─► destinations, history, log, MQTT
//!                                      ▲──► files, other members
//! ```

mod destination;
mod destination_set;
mod driver;
mod email;
mod encoded_words;
mod files;
mod host;
mod notification;
mod rules;
mod silence;
mod test_alert;
mod value_quota;
mod values;
mod watch;
mod webhook;

pub use destination::check_destinations;
pub(crate) use driver::{AlertDriver, MemberTransport};
pub use files::SaveLock;
pub(crate) use host::clock_offsets;
pub(crate) use silence::silent_topics;
pub(crate) use test_alert::test_destinations;
pub use test_alert::{AlertTestReport, send_test_alert};
