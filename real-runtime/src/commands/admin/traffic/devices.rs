//! `quorate devices`: shows the record of each client identifier, connected or not.

use super::listing::{ClientId, ListLimit, counted, duration, or_dash, print_list};
use crate::commands::admin::access::shared::print_change;
use crate::commands::admin::api::{AdminOptions, with_query};
use crate::commands::admin::render::{fields, print_result};
use crate::commands::args::one_of;
use clap::{Args, Subcommand};
use quorate_common::admin_types::v1::devices::{Device, Occurrence, PresenceTopics};
use quorate_common::error::Failure;

/// Find out when a device last published, and why it stopped
#[derive(Args)]
#[command(arg_required_else_help = false)]
pub(crate) struct Options {
    #[command(flatten)]
    admin: AdminOptions,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// List the devices that do not work, each with the cause
    Problems {
        /// A part of the client identifier, user, address or last topic
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        #[command(flatten)]
        limit: ListLimit,
    },
    /// List all devices, connected or not
    List {
        /// A part of the client identifier, user, address or last topic
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        /// Only the devices in this state
        #[arg(long, value_parser = ["connected", "disconnected"])]
        state: Option<String>,
        #[command(flatten)]
        limit: ListLimit,
    },
    /// Show the record of a device
    Show(ClientId),
    /// Publish connects and disconnects as $SYS topics, on all nodes
    Presence {
        /// The new state [default: show it]
        #[arg(value_name = "STATE", value_parser = one_of([("on", true), ("off", false)]))]
        switch: Option<bool>,
    },
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(Options { admin, action }: &Options) -> Result<(), Failure> {
    match action {
        Action::Problems { search, limit } => {
            problems(admin, &with_query("/devices?state=problem", &[("search", search)]), *limit)
        }
        Action::List { search, state, limit } => {
            list(admin, &with_query("/devices", &[("search", search), ("state", state)]), *limit)
        }
        Action::Show(client) => show(admin, client),
        Action::Presence { switch } => presence(admin, *switch),
    }
}

fn problems(admin: &AdminOptions, path: &str, limit: ListLimit) -> Result<(), Failure> {
    let header = ["client", "last seen", "problem", "cause"];
    print_list(admin, path, limit, header, |device: &Device| {
        let (kind, cause) = device.problem.as_ref().map(|problem| (&problem.kind, &problem.detail)).unzip();
        [device.client.clone(), ago(device.last_seen_age_s), or_dash(kind), or_dash(cause)]
    })
}

fn list(admin: &AdminOptions, path: &str, limit: ListLimit) -> Result<(), Failure> {
    let header =
        ["client", "user", "node", "last seen", "last publish", "published", "denied", "dropped", "problem"];
    print_list(admin, path, limit, header, |device: &Device| {
        [
            device.client.clone(),
            or_dash(device.user.as_ref()),
            or_dash(device.is_connected.then_some(device.node)),
            ago(device.last_seen_age_s),
            ago(device.last_publish.as_ref().map(|last| last.age_s)),
            device.published.to_string(),
            device.denied.to_string(),
            device.dropped.to_string(),
            or_dash(device.problem.as_ref().map(|problem| &problem.kind)),
        ]
    })
}

fn show(admin: &AdminOptions, client: &ClientId) -> Result<(), Failure> {
    let device: Device = admin.connect()?.get(&client.path("/device"))?;
    print_result(admin.format, &device, |device| {
        let state = if device.is_connected { "connected to" } else { "not connected; last at" };
        let identity = [
            ("client", device.client.clone()),
            ("user", or_dash(device.user.as_ref())),
            ("address", device.address.clone()),
            ("state", format!("{state} node {}", device.node)),
            ("last seen", ago(device.last_seen_age_s)),
        ];
        fields(identity.into_iter().chain(history(device)))
    })
}

/// The fields that `quorate clients show` prints too.
pub(super) fn history(device: &Device) -> [(&'static str, String); 8] {
    let last = |last: &Option<Occurrence>| {
        or_dash(last.as_ref().map(|last| format!("{}: {}", ago(Some(last.age_s)), last.detail)))
    };
    [
        ("last publish", last(&device.last_publish)),
        ("last close", last(&device.last_disconnect)),
        ("last refusal", last(&device.last_refusal)),
        ("logins", device.connects.to_string()),
        ("published", counted(device.published, "message")),
        ("denied", counted(device.denied, "request")),
        ("dropped", counted(device.dropped, "message")),
        (
            "problem",
            or_dash(device.problem.as_ref().map(|problem| format!("{}: {}", problem.kind, problem.detail))),
        ),
    ]
}

fn presence(admin: &AdminOptions, switch: Option<bool>) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    let describe = |presence: &PresenceTopics| {
        format!("presence topics are {}", if presence.enabled { "on" } else { "off" })
    };
    let Some(enabled) = switch else {
        return print_result(admin.format, &api.get("/presence")?, describe);
    };
    let presence = PresenceTopics { enabled };
    print_change(admin.format, &api.put("/presence", &presence)?, &describe(&presence))
}

fn ago(seconds: Option<u64>) -> String {
    or_dash(seconds.map(|seconds| format!("{} ago", duration(seconds))))
}
