//! `quorate bridges set`, `show` and `remove`.

use super::options::{apply_flags, apply_list, from_file_arg, require_variables, source_path};
use crate::commands::admin::access::shared::{name_of, option, positional, print_change};
use crate::commands::admin::api::{Api, with_query};
use crate::commands::admin::confirm::{confirm, yes_arg};
use crate::commands::admin::render::{fields, print_result};
use crate::commands::args::{flag, value};
use clap::{ArgAction, ArgMatches, Command, value_parser};
use hyper::{Method, StatusCode};
use quorate_common::admin_types::v1::access::SettingsChanged;
use quorate_common::admin_types::v1::bridges::Bridge;
use quorate_common::admin_types::v1::definitions::{BridgeDetails, BridgeRemoval};
use quorate_common::config::definitions::{BridgeDefinition, OptionMap, option_map};
use quorate_common::config::{BridgeOptions, Source};
use quorate_common::error::Failure;
use quorate_node::transport::bridge_dialer::Credentials;

/// The flags that take one string value, with their value names and help.
const TEXT_FLAGS: [(&str, &str, &str); 12] = [
    ("address", "HOST:PORT", "The remote broker"),
    ("local-prefix", "TEXT", "The text that precedes each filter and topic on this broker"),
    ("remote-prefix", "TEXT", "The text that replaces the local prefix on the remote broker"),
    ("protocol", "VERSION", "The MQTT version: 5.0, 3.1.1 or 3.1 [default: 5.0]"),
    ("client-id", "ID", "The client identifier at the remote broker"),
    ("user", "USER", "The user name at the remote broker"),
    ("password-file", "FILE", "A file whose first line is the password"),
    ("ca", "FILE", "The certificate authorities for the remote broker, instead of the system's"),
    ("certificate", "FILE", "The client certificate, in PEM"),
    ("key", "FILE", "The private key of the client certificate, in PEM"),
    ("server-name", "NAME", "The name that the remote broker's certificate must have"),
    ("local-status-topic", "TOPIC", "The local topic that retains the bridge's state; empty for none"),
];

/// Defines the subcommands.
pub(in crate::commands::admin) fn commands() -> [Command; 3] {
    let with_name = |name, about: &'static str| {
        Command::new(name).about(about).arg(positional("name", "NAME", "The name of the bridge"))
    };
    let lists = [
        option("out", "FILTER", "A topic filter of the messages to send; repeatable"),
        option("in", "FILTER", "A topic filter of the messages to receive; repeatable"),
        option("fallback-address", "HOST:PORT", "An address to try if the first fails; repeatable"),
    ];
    let set = with_name("set", "Add or replace a bridge on all nodes")
        .arg(from_file_arg(
            "Start from the [[bridge]] table NAME in this file [default without --address: that of --config]",
        ))
        .args(TEXT_FLAGS.map(|(name, value_name, help)| option(name, value_name, help)))
        .args(lists.map(|list| list.action(ArgAction::Append)))
        .arg(
            option("qos", "QOS", "The highest QoS [default: 1]").value_parser(value_parser!(u8).range(0..=2)),
        )
        .arg(
            option(
                "session-expiry-s",
                "SECONDS",
                "How long the remote broker keeps the session [default: for ever]",
            )
            .value_parser(value_parser!(u32)),
        )
        .arg(flag("tls", "Use TLS, also without --ca or --certificate"));
    [
        set,
        with_name("show", "Show the options of a bridge, without its credentials"),
        with_name("remove", "Remove a bridge, and delete its session and queue").arg(yes_arg()),
    ]
}

