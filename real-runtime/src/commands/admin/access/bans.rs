//! `quorate bans`: bans clients from all nodes, and lists and lifts bans.

use super::shared::print_change;
use crate::commands::admin::api::{AdminOptions, with_query};
use crate::commands::admin::confirm::ConfirmFlag;
use crate::commands::admin::render::{print_result, table};
use broker_core::time::WallTime;
use clap::{Args, Subcommand};
use quorate_common::admin_types::v1::access::{Ban, BanTarget, NewBan};
use quorate_common::calendar::utc_string;
use quorate_common::duration;
use quorate_common::error::Failure;

/// List, add and lift bans, on all nodes
#[derive(Args)]
#[command(arg_required_else_help = false)]
pub(crate) struct BansOptions {
    #[command(flatten)]
    admin: AdminOptions,
    #[command(subcommand)]
    action: BansCommand,
}

#[derive(Subcommand)]
enum BansCommand {
    /// List the active bans
    List,
    /// Disconnect clients, and refuse their new connections
    Add(BanOptions),
    /// Lift a ban
    Remove(BanTargetArgs),
}

#[derive(Args)]
pub(in crate::commands) struct BanOptions {
    #[command(flatten)]
    target: BanTargetArgs,
    /// The duration, such as 90s, 15m, 2h or 7d [default: until it is lifted]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    duration: Option<u32>,
    /// A note for `quorate bans list`
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    confirmation: ConfirmFlag,
}

#[derive(Args)]
#[group(required = true, multiple = false)]
struct BanTargetArgs {
    /// A client identifier
    client: Option<String>,
    /// A user name
    #[arg(long)]
    user: Option<String>,
    /// An IP address, or a network such as 10.0.0.0/8
    #[arg(long)]
    address: Option<String>,
}

impl BanTargetArgs {
    fn to_request(&self) -> BanTarget {
        BanTarget { client: self.client.clone(), user: self.user.clone(), address: self.address.clone() }
    }
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(BansOptions { admin, action }: &BansOptions) -> Result<(), Failure> {
    match action {
        BansCommand::List => list(admin),
        BansCommand::Add(options) => ban(admin, options),
        BansCommand::Remove(target) => {
            let target = target.to_request();
            let changed = admin.connect()?.delete(&with_query("/bans", &target))?;
            print_change(admin.format, &changed, &format!("lifted the ban of {}", describe(&target)))
        }
    }
}

/// Runs `bans add` or `clients ban`.
pub(in crate::commands) fn ban(admin: &AdminOptions, options: &BanOptions) -> Result<(), Failure> {
    let (mut api, target) = (admin.connect()?, options.target.to_request());
    let description = describe(&target);
    options.confirmation.ask(&format!("disconnect and ban {description}"))?;
    let BanTarget { client, user, address } = target;
    let (duration_s, reason) = (options.duration, options.reason.clone());
    let changed = api.post("/bans", &NewBan { client, user, address, duration_s, reason })?;
    print_change(admin.format, &changed, &format!("banned {description}"))
}

fn list(admin: &AdminOptions) -> Result<(), Failure> {
    print_result(admin.format, &admin.connect()?.list::<Ban>("/bans", None)?, |list| {
        let row = |Ban { client, user, address, until_ms, reason }| {
            let until =
                until_ms.map_or_else(|| "lifted".to_owned(), |ms| utc_string(WallTime::from_millis(ms)));
            [describe(&BanTarget { client, user, address }), until, reason.unwrap_or_default()]
        };
        table(["banned", "until", "reason"], list.items.iter().cloned().map(row))
    })
}

fn describe(BanTarget { client, user, address }: &BanTarget) -> String {
    let fields = [("client", client), ("user", user), ("address", address)];
    fields.iter().find_map(|(kind, value)| Some(format!("{kind} {}", value.as_ref()?))).unwrap_or_default()
}
