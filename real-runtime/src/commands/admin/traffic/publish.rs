//! `quorate publish`: publishes one message as the administrator.

use super::listing::{counted, option};
use crate::commands::admin::api::{Api, connection_args};
use crate::commands::admin::render::{json_arg, print_result};
use crate::commands::args::{flag, value};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_core::codec::PACKET_BYTES_MAX;
use clap::{Arg, ArgGroup, ArgMatches, Command, value_parser};
use quorate_common::admin_types::v1::messages::{PublishRequest, Published};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::text_file;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Defines the subcommand.
pub(in crate::commands) fn command() -> Command {
    Command::new("publish")
        .about("Publish a message through the HTTP API; access rules do not apply")
        .args([
            Arg::new("topic").value_name("TOPIC").required(true).help("The topic name"),
            Arg::new("payload")
                .value_name("PAYLOAD")
                .allow_negative_numbers(true)
                .help("The payload, as text"),
            option("file", "FILE", "Read the payload from this file; `-` is standard input")
                .value_parser(value_parser!(PathBuf)),
            option("qos", "N", "The QoS: 0, 1 or 2")
                .value_parser(value_parser!(u8).range(..=2))
                .default_value("0"),
            flag("retain", "Retain the message"),
            json_arg(),
        ])
        .group(ArgGroup::new("content").args(["payload", "file"]).required(true))
        .args(connection_args())
        .override_usage("quorate publish [OPTIONS] <TOPIC> <PAYLOAD|--file <FILE>>")
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    let mut api = Api::connect(matches)?;
    let payload = match matches.get_one::<PathBuf>("file") {
        Some(path) => read(path)?,
        None => value::<String>(matches, "payload").into_bytes(),
    };
    let request = PublishRequest {
        topic: value(matches, "topic"),
        payload: None,
        payload_base64: Some(STANDARD.encode(payload)),
        qos: value(matches, "qos"),
        retain: matches.get_flag("retain"),
    };
    let published: Published = api.post("/publish", &request)?;
    print_result(matches, &published, |published| {
        format!("published {} to {}", counted(published.bytes, "byte"), plain(&published.topic))
    })
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let payload = match path == Path::new("-") {
        true => text_file::read_stream(io::stdin(), PACKET_BYTES_MAX.into()),
        false => text_file::read_bytes(path, PACKET_BYTES_MAX.into()),
    };
    payload.map_err(|error| {
        let path = path.display();
        Failure::usage(match error.kind() {
            ErrorKind::FileTooLarge => {
                format!("{path} exceeds the largest MQTT packet, {PACKET_BYTES_MAX} bytes; split it")
            }
            _ => format!("cannot read {path}: {error}"),
        })
    })
}
