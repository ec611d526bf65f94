//! Records MQTT messages in an SQLite database, and exports them.

mod database;
pub mod export;
