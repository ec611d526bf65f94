//! `quorate bridges set`, `show` and `remove`.

use super::options::{apply_flags, require_variables, source_path};
use crate::commands::admin::access::shared::{name_of, print_change};
use crate::commands::admin::api::{AdminOptions, with_query};
use crate::commands::admin::confirm::ConfirmFlag;
use crate::commands::admin::listing::queued_messages;
use crate::commands::admin::render::{fields, print_result};
use clap::{Args, Subcommand, value_parser};
use hyper::{Method, StatusCode};
use quorate_common::admin_types::v1::access::SettingsChanged;
use quorate_common::admin_types::v1::bridges::Bridge;
use quorate_common::admin_types::v1::definitions::{BridgeDetails, BridgeRemoval};
use quorate_common::config::definitions::{BridgeDefinition, OptionMap, option_map};
use quorate_common::config::{BridgeOptions, ConfigSource};
use quorate_common::error::Failure;
use quorate_node::transport::bridge_dialer::BridgeCredentials;
use serde::Serialize;
use std::path::PathBuf;

#[derive(Subcommand)]
pub(in crate::commands::admin) enum BridgeDefinitionCommand {
    /// Add or replace a bridge on all nodes
    Set(Box<SetOptions>),
    /// Show the options of a bridge, without its credentials
    Show {
        /// The name of the bridge
        name: String,
    },
    /// Remove a bridge, and delete its session and queue
    Remove {
        /// The name of the bridge
        name: String,
        #[command(flatten)]
        confirmation: ConfirmFlag,
    },
}

#[derive(Args)]
pub(in crate::commands::admin) struct SetOptions {
    /// The name of the bridge
    name: String,
    #[arg(
        long,
        value_name = "FILE",
        help = "Start from the [[bridge]] table NAME in this file [default without --address: that of \
                --config]"
    )]
    from_file: Option<PathBuf>,
    #[command(flatten)]
    flags: BridgeFlags,
}

/// The flags that override a bridge's options. Each is serialized under the name of its option.
#[derive(Args, Serialize)]
struct BridgeFlags {
    /// The remote broker
    #[arg(long, value_name = "HOST:PORT")]
    address: Option<String>,
    /// The text that precedes each filter and topic on this broker
    #[arg(long, value_name = "TEXT")]
    local_prefix: Option<String>,
    /// The text that replaces the local prefix on the remote broker
    #[arg(long, value_name = "TEXT")]
    remote_prefix: Option<String>,
    /// The MQTT version: 5.0, 3.1.1 or 3.1 [default: 5.0]
    #[arg(long, value_name = "VERSION")]
    protocol: Option<String>,
    /// The client identifier at the remote broker
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// The user name at the remote broker
    #[arg(long)]
    user: Option<String>,
    /// A file whose first line is the password
    #[arg(long, value_name = "FILE")]
    password_file: Option<String>,
    /// The certificate authorities for the remote broker, instead of the system's
    #[arg(long, value_name = "FILE")]
    ca: Option<String>,
    /// The client certificate, in PEM
    #[arg(long, value_name = "FILE")]
    certificate: Option<String>,
    /// The private key of the client certificate, in PEM
    #[arg(long, value_name = "FILE")]
    key: Option<String>,
    /// The name that the remote broker's certificate must have
    #[arg(long, value_name = "NAME")]
    server_name: Option<String>,
    /// The local topic that retains the bridge's state; empty for none
    #[arg(long, value_name = "TOPIC")]
    local_status_topic: Option<String>,
    /// A topic filter of the messages to send; repeatable
    #[arg(long, value_name = "FILTER")]
    out: Option<Vec<String>>,
    /// A topic filter of the messages to receive; repeatable
    #[arg(long, value_name = "FILTER")]
    r#in: Option<Vec<String>>,
    /// An address to try if the first fails; repeatable
    #[arg(long = "fallback-address", value_name = "HOST:PORT")]
    fallback_addresses: Option<Vec<String>>,
    /// The highest QoS [default: 1]
    #[arg(long, value_parser = value_parser!(u8).range(0..=2))]
    qos: Option<u8>,
    /// How long the remote broker keeps the session [default: for ever]
    #[arg(long, value_name = "SECONDS")]
    session_expiry_s: Option<u32>,
    /// Use TLS, or not with --tls=false [default: for port 8883, and with --ca, --certificate or --server-name]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    tls: Option<bool>,
}

