//! Prepares a cluster for a recorder through the admin API. Each step prints its change, and is idempotent.

use super::listeners;
use super::login::{self, LoginFile};
use crate::commands::admin::api::{Api, with_query};
use crate::commands::import_mosquitto::filters::{covers, intersect};
use crate::commands::node_selector::{ConnectionOptions, connection_file};
use crate::commands::output::print_line;
use crate::commands::runtime;
use crate::commands::saved_connection::SavedConnection;
use quorate_common::address::{Address, Host};
use quorate_common::admin_types::cluster::Cluster;
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::access::{
    AclDecision, AclTest, AclTestQuery, NewRule, Rule, RuleAccess, RuleAction, SettingsChanged, UserPage,
    UserPassword,
};
use quorate_common::admin_types::v1::messages::Qos0Upgrade;
use quorate_common::config::Source;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::output::write_stderr;
use quorate_node::auth::new_password;
use quorate_recorder::Login;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::PathBuf;

const UPGRADES_PATH: &str = "/qos0-upgrades";

pub(super) struct Setup<'a> {
    pub(super) connection: &'a ConnectionOptions,
    pub(super) file: &'a LoginFile,
    /// The name of the recorder's own user.
    pub(super) name: &'a str,
    pub(super) client_id: &'a str,
    pub(super) filters: &'a BTreeSet<String>,
}

impl Setup<'_> {
    pub(super) fn run(&self, given: Login, saved: Login) -> Result<(), Failure> {
        let api = &mut Api::connect(self.connection)?;
        let has_given_password = given.password.is_some();
        let mut login = discover(api, self.connection, given, saved)?;
        login.check()?;
        if login.certificate.is_none() && login.user.as_ref().is_none_or(|user| user == self.name) {
            // The old password is not restored, because it may have been changed after a leak.
            if !has_given_password && login.password.is_some() && is_refused(&login)? {
                login.password = None;
            }
            self.add_user(api, &mut login)?;
        }
        // A certificate determines its own user, whose rules are up to the administrator.
        if login.certificate.is_none() || login.user.is_some() {
            self.allow_filters(api, login.user.as_deref())?;
        }
        self.upgrade_qos0(api)?;
        // This comes last, so that the next start repeats an interrupted setup.
        self.file.write(&login)
    }

    fn add_user(&self, api: &mut Api, login: &mut Login) -> Result<(), Failure> {
        let name = self.name;
        let users: UserPage = api.get(&with_query("/users", &[("search", name)]))?;
        let exists = users.list.items.iter().any(|user| user.name == name && !user.is_removed);
        // The first user would turn the password check on, and lock out all devices.
        if !users.passwords_required || exists && login.password.is_some() {
            return Ok(());
        }
        let password = login.password.take().map_or_else(new_password, Ok);
        let password =
            password.map_err(|error| Failure::run(format!("cannot generate a password: {error}")))?;
        let user = UserPassword { name: name.to_owned(), password, scram: None };
        match exists {
            true => {
                report(&api.put("/user/password", &user)?, &format!("gave the user {name} a new password"))?;
            }
            false => report(&api.post("/users", &user)?, &format!("added the user {name}"))?,
        }
        (login.user, login.password) = (Some(user.name), Some(user.password));
        Ok(())
    }

    fn allow_filters(&self, api: &mut Api, user: Option<&str>) -> Result<(), Failure> {
        for filter in self.filters {
            let decision = self.decide(api, user, filter)?;
            if !decision.allowed {
                let rule = NewRule {
                    user: user.map(str::to_owned),
                    anonymous: None,
                    client: user.is_none().then(|| self.client_id.to_owned()),
                    access: RuleAccess::Allow,
                    action: RuleAction::Subscribe,
                    filter: filter.clone(),
                    // The rule must precede a replicated rule that denies the whole filter.
                    position: decision.rule.and_then(|rule| rule.id.and(Some(rule.position))),
                };
                let change = format!(
                    "added a rule that lets {} subscribe to {filter}",
                    user.unwrap_or(self.client_id)
                );
                report(&api.post("/acl", &rule)?, &change)?;
            }
        }
        // The broker accepts a filter even if a rule denies some of its topics.
        let rules = api.list::<Rule>("/acl", None)?.items;
        for rule in rules.iter().filter(|rule| matches!(rule.access, RuleAccess::Deny)) {
            for topics in self.filters.iter().filter_map(|filter| intersect(filter, &rule.filter)) {
                if self.decide(api, user, &topics)?.rule.is_some_and(|found| found.position == rule.position)
                {
                    warn(&format!(
                        "rule {} of `quorate acl list` withholds {topics} from the recorder",
                        rule.position
                    ));
                }
            }
        }
        Ok(())
    }

    fn decide(&self, api: &mut Api, user: Option<&str>, filter: &str) -> Result<AclDecision, Failure> {
        let (user, client) = (user.map(str::to_owned), Some(self.client_id.to_owned()));
        let query = AclTestQuery { user, client, topic: filter.to_owned() };
        Ok(api.get::<AclTest>(&with_query("/acl/test", &query))?.subscribe)
    }

    fn upgrade_qos0(&self, api: &mut Api) -> Result<(), Failure> {
        if api.send(hyper::Method::GET, UPGRADES_PATH, None)?.status == hyper::StatusCode::NOT_FOUND {
            warn(
                "this broker cannot upgrade QoS 0 while it runs; set `messages.upgrade_qos0`, or upgrade it",
            );
            return Ok(());
        }
        let upgraded: List<Qos0Upgrade> = api.get(UPGRADES_PATH)?;
        // Only the broker publishes below `$`.
        for filter in self.filters.iter().filter(|filter| !filter.starts_with('$')) {
            if !upgraded.items.iter().any(|wide| covers(&wide.filter, filter)) {
                let change = format!("upgraded QoS 0 to QoS 1 on {filter}, for all subscribers");
                report(&api.put(UPGRADES_PATH, &Qos0Upgrade { filter: filter.to_owned() })?, &change)?;
            }
        }
        Ok(())
    }
}

