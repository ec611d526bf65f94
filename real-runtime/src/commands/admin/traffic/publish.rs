//! `quorate publish`: publishes one message as the administrator.

use crate::commands::admin::api::ApiClient;
use crate::commands::admin::listing::counted;
use crate::commands::admin::render::{OutputFormat, print_result};
use crate::commands::node_selector::ConnectionOptions;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_core::codec::PACKET_BYTES_MAX;
use clap::{Args, value_parser};
use quorate_common::admin_types::v1::messages::{PublishRequest, PublishResult};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::text_file;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Publish a message through the HTTP API; access rules do not apply
#[derive(Args)]
#[command(override_usage = "quorate publish [OPTIONS] <TOPIC> <PAYLOAD|--file <FILE>>")]
pub(crate) struct PublishOptions {
    /// The topic name
    topic: String,
    #[command(flatten)]
    content: PayloadSource,
    /// The QoS: 0, 1 or 2
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(..=2), default_value = "0")]
    qos: u8,
    /// Retain the message
    #[arg(long)]
    retain: bool,
    #[command(flatten)]
    format: OutputFormat,
    #[command(flatten)]
    connection: ConnectionOptions,
}

#[derive(Args)]
#[group(required = true, multiple = false)]
struct PayloadSource {
    /// The payload, as text
    #[arg(allow_negative_numbers = true)]
    payload: Option<String>,
    /// Read the payload from this file; `-` is standard input
    #[arg(long)]
    file: Option<PathBuf>,
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(options: &PublishOptions) -> Result<(), Failure> {
    let mut api = ApiClient::connect(&options.connection)?;
    let payload = match &options.content.file {
        Some(path) => read(path)?,
        None => options.content.payload.clone().expect("a payload or a file is required").into_bytes(),
    };
    let request = PublishRequest {
        topic: options.topic.clone(),
        payload: None,
        payload_base64: Some(STANDARD.encode(payload)),
        qos: options.qos,
        retain: options.retain,
    };
    let published: PublishResult = api.post("/publish", &request)?;
    print_result(options.format, &published, |published| {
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