pub(in crate::commands::admin) fn execute(
    admin: &AdminOptions,
    action: &BridgeDefinitionCommand,
) -> Result<(), Failure> {
    match action {
        BridgeDefinitionCommand::Set(options) => set(admin, options),
        BridgeDefinitionCommand::Show { name } => show(admin, name),
        BridgeDefinitionCommand::Remove { name, confirmation } => remove(admin, name, *confirmation),
    }
}

fn set(admin: &AdminOptions, SetOptions { name, from_file, flags }: &SetOptions) -> Result<(), Failure> {
    let mut options = OptionMap::new();
    if let Some(path) = source_path(from_file.as_deref(), admin, flags.address.is_some()) {
        let source = ConfigSource::read(path)?;
        let tables = source.parse()?.bridge;
        let index = tables.iter().position(|table| table.name == *name).ok_or_else(|| {
            Failure::usage(format!(
                "{} has no [[bridge]] named {name:?}; pass all options as flags, starting with --address",
                path.display()
            ))
        })?;
        require_variables(&source, &format!("bridge.{}", index + 1))?;
        options = option_map(&tables[index]).map_err(Failure::usage)?;
    }
    apply_flags(&mut options, flags);
    let table: BridgeOptions = serde_json::from_value(options.into())
        .map_err(|error| Failure::usage(format!("a flag is invalid: {error}")))?;
    let definition = BridgeDefinition::read(&table).map_err(Failure::usage)?;
    // The node checks the credentials too, but its errors cannot name the local files.
    if table.ca.is_some() {
        check_credentials(&table, &definition).map_err(Failure::usage)?;
    }
    let changed = admin.connect()?.put(&with_query("/bridge", &[("name", name)]), &definition)?;
    print_change(admin.format, &changed, &format!("set the bridge {name}"))
}

/// Checks the credentials as already read into `definition`, because a file may be a pipe, which can be read
/// only once. Errors name the original files in `table`.
fn check_credentials(table: &BridgeOptions, definition: &BridgeDefinition) -> Result<(), String> {
    let stored = definition.to_options(&table.name)?;
    let paths = |table: &BridgeOptions| {
        let files = [&table.password_file, &table.ca, &table.certificate, &table.key];
        files.into_iter().flatten().map(|path| path.display().to_string()).collect::<Vec<_>>()
    };
    BridgeCredentials::read(&stored).map(drop).map_err(|why| {
        let names = paths(&stored).into_iter().zip(paths(table));
        names.fold(why, |why, (placeholder, path)| why.replace(&placeholder, &path))
    })
}

fn show(admin: &AdminOptions, name: &str) -> Result<(), Failure> {
    let path = with_query("/bridge", &[("name", name)]);
    print_result(admin.format, &admin.connect()?.get::<BridgeDetails>(&path)?, |details| {
        let remark = if details.overrides_file { "; overrides the node's file" } else { "" };
        let options = details.options.iter().map(|(option, value)| {
            (option.as_str(), value.as_str().map_or_else(|| value.to_string(), str::to_owned))
        });
        fields([("source", name_of(details.source) + remark)].into_iter().chain(options))
    })
}

fn remove(admin: &AdminOptions, name: &str, confirmation: ConfirmFlag) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    let path = |discard_queue| with_query("/bridge", &BridgeRemoval { name: name.to_owned(), discard_queue });
    let mut response = api.send(Method::DELETE, &path(false), None)?;
    if response.status == StatusCode::PRECONDITION_FAILED {
        let list = api.list::<Bridge>("/bridges", None)?;
        let bridge = list.items.iter().find(|bridge| bridge.name == name && list.is_complete);
        let losses = queued_messages(bridge.map(|bridge| bridge.queued_messages));
        confirmation.ask_to_delete(&format!("{losses} of the bridge {name}"))?;
        response = api.send(Method::DELETE, &path(true), None)?;
    }
    let changed: SettingsChanged = api.decode(response)?;
    let summary = match changed.deleted_sessions {
        Some(_) => format!(
            "removed the bridge {name}, and deleted its session $bridge/{name} with {}",
            queued_messages(changed.deleted_messages)
        ),
        None => format!("removed the bridge {name} from the replicated settings"),
    };
    print_change(admin.format, &changed, &summary)
}
