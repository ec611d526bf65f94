//! Builds the options of a bridge or alert destination from a configuration file and command-line flags.

use crate::commands::admin::api::AdminOptions;
use quorate_common::admin_types::to_json;
use quorate_common::config::ConfigSource;
use quorate_common::config::definitions::OptionMap;
use quorate_common::error::Failure;
use serde::Serialize;
use serde_json::Value;
use std::path::Path;

/// The configuration file to read the options from: `--from-file`, or else `--config`. `--config` is not used
/// if the flags alone define all options (`are_complete`).
pub(super) fn source_path<'a>(
    from_file: Option<&'a Path>,
    admin: &'a AdminOptions,
    are_complete: bool,
) -> Option<&'a Path> {
    from_file.or(admin.connection.config.as_deref().filter(|_| !are_complete))
}

/// Refuses the TOML table `key` if it refers to an unset environment variable. The variable may be set on the
/// nodes, and storing the default would override its value on all of them.
pub(super) fn require_variables(source: &ConfigSource, key: &str) -> Result<(), Failure> {
    source.unset_variable(key).map_or(Ok(()), |name| {
        Err(Failure::usage(format!(
            "`{key}` refers to the environment variable {name}, which is not set here; set it to the nodes' \
             value, or to an empty value to store the default"
        )))
    })
}

/// Sets an option for each field of the struct `flags` that has a value.
pub(super) fn apply_flags(options: &mut OptionMap, flags: &impl Serialize) {
    let Value::Object(flags) = to_json(flags) else { unreachable!("a struct is serialized as an object") };
    options.extend(flags.into_iter().filter(|(_, value)| !value.is_null()));
}
