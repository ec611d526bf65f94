//! The configuration, the types of the admin API and the text formats that the node and the commands
//! share. No code here runs for each message.
//!
//! **Internal to Quorate,** and not covered by the compatibility promise.

#![allow(missing_docs, reason = "most items are public only for the other crates of the workspace")]

pub mod address;
pub mod admin_types;
pub mod backup_directory;
pub mod calendar;
pub mod chart;
pub mod config;
pub mod duration;
pub mod ending_groups;
pub mod error;
pub mod escape;
pub mod help;
pub mod mosquitto_conf;
pub mod noun;
pub mod output;
pub mod quantity;
pub mod retention;
pub mod secret;
pub mod sliced_writer;
pub mod svg;
pub mod table;
pub mod text_file;
pub mod toml_depth;
pub mod version;

pub use broker_core::internal::topic::filter_sets;
