//! The `quorate` command line.
//!
//! Each subcommand has a module with its clap definition (`Options`) and its entry point (`execute`). This
//! module only assembles the definitions and dispatches. The doc comments of options are their help texts.

#[cfg(not(madsim))]
mod add_sensor;
#[cfg(not(madsim))]
mod archive;
mod backup;
mod bench;
mod certs;
mod check;
mod completions;
mod config;
#[cfg(not(madsim))]
mod deploy;
mod dev;
#[cfg(not(madsim))]
mod export;
mod health;
pub mod import_acl;
pub mod import_mosquitto;
mod install;
mod invite;
mod join;
mod man;
mod members;
mod passwd;
mod prepare;
#[cfg(not(madsim))]
mod recorder;
mod serve;
mod top;

// Helper modules that several subcommands share.
mod admin;
mod advice;
mod args;
mod blocking;
pub mod build_profile;
mod invitation;
mod node_selector;
mod operator_client;
mod saved_connection;

#[cfg(test)]
mod tests;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use quorate_common::error::Failure;
use quorate_common::help;
use quorate_server::serve::ServeArgs;
use quorate_server::{output, runtime};

const EXAMPLES: &str = "\
    Examples:\n  quorate                                          run a local trial cluster\n  \
    quorate deploy lab HOST1 HOST2 HOST3             install a cluster over SSH\n  \
    quorate add-sensor lab freezer                   create a sensor's login and program\n  \
    export QUORATE_CONNECTION=lab/connection.toml    select that cluster\n  \
    quorate top                                      watch it\n  \
    quorate help members                             show the options of a command";

/// The headings in `--help`, each with its first subcommand.
const HEADINGS: [(&str, &str); 8] = [
    ("Set up and maintain hosts over SSH", "deploy"),
    ("Run nodes by hand", "dev"),
    ("Watch and maintain a cluster", "top"),
    ("Devices and messages", "devices"),
    ("Keep and export readings", "archive"),
    ("Control access on a running cluster", "users"),
    ("Write local files", "passwd"),
    ("Tools", "bench"),
];

/// An MQTT broker, standalone or clustered. Without a command, runs a local three-node trial cluster.
#[derive(Parser)]
#[command(name = "quorate", version, verbatim_doc_comment, after_help = EXAMPLES)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

/// The subcommands, in the order of `--help`.
#[derive(Subcommand)]
pub(crate) enum Command {
    #[cfg(not(madsim))]
    Deploy(deploy::create::CreateOptions),
    #[cfg(not(madsim))]
    Upgrade(deploy::rolling::UpgradeOptions),
    #[cfg(not(madsim))]
    Configure(deploy::configure::ConfigureOptions),
    #[cfg(not(madsim))]
    Renew(deploy::renew::RenewOptions),
    #[cfg(not(madsim))]
    Reboot(deploy::rolling::RebootOptions),
    #[cfg(not(madsim))]
    AddHost(deploy::joining::AddOptions),
    #[cfg(not(madsim))]
    ReplaceHost(deploy::joining::ReplaceOptions),
    #[cfg(not(madsim))]
    AddSensor(add_sensor::AddSensorOptions),
    Dev(dev::DevOptions),
    Prepare(prepare::PrepareOptions),
    Install(install::InstallOptions),
    Serve(ServeArgs),
    Config(config::ConfigOptions),
    Check(check::CheckOptions),
    Invite(invite::InviteOptions),
    Join(join::JoinOptions),
    Top(top::TopOptions),
    Health(health::HealthOptions),
    Alerts(admin::alerts::AlertsOptions),
    Members(members::MembersOptions),
    Backup(backup::BackupOptions),
    Restore(backup::restore::RestoreOptions),
    Devices(admin::traffic::devices::DevicesOptions),
    Topics(admin::traffic::topics::TopicsOptions),
    Trace(admin::traffic::trace::TraceOptions),
    Clients(admin::traffic::clients::ClientsOptions),
    Sessions(admin::traffic::sessions::SessionsOptions),
    Retained(admin::traffic::retained::RetainedOptions),
    Publish(admin::traffic::publish::PublishOptions),
    Bridges(admin::traffic::bridges::BridgesOptions),
    #[cfg(not(madsim))]
    Archive(archive::ArchiveOptions),
    #[cfg(not(madsim))]
    Export(export::ExportOptions),
    #[cfg(not(madsim))]
    Recorder(recorder::RecorderArgs),
    Users(admin::access::users::UsersOptions),
    Acl(admin::access::acl::AclOptions),
    Bans(admin::access::bans::BansOptions),
    Revocations(admin::access::revocations::RevocationsOptions),
    Limits(admin::access::limits::LimitsOptions),
    Passwd(passwd::PasswdOptions),
    Certs(certs::CertsOptions),
    ImportMosquitto(import_mosquitto::ImportMosquittoOptions),
    ImportAcl(import_acl::ImportAclOptions),
    Bench(bench::BenchOptions),
    Completions(completions::CompletionsOptions),
    Man(man::ManOptions),
    #[cfg(not(madsim))]
    #[command(hide = true)]
    HostStep(deploy::host_step::HostStepOptions),
}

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
    quorate_common::version::set(version);
    match parse(command().version(version)) {
        Ok(cli) => dispatch(&cli),
        Err(error) => Err(advice::for_usage_error(&error).unwrap_or_else(|| error.exit())),
    }
}

