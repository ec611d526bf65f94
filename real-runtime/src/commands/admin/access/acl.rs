//! `quorate acl`: manages and tests the access rules of all nodes.

use super::shared::{count_queued, name_of, notes, print_change};
use crate::commands::admin::api::{AdminOptions, ApiClient, with_query};
use crate::commands::admin::confirm::ConfirmFlag;
use crate::commands::admin::render::{fields, print_result, table};
use crate::commands::args::one_of;
use clap::{Args, Subcommand};
use quorate_common::admin_types::v1::access::{
    AclDecision, AclTest, AclTestQuery, NewRule, Rule, RulePage, SettingsChanged,
};
use quorate_common::config::{AclAccess, AclAction};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::output::write_stderr;

/// List, add, remove and test access rules, on all nodes
#[derive(Args)]
#[command(arg_required_else_help = false)]
pub(crate) struct AclOptions {
    #[command(flatten)]
    admin: AdminOptions,
    #[command(subcommand)]
    action: AclCommand,
}

#[derive(Subcommand)]
enum AclCommand {
    /// List the rules in the order of evaluation
    List,
    /// Add a rule, which precedes the rules of the configuration files
    Add(AddOptions),
    /// Remove a replicated rule
    Remove {
        /// The rule's identifier in `quorate acl list`
        id: u64,
        #[command(flatten)]
        confirmation: ConfirmFlag,
    },
    /// Show which rule decides for a user and a topic
    Test(TestOptions),
}

const ACTIONS: [(&str, AclAction); 3] =
    [("publish", AclAction::Publish), ("subscribe", AclAction::Subscribe), ("all", AclAction::All)];

#[derive(Args)]
struct AddOptions {
    /// The decision
    #[arg(value_parser = one_of([("allow", AclAccess::Allow), ("deny", AclAccess::Deny)]))]
    access: AclAccess,
    /// The operation
    #[arg(value_parser = one_of(ACTIONS))]
    action: AclAction,
    /// The topic filter; %u is the user name, %c the client identifier
    filter: String,
    /// Only for these user names; * matches any text
    #[arg(long, value_name = "PATTERN")]
    user: Option<String>,
    /// Only for these client identifiers; * matches any text
    #[arg(long, value_name = "PATTERN")]
    client: Option<String>,
    /// Only for clients without a user name
    #[arg(long, conflicts_with = "user")]
    anonymous: bool,
    /// The position, from 1 [default: after the last replicated rule]
    #[arg(long, value_name = "N")]
    position: Option<usize>,
    #[command(flatten)]
    confirmation: ConfirmFlag,
}

#[derive(Args)]
struct TestOptions {
    /// The user name, or '' for an anonymous client
    user: String,
    /// A topic name or filter
    topic: String,
    /// The client identifier
    #[arg(long, value_name = "ID")]
    client: Option<String>,
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(AclOptions { admin, action }: &AclOptions) -> Result<(), Failure> {
    let api = &mut admin.connect()?;
    match action {
        AclCommand::List => list(api, admin),
        AclCommand::Add(options) => add(api, admin, options),
        AclCommand::Remove { id, confirmation } => remove(api, admin, *id, *confirmation),
        AclCommand::Test(options) => test(api, admin, options),
    }
}

fn list(api: &mut ApiClient, admin: &AdminOptions) -> Result<(), Failure> {
    let default = api.get::<RulePage>("/acl?limit=1")?.default;
    print_result(admin.format, &RulePage { list: api.list("/acl", None)?, default }, |page| {
        let row = |rule: &Rule| {
            let id = rule.id.map_or_else(|| "file".to_owned(), |id| id.to_string());
            [rule.position.to_string(), id, describe(rule)]
        };
        let rules = table(["position", "id", "rule"], page.list.items.iter().map(row));
        format!("{rules}otherwise: {}", name_of(default))
    })
}

fn add(api: &mut ApiClient, admin: &AdminOptions, options: &AddOptions) -> Result<(), Failure> {
    let rule = NewRule {
        user: options.user.clone(),
        anonymous: options.anonymous.then_some(true),
        client: options.client.clone(),
        access: options.access,
        action: options.action,
        filter: options.filter.clone(),
        position: options.position,
    };
    if matches!(api.get::<RulePage>("/acl?limit=1")?.default, AclAccess::Allow) {
        options
            .confirmation
            .ask("add the first rule, and from then on deny all access that no rule allows")?;
    }
    let changed: SettingsChanged = api.post("/acl", &rule)?;
    print_change(admin.format, &changed, &format!("added rule {}", changed.id.as_deref().unwrap_or_default()))
}

fn remove(
    api: &mut ApiClient,
    admin: &AdminOptions,
    id: u64,
    confirmation: ConfirmFlag,
) -> Result<(), Failure> {
    let rules = api.list::<Rule>("/acl", None)?.items;
    let rule = rules.iter().find(|rule| rule.id == Some(id));
    let description = rule.map(|rule| format!(" ({})", describe(rule))).unwrap_or_default();
    let mut action = format!("remove rule {id}{description}");
    if rule.is_some() && !rules.iter().any(|rule| rule.id != Some(id) && rule.access == AclAccess::Allow) {
        let messages = count_queued(api)?;
        action += &format!(
            " and leave no allow rule, which denies all access and locks {messages} until you add one"
        );
        if confirmation.yes {
            write_stderr(&format!("note: this will {}\n", plain(&action)));
        }
    }
    confirmation.ask(&action)?;
    print_change(admin.format, &api.delete(&format!("/acl?id={id}"))?, &format!("removed rule {id}"))
}

fn test(api: &mut ApiClient, admin: &AdminOptions, options: &TestOptions) -> Result<(), Failure> {
    let query = AclTestQuery {
        user: Some(options.user.clone()),
        topic: options.topic.clone(),
        client: options.client.clone(),
    };
    print_result(admin.format, &api.get::<AclTest>(&with_query("/acl/test", &query))?, |test| {
        let publish = test.publish.iter().map(|decision| ("publish", explain(decision)));
        fields(publish.chain([("subscribe", explain(&test.subscribe))])) + &notes(&test.warnings)
    })
}

fn explain(decision: &AclDecision) -> String {
    let verdict = if decision.allowed { "allowed" } else { "denied" };
    match &decision.rule {
        Some(rule @ Rule { id: Some(id), .. }) => format!("{verdict} by rule {id}: {}", describe(rule)),
        Some(rule) => {
            format!("{verdict} by the file's rule at position {}: {}", rule.position, describe(rule))
        }
        None if decision.allowed => "allowed, because there are no rules".to_owned(),
        None => "denied, because no rule matches".to_owned(),
    }
}

/// The rule in the form of the arguments of `acl add`.
fn describe(rule: &Rule) -> String {
    let mut words = vec![name_of(rule.access), name_of(rule.action), rule.filter.clone()];
    words.extend(rule.user.iter().map(|user| format!("--user {user}")));
    words.extend(rule.anonymous.then(|| "--anonymous".to_owned()));
    words.extend(rule.client.iter().map(|client| format!("--client {client}")));
    words.join(" ")
}