/// Completes the `given` login with the cluster's CA and addresses, and then with the `saved` login.
pub(super) fn discover(
    api: &mut Api,
    connection: &ConnectionOptions,
    mut given: Login,
    saved: Login,
) -> Result<Login, Failure> {
    let cluster: Cluster = api
        .get("/cluster")
        .map_err(|failure| Failure::run(format!("{failure}; without an admin API, pass --broker URL")))?;
    if given.ca.is_none() {
        given.ca = login::read_pem(cluster_ca(connection)?.as_deref())?;
    }
    if given.brokers.is_empty() {
        // The admin socket has a path in place of an address.
        let host =
            api.address().parse::<Address>().map_or(Host::Number(Ipv4Addr::LOCALHOST.into()), |it| it.host());
        given.brokers = listeners::urls(&cluster.nodes, &host, given.ca.is_some());
        if cluster.nodes.iter().any(|node| node.report.is_none()) {
            let known: Vec<_> =
                saved.brokers.iter().filter(|url| !given.brokers.contains(url)).cloned().collect();
            given.brokers.extend(known);
        }
    }
    Ok(login::merge(given, saved))
}

fn is_refused(login: &Login) -> Result<bool, Failure> {
    let runtime = runtime::current_thread()?;
    let is_refused = runtime.block_on(login.is_refused());
    // Do not wait for a DNS lookup.
    runtime.shutdown_background();
    Ok(is_refused)
}

fn cluster_ca(connection: &ConnectionOptions) -> Result<Option<PathBuf>, Failure> {
    if let Some(path) = &connection.config {
        let config = Source::read(path)?.for_admin_command().parse();
        return Ok(config
            .map_err(|error| Failure::usage(error.to_string()))?
            .cluster
            .and_then(|cluster| cluster.ca));
    }
    connection_file(connection).map_or(Ok(None), |path| Ok(SavedConnection::read(&path)?.ca_file))
}

fn report(changed: &SettingsChanged, change: &str) -> Result<(), Failure> {
    print_line(&plain(change))?;
    changed.warnings.iter().for_each(|warning| warn(warning));
    Ok(())
}

pub(super) fn warn(warning: &str) {
    write_stderr(&format!("warning: {}\n", plain(warning)));
}
