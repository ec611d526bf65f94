//! Records MQTT messages in an SQLite database, and exports them. [`archive`] is the file that a node keeps.
//!
//! The recorder has two threads, so that it reads and pings while a commit is slow or fails:
//!
//! ```text
//! broker --PUBLISH--> session --batch------> writer --> database
//!        <--PUBACK---         <--committed--
//! ```
//!
//! `session`, `redelivery` and `failover` are sans-IO. `driver` connects them to the socket and the writer.
//!
//! **Internal to Quorate.** Only the commands and the schema are covered by the compatibility promise.

pub mod archive;
mod connection;
mod database;
mod driver;
pub mod export;
mod failover;
mod import;
mod lenient_publish;
mod login;
mod read_only;
mod record;
mod redelivery;
mod session;
mod sqlite_files;
mod status;
mod writer;

pub use database::{Database, DatabaseError, copy_database, give_to_owner, last_message_id, rotate_database};
pub use driver::{RecorderOptions, run_recorder};
pub use import::csv_file::{CsvOptions, CsvSource, CsvSummary};
pub use import::{ImportSource, ImportedFile};
pub use login::{BrokerUrl, Login, LoginOutcome};