/// Defines the whole command line.
pub(crate) fn command() -> clap::Command {
    let root = Cli::command();
    let commands: Vec<(&str, String)> = (root.get_subcommands().filter(|it| !it.is_hide_set()))
        .map(|it| (it.get_name(), it.get_about().map(ToString::to_string).unwrap_or_default()))
        .collect();
    let template = help::template(&commands, &HEADINGS);
    root.max_term_width(help::WIDTH).help_template(template)
}

/// Parses the process arguments with `definition`, which comes from [`command`].
pub(crate) fn parse(definition: clap::Command) -> Result<Cli, clap::Error> {
    Cli::from_arg_matches_mut(&mut definition.try_get_matches()?)
}

/// Runs the subcommand, or `quorate dev` with its defaults if there is none.
pub(crate) fn dispatch(cli: &Cli) -> Result<(), Failure> {
    let Some(subcommand) = &cli.command else { return dev::execute_default() };
    match subcommand {
        #[cfg(not(madsim))]
        Command::Deploy(options) => deploy::create::execute(options),
        #[cfg(not(madsim))]
        Command::Upgrade(options) => deploy::rolling::upgrade(options),
        #[cfg(not(madsim))]
        Command::Configure(options) => deploy::configure::execute(options),
        #[cfg(not(madsim))]
        Command::Renew(options) => deploy::renew::execute(options),
        #[cfg(not(madsim))]
        Command::Reboot(options) => deploy::rolling::reboot(options),
        #[cfg(not(madsim))]
        Command::AddHost(options) => deploy::joining::add(options),
        #[cfg(not(madsim))]
        Command::ReplaceHost(options) => deploy::joining::replace(options),
        #[cfg(not(madsim))]
        Command::AddSensor(options) => add_sensor::execute(options),
        Command::Dev(options) => dev::execute(options),
        Command::Prepare(options) => {
            prepare::execute(options).inspect(|()| build_profile::note_unless_release())
        }
        Command::Install(options) => {
            install::execute(options).inspect(|()| build_profile::note_unless_release())
        }
        Command::Serve(options) => serve::execute(options),
        Command::Config(options) => config::execute(options),
        Command::Check(options) => check::execute(options),
        Command::Invite(options) => invite::execute(options),
        Command::Join(options) => join::execute(options),
        Command::Top(options) => top::execute(options),
        Command::Health(options) => health::execute(options),
        Command::Alerts(options) => admin::alerts::execute(options),
        Command::Members(options) => members::execute(options),
        Command::Backup(options) => backup::execute(options),
        Command::Restore(options) => backup::restore::execute(options),
        Command::Devices(options) => admin::traffic::devices::execute(options),
        Command::Topics(options) => admin::traffic::topics::execute(options),
        Command::Trace(options) => admin::traffic::trace::execute(options),
        Command::Clients(options) => admin::traffic::clients::execute(options),
        Command::Sessions(options) => admin::traffic::sessions::execute(options),
        Command::Retained(options) => admin::traffic::retained::execute(options),
        Command::Publish(options) => admin::traffic::publish::execute(options),
        #[cfg(not(madsim))]
        Command::Recorder(options) => recorder::execute(options),
        Command::Bridges(options) => admin::traffic::bridges::execute(options),
        #[cfg(not(madsim))]
        Command::Archive(options) => archive::execute(options),
        #[cfg(not(madsim))]
        Command::Export(options) => export::execute(options),
        Command::Users(options) => admin::access::users::execute(options),
        Command::Acl(options) => admin::access::acl::execute(options),
        Command::Bans(options) => admin::access::bans::execute(options),
        Command::Revocations(options) => admin::access::revocations::execute(options),
        Command::Limits(options) => admin::access::limits::execute(options),
        Command::Passwd(options) => passwd::execute(options),
        Command::Certs(options) => certs::execute(options),
        Command::ImportMosquitto(options) => import_mosquitto::execute(options),
        Command::ImportAcl(options) => import_acl::execute(options),
        Command::Bench(options) => bench::execute(options),
        Command::Completions(options) => {
            completions::execute(options, command());
            Ok(())
        }
        Command::Man(options) => man::execute(options, command()),
        #[cfg(not(madsim))]
        Command::HostStep(options) => deploy::host_step::execute(options),
    }
}
