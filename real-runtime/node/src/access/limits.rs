//! The `[protection]` options that can change at run time. A replicated value overrides the
//! configuration file of every member.

use super::SettingUpdate;
use super::stored::{decode, encode};
use broker_core::internal::admin::Settings;
use quorate_common::config::ProtectionOptions;

pub(crate) const PREFIX: &str = "limit/";

/// One option of `[protection]`.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    pub name: &'static str,
    field: fn(&mut ProtectionOptions) -> &mut u32,
}

/// All run-time limits, sorted by name.
pub const ALL: [Limit; 4] = [
    Limit { name: "bytes_per_second_max", field: |options| &mut options.bytes_per_second_max },
    Limit { name: "connections_per_address_max", field: |options| &mut options.connections_per_address_max },
    Limit { name: "connects_per_second_max", field: |options| &mut options.connects_per_second_max },
    Limit { name: "publishes_per_second_max", field: |options| &mut options.publishes_per_second_max },
];

impl Limit {
    /// Finds a limit by its name, with or without the prefix `protection.`.
    pub fn named(name: &str) -> Option<Self> {
        ALL.into_iter().find(|limit| limit.name == name.strip_prefix("protection.").unwrap_or(name))
    }

    pub fn value_in(self, options: &ProtectionOptions) -> u32 {
        *(self.field)(&mut options.clone())
    }

    /// The replicated value, if there is one.
    pub fn replicated(self, settings: &Settings) -> Option<u32> {
        let key = self.key();
        decode(&key, settings.get(&key)?)
    }

    /// The entry that sets or removes the replicated value.
    pub fn set(self, value: Option<u32>) -> SettingUpdate {
        (self.key(), value.as_ref().map(encode))
    }

    fn key(self) -> String {
        format!("{PREFIX}{}", self.name)
    }
}

/// The options of the configuration `file`, overridden by the replicated values.
pub(crate) fn effective(file: &ProtectionOptions, settings: &Settings) -> ProtectionOptions {
    let mut options = file.clone();
    for limit in ALL {
        if let Some(value) = limit.replicated(settings) {
            *(limit.field)(&mut options) = value;
        }
    }
    options
}
