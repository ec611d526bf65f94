//! Builds the options of a bridge or alert destination from a configuration file and command-line flags.

use clap::{Arg, ArgMatches};
use quorate_common::config::Source;
use quorate_common::config::definitions::OptionMap;
use quorate_common::error::Failure;
use serde_json::Value;
use std::path::{Path, PathBuf};

/// The `--from-file FILE` option.
pub(super) fn from_file_arg(help: &'static str) -> Arg {
    Arg::new("from-file")
        .long("from-file")
        .value_name("FILE")
        .value_parser(clap::value_parser!(PathBuf))
        .help(help)
}

/// The configuration file to read the options from: `--from-file`, or else `--config`. `--config` is not used
/// if the flags alone define all options (`are_complete`).
pub(super) fn source_path(matches: &ArgMatches, are_complete: bool) -> Option<&Path> {
    let config = matches.get_one::<PathBuf>("config").filter(|_| !are_complete);
    matches.get_one::<PathBuf>("from-file").or(config).map(PathBuf::as_path)
}

/// Refuses the TOML table `key` if it refers to an unset environment variable. The variable may be set on the
/// nodes, and storing the default would override its value on all of them.
pub(super) fn require_variables(source: &Source, key: &str) -> Result<(), Failure> {
    source.unset_variable(key).map_or(Ok(()), |name| {
        Err(Failure::usage(format!(
            "`{key}` refers to the environment variable {name}, which is not set here; set it to the nodes' \
             value, or to an empty value to store the default"
        )))
    })
}

/// Sets the options of those `flags` that are given. A flag is named like its option, with hyphens.
pub(super) fn apply_flags(options: &mut OptionMap, matches: &ArgMatches, flags: &[&str]) {
    for flag in flags {
        options.extend(
            matches.get_one::<String>(flag).map(|value| (flag.replace('-', "_"), value.clone().into())),
        );
    }
}

/// Sets the list `option` to the values of the repeatable `flag`, if it is given.
pub(super) fn apply_list(options: &mut OptionMap, matches: &ArgMatches, flag: &str, option: &str) {
    let values = matches.get_many::<String>(flag).map(|values| values.cloned().collect::<Value>());
    options.extend(values.map(|values| (option.to_owned(), values)));
}
