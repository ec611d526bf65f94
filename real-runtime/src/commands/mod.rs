//! The `quorate` command line.
//!
//! Each subcommand has a module with its clap definition (`command`), its entry point (`execute`)
//! and, where it can be called as a library, its argument struct and `run`. This module only
//! assembles the definitions and dispatches.

mod backup;
mod bench;
pub mod certs;
pub mod check;
mod completions;
mod config;
pub mod dev;
mod health;
pub mod import_acl;
pub mod import_mosquitto;
pub mod invite;
pub mod join;
mod man;
pub mod members;
pub mod passwd;
pub mod prepare;
pub mod serve;
mod top;

// Helper modules that several subcommands share.
mod admin;
mod args;
mod invitation;
mod node_selector;
mod output;
mod runtime;

#[cfg(test)]
mod tests;

use clap::{ArgMatches, Command};
use quorate_common::error::Failure;

/// Maximum width of help text in characters, regardless of the terminal's width.
const HELP_WIDTH: usize = 100;

/// Parses the process arguments and runs the subcommand. Exits the process after `--help`,
/// `--version` or a usage error (status 2).
///
/// # Errors
/// If the subcommand fails.
pub fn run() -> Result<(), Failure> {
    run_with_version(env!("CARGO_PKG_VERSION"))
}

/// Like [`run`], with the text for `--version`. The binary supplies the commit, so that a new commit
/// does not recompile this library.
///
/// # Errors
/// If the subcommand fails.
pub fn run_with_version(version: &'static str) -> Result<(), Failure> {
    quorate_common::output::install_panic_hook();
    match command().version(version).try_get_matches() {
        Ok(matches) => dispatch(&matches),
        Err(error) => Err(import_mosquitto::advice_for(&error).unwrap_or_else(|| error.exit())),
    }
}

/// Defines the whole command line. `--help` lists the subcommands in this order.
pub(crate) fn command() -> Command {
    Command::new("quorate")
        .max_term_width(HELP_WIDTH)
        .version(env!("CARGO_PKG_VERSION"))
        .about("An MQTT broker, standalone or clustered. Without a command, runs a local three-node trial cluster.")
        .after_help(
            "Examples:\n  quorate                                  run a local trial cluster\n  \
             quorate passwd passwords alice           add a user\n  \
             quorate config > quorate.toml            create a configuration\n  \
             quorate serve --config quorate.toml      serve\n  \
             quorate members --config quorate.toml    list the cluster members\n  \
             quorate bench localhost:1883             measure a broker",
        )
        .subcommands([
            dev::command(),
            serve::command(),
            members::command(),
            backup::command(),
            backup::restore::command(),
            passwd::command(),
            admin::access::users::command(),
            admin::access::acl::command(),
            admin::access::bans::command(),
            admin::access::revocations::command(),
            admin::access::limits::command(),
            config::command(),
            top::command(),
            admin::traffic::clients::command(),
            admin::traffic::sessions::command(),
            admin::traffic::retained::command(),
            admin::traffic::publish::command(),
            admin::traffic::bridges::command(),
            health::command(),
            admin::alerts::command(),
            bench::command(),
            certs::command(),
            prepare::command(),
            invite::command(),
            join::command(),
            check::command(),
            import_acl::command(),
            import_mosquitto::command(),
            completions::command(),
            man::command(),
        ])
}

/// Runs the subcommand in `matches`, or `quorate dev` with its defaults if there is none.
pub(crate) fn dispatch(matches: &ArgMatches) -> Result<(), Failure> {
    let Some((name, matches)) = matches.subcommand() else { return dev::run(&dev::DevArgs::default()) };
    match name {
        "alerts" => admin::alerts::execute(matches),
        "backup" => backup::execute(matches),
        "restore" => backup::restore::execute(matches),
        "users" => admin::access::users::execute(matches),
        "acl" => admin::access::acl::execute(matches),
        "bans" => admin::access::bans::execute(matches),
        "revocations" => admin::access::revocations::execute(matches),
        "bridges" => admin::traffic::bridges::execute(matches),
        "limits" => admin::access::limits::execute(matches),
        "bench" => bench::execute(matches),
        "certs" => certs::execute(matches),
        "check" => check::execute(matches),
        "completions" => {
            completions::execute(matches, command());
            Ok(())
        }
        "config" => config::execute(matches),
        "dev" => dev::execute(matches),
        "health" => health::execute(matches),
        "import-acl" => import_acl::execute(matches),
        "import-mosquitto" => import_mosquitto::execute(matches),
        "invite" => invite::execute(matches),
        "join" => join::execute(matches),
        "man" => man::execute(matches, command()),
        "members" => members::execute(matches),
        "passwd" => passwd::execute(matches),
        "prepare" => prepare::execute(matches),
        "serve" => serve::execute(matches),
        "clients" => admin::traffic::clients::execute(matches),
        "sessions" => admin::traffic::sessions::execute(matches),
        "retained" => admin::traffic::retained::execute(matches),
        "publish" => admin::traffic::publish::execute(matches),
        "top" => top::execute(matches),
        _ => unreachable!("the subcommand `{name}` is defined but not dispatched"),
    }
}
