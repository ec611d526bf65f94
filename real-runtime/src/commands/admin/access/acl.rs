//! `quorate acl`: manages and tests the access rules of all nodes.

use super::shared::{group, name_of, notes, option, positional, print_change};
use crate::commands::admin::api::{Api, with_query};
use crate::commands::admin::confirm::{confirm, yes_arg};
use crate::commands::admin::render::{fields, print_result, table};
use crate::commands::args::{flag, value};
use clap::{ArgMatches, Command, value_parser};
use quorate_common::admin_types::v1::access::{
    AclDecision, AclTest, AclTestQuery, NewRule, Rule, RuleAccess, RuleAction, RulePage, SettingsChanged,
};
use quorate_common::error::Failure;

/// Defines the subcommand.
pub(in crate::commands) fn command() -> Command {
    group("acl", "List, add, remove and test access rules, on all nodes").subcommands([
        Command::new("list").about("List the rules in the order of evaluation"),
        Command::new("add").about("Add a rule, which precedes the rules of the configuration files").args([
            positional("access", "ACCESS", "The decision").value_parser(["allow", "deny"]),
            positional("action", "ACTION", "The operation").value_parser(["publish", "subscribe", "all"]),
            positional("filter", "FILTER", "The topic filter; %u is the user name, %c the client identifier"),
            option("user", "PATTERN", "Only for these user names; * matches any text"),
            option("client", "PATTERN", "Only for these client identifiers; * matches any text"),
            flag("anonymous", "Only for clients without a user name").conflicts_with("user"),
            option("position", "N", "The position, from 1 [default: after the last replicated rule]")
                .value_parser(value_parser!(usize)),
            yes_arg(),
        ]),
        Command::new("remove").about("Remove a replicated rule").args([
            positional("id", "ID", "The rule's identifier in `quorate acl list`")
                .value_parser(value_parser!(u64)),
            yes_arg(),
        ]),
        Command::new("test").about("Show which rule decides for a user and a topic").args([
            positional("user", "USER", "The user name, or '' for an anonymous client"),
            positional("topic", "TOPIC", "A topic name or filter"),
            option("client", "ID", "The client identifier"),
        ]),
    ])
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    let (action, matches) = matches.subcommand().expect("a subcommand is required");
    let api = &mut Api::connect(matches)?;
    match action {
        "list" => list(api, matches),
        "add" => add(api, matches),
        "remove" => remove(api, matches),
        "test" => test(api, matches),
        _ => unreachable!("`acl {action}` is defined but not dispatched"),
    }
}

fn list(api: &mut Api, matches: &ArgMatches) -> Result<(), Failure> {
    let default = api.get::<RulePage>("/acl?limit=1")?.default;
    print_result(matches, &RulePage { list: api.list("/acl", None)?, default }, |page| {
        let row = |rule: &Rule| {
            let id = rule.id.map_or_else(|| "file".to_owned(), |id| id.to_string());
            [rule.position.to_string(), id, describe(rule)]
        };
        let rules = table(["position", "id", "rule"], page.list.items.iter().map(row));
        format!("{rules}otherwise: {}", name_of(default))
    })
}

fn add(api: &mut Api, matches: &ArgMatches) -> Result<(), Failure> {
    let rule = NewRule {
        user: matches.get_one("user").cloned(),
        anonymous: matches.get_flag("anonymous").then_some(true),
        client: matches.get_one("client").cloned(),
        access: if value::<String>(matches, "access") == "allow" {
            RuleAccess::Allow
        } else {
            RuleAccess::Deny
        },
        action: match value::<String>(matches, "action").as_str() {
            "publish" => RuleAction::Publish,
            "subscribe" => RuleAction::Subscribe,
            _ => RuleAction::All,
        },
        filter: value(matches, "filter"),
        position: matches.get_one("position").copied(),
    };
    if matches!(api.get::<RulePage>("/acl?limit=1")?.default, RuleAccess::Allow) {
        confirm(matches, "add the first rule, and from then on deny all access that no rule allows")?;
    }
    let changed: SettingsChanged = api.post("/acl", &rule)?;
    print_change(matches, &changed, &format!("added rule {}", changed.id.as_deref().unwrap_or_default()))
}

fn remove(api: &mut Api, matches: &ArgMatches) -> Result<(), Failure> {
    let id: u64 = value(matches, "id");
    let rule = api.list::<Rule>("/acl", None)?.items.into_iter().find(|rule| rule.id == Some(id));
    let description = rule.map(|rule| format!(" ({})", describe(&rule))).unwrap_or_default();
    confirm(matches, &format!("remove rule {id}{description}"))?;
    print_change(matches, &api.delete(&format!("/acl?id={id}"))?, &format!("removed rule {id}"))
}

fn test(api: &mut Api, matches: &ArgMatches) -> Result<(), Failure> {
    let query = AclTestQuery {
        user: matches.get_one("user").cloned(),
        topic: value(matches, "topic"),
        client: matches.get_one("client").cloned(),
    };
    print_result(matches, &api.get::<AclTest>(&with_query("/acl/test", &query))?, |test| {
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
