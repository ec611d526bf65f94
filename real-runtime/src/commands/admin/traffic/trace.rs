//! `quorate trace`: prints the packets of a client or a topic filter, from all nodes.

use crate::commands::admin::api::{ApiClient, with_query};
use crate::commands::admin::listing::counted;
use crate::commands::admin::render::{OutputFormat, print_result};
use crate::commands::node_selector::ConnectionOptions;
use clap::{Args, value_parser};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_node::observability::audit;
use serde_json::Value;
use std::time::{Duration, UNIX_EPOCH};

/// Print the packets of a client or topic live, for up to ten minutes
#[derive(Args)]
pub(crate) struct TraceOptions {
    #[command(flatten)]
    target: TraceTarget,
    /// Exit after this many lines
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Print each packet as one line of JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
}

#[derive(Args)]
#[group(required = true, multiple = false)]
struct TraceTarget {
    /// The client identifier
    #[arg(value_name = "CLIENT")]
    id: Option<String>,
    /// Trace the messages on these topics, from and to any client
    #[arg(long, value_name = "FILTER")]
    topic: Option<String>,
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(options: &TraceOptions) -> Result<(), Failure> {
    let query = [("client", &options.target.id), ("topic", &options.target.topic)];
    let mut remaining = options.count.unwrap_or(u64::MAX);
    ApiClient::connect(&options.connection)?.stream_lines(&with_query("/trace", &query), &mut |line| {
        let line: Value = serde_json::from_slice(line)
            .map_err(|error| Failure::run(format!("cannot decode the trace: {error}; check the address")))?;
        if let Some(error) = line["error"].as_str() {
            return Err(Failure::run(plain(error)));
        }
        print_result(OutputFormat { json: options.json }, &line, |line| plain(&describe(line)).into_owned())?;
        remaining -= 1;
        Ok(remaining > 0)
    })
}

/// Formats a line of the trace. The members may run different versions, so every field is optional.
fn describe(line: &Value) -> String {
    let (text, number) = (|name: &str| line[name].as_str(), |name: &str| line[name].as_u64());
    if let Some(count) = number("left_out") {
        return format!("node {} has omitted {}; trace fewer topics", line["node"], counted(count, "packet"));
    }
    let parts = [
        number("time_ms").map(|time_ms| audit::time(UNIX_EPOCH + Duration::from_millis(time_ms))),
        text("client").map(str::to_owned),
        Some(format!("{} node {}", if line["direction"] == "in" { "->" } else { "<-" }, line["node"])),
        text("packet").map(str::to_owned),
        number("id").map(|id| format!("id {id}")),
        text("topic").map(|topic| format!("{topic:?} QoS {}", line["qos"])),
        (line["retain"] == true).then(|| "retained".to_owned()),
        number("bytes").map(|bytes| format!("({})", counted(bytes, "byte"))),
        text("text").map(|payload| format!("{payload:?}")),
        number("reason").filter(|code| *code > 0).map(|code| format!("[{code:#04x}]")),
        text("detail").map(str::to_owned),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
}
