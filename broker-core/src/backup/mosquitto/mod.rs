//! Converts `mosquitto.db`, the persistence file of mosquitto 1.4 to 2.x, to a backup.
//!
//! Parse the file with [`Database::parse`], and pass the result to [`write_backup`].

mod convert;
mod database;
mod fields;
mod warnings;

pub use convert::{BridgeSession, ConversionOptions, write_backup};
pub use database::{Database, MAGIC, RequiredLimits, SessionImport};
pub use fields::DatabaseError;