pub(in crate::commands::admin) fn set(matches: &ArgMatches) -> Result<(), Failure> {
    let name: String = value(matches, "name");
    let mut options = OptionMap::new();
    if let Some(path) = source_path(matches, matches.contains_id("address")) {
        let source = Source::read(path)?;
        let tables = source.parse()?.bridge;
        let index = tables.iter().position(|table| table.name == name).ok_or_else(|| {
            Failure::usage(format!(
                "{} has no [[bridge]] named {name:?}; pass all options as flags, starting with --address",
                path.display()
            ))
        })?;
        require_variables(&source, &format!("bridge.{}", index + 1))?;
        options = option_map(&tables[index]).map_err(Failure::usage)?;
    }
    apply_flags(&mut options, matches, &TEXT_FLAGS.map(|(flag, ..)| flag));
    for (flag, option) in [("out", "out"), ("in", "in"), ("fallback-address", "fallback_addresses")] {
        apply_list(&mut options, matches, flag, option);
    }
    options.extend(matches.get_one::<u8>("qos").map(|qos| ("qos".to_owned(), (*qos).into())));
    let expiry = matches.get_one::<u32>("session-expiry-s");
    options.extend(expiry.map(|seconds| ("session_expiry_s".to_owned(), (*seconds).into())));
    options.extend(matches.get_flag("tls").then(|| ("tls".to_owned(), true.into())));
    let table: BridgeOptions = serde_json::from_value(options.into())
        .map_err(|error| Failure::usage(format!("a flag is invalid: {error}")))?;
    let definition = BridgeDefinition::read(&table).map_err(Failure::usage)?;
    // The node checks the credentials too, but its errors cannot name the local files.
    if table.ca.is_some() {
        check_credentials(&table, &definition).map_err(Failure::usage)?;
    }
    let changed = Api::connect(matches)?.put(&with_query("/bridge", &[("name", &name)]), &definition)?;
    print_change(matches, &changed, &format!("set the bridge {name}"))
}

/// Checks the credentials as already read into `definition`, because a file may be a pipe, which can be read
/// only once. Errors name the original files in `table`.
fn check_credentials(table: &BridgeOptions, definition: &BridgeDefinition) -> Result<(), String> {
    let stored = definition.to_options(&table.name)?;
    let paths = |table: &BridgeOptions| {
        let files = [&table.password_file, &table.ca, &table.certificate, &table.key];
        files.into_iter().flatten().map(|path| path.display().to_string()).collect::<Vec<_>>()
    };
    Credentials::read(&stored).map(drop).map_err(|why| {
        let names = paths(&stored).into_iter().zip(paths(table));
        names.fold(why, |why, (placeholder, path)| why.replace(&placeholder, &path))
    })
}

pub(in crate::commands::admin) fn show(matches: &ArgMatches) -> Result<(), Failure> {
    let path = with_query("/bridge", &[("name", value::<String>(matches, "name"))]);
    print_result(matches, &Api::connect(matches)?.get::<BridgeDetails>(&path)?, |details| {
        let remark = if details.overrides_file { "; overrides the node's file" } else { "" };
        let options = details.options.iter().map(|(option, value)| {
            (option.as_str(), value.as_str().map_or_else(|| value.to_string(), str::to_owned))
        });
        fields([("source", name_of(details.source) + remark)].into_iter().chain(options))
    })
}

pub(in crate::commands::admin) fn remove(matches: &ArgMatches) -> Result<(), Failure> {
    let (name, mut api) = (value::<String>(matches, "name"), Api::connect(matches)?);
    let path = |discard_queue| with_query("/bridge", &BridgeRemoval { name: name.clone(), discard_queue });
    let mut response = api.send(Method::DELETE, &path(matches.get_flag("yes")), None)?;
    if response.status == StatusCode::PRECONDITION_FAILED {
        let list = api.list::<Bridge>("/bridges", None)?;
        let count = match list.items.iter().find(|bridge| bridge.name == name) {
            Some(bridge) if list.is_complete => bridge.queued_messages.to_string(),
            _ => "any".to_owned(),
        };
        confirm(matches, &format!("discard {count} queued messages of the bridge {name}"))?;
        response = api.send(Method::DELETE, &path(true), None)?;
    }
    let changed: SettingsChanged = serde_json::from_slice(&api.success_body(response)?).map_err(|error| {
        Failure::run(format!(
            "cannot decode the response: {error}; use the `quorate` binary of the node's version"
        ))
    })?;
    let summary = match changed.deleted_sessions {
        Some(_) => format!("removed the bridge {name}, and deleted its session $bridge/{name}"),
        None => format!("removed the bridge {name} from the replicated settings"),
    };
    print_change(matches, &changed, &summary)
}
