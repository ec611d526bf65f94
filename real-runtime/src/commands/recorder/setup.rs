//! Prepares a cluster for a recorder through the admin API. Each step prints its change, and is idempotent.

use super::login::{self, LoginFile};
use super::report::{report, warn};
use super::rules::RecorderIdentity;
use super::{advice, listeners};
use crate::commands::admin::api::{ApiClient, with_query};
use crate::commands::blocking::with_runtime;
use crate::commands::node_selector::{ConnectionOptions, connection_file, with_default_file};
use crate::commands::saved_connection::SavedConnection;
use quorate_common::address::{Address, Host};
use quorate_common::admin_types::cluster::Cluster;
use quorate_common::admin_types::v1::access::{UserPage, UserPassword};
use quorate_common::config::ConfigSource;
use quorate_common::error::Failure;
use quorate_node::auth::new_password;
use quorate_recorder::{BrokerUrl, Login, LoginOutcome};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

/// A new user reaches the nodes one by one, so a node that refuses it is tried once more after this time.
const PROPAGATION_DELAY: Duration = Duration::from_secs(1);

pub(super) struct RecorderSetup<'a> {
    pub(super) connection: &'a ConnectionOptions,
    pub(super) file: &'a LoginFile,
    /// The name of the recorder's own user.
    pub(super) name: &'a str,
    pub(super) client_id: &'a str,
    pub(super) filters: &'a BTreeSet<String>,
    /// Whether the database has never subscribed.
    pub(super) is_new: bool,
}

impl RecorderSetup<'_> {
    pub(super) fn run(&self, given: &Login, saved: &Login) -> Result<(), Failure> {
        let api = &mut ApiClient::connect(self.connection)?;
        let discovery = LoginSources::new(api, self.connection, given, saved)?;
        let mut login = discovery.login(|_| 0);
        login.check()?;
        let name = self.adopted_user(api, saved)?.unwrap_or_else(|| self.name.to_owned());
        let has_own_user =
            login.certificate.is_none() && login.user.as_ref().is_none_or(|user| *user == name);
        // A certificate determines its own user, whose rules are up to the administrator.
        let needs_rules = login.certificate.is_none() || login.user.is_some();
        let (client_id, filters) = (self.client_id, self.filters);
        if needs_rules {
            RecorderIdentity { user: login.user.as_deref().or(Some(&name)), client_id, filters }
                .check_denials(api)?;
        }
        // Advice is no reason to fail.
        if let Err(failure) = self.advise(api) {
            warn(&format!("cannot compare the filters with the broker's topics and sessions: {failure}"));
        }
        if has_own_user {
            // The old password is not restored, because it may have been changed after a leak.
            if given.password.is_none()
                && login.password.is_some()
                && is_refused(&discovery.probed(&login, filters)?)?
            {
                login.password = None;
            }
            Self::add_user(api, &name, &mut login)?;
        }
        if needs_rules {
            RecorderIdentity { user: login.user.as_deref(), client_id, filters }.allow_filters(api)?;
        }
        // This comes last, so that the next start repeats an interrupted setup.
        self.file.write(&discovery.probed(&login, filters)?)
    }

    /// The user of another recorder, if a new database takes over that recorder's session without its login.
    fn adopted_user(&self, api: &mut ApiClient, saved: &Login) -> Result<Option<String>, Failure> {
        if self.client_id == self.name || saved.user.is_some() {
            return Ok(None);
        }
        let sessions = advice::sessions(api, Some(self.client_id))?;
        let Some(session) = sessions.into_iter().find(|it| it.client == self.client_id) else {
            return Ok(None);
        };
        let user = session.user.filter(|user| login::is_generated(user));
        if user.is_some() && session.connected_to.is_some() {
            return Err(Failure::run(format!(
                "the recorder {:?} is connected; stop it before you adopt its queue, or omit --client-id",
                self.client_id
            )));
        }
        Ok(user)
    }

    fn advise(&self, api: &mut ApiClient) -> Result<(), Failure> {
        advice::check_filters(api, self.filters)?;
        advice::check_qos0_upgrades(api, self.filters)?;
        if self.is_new { advice::offer_queues(api, self.client_id, self.filters) } else { Ok(()) }
    }

    fn add_user(api: &mut ApiClient, name: &str, login: &mut Login) -> Result<(), Failure> {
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
}

/// The sources of a login: the command line, then the cluster's CA and addresses, and then the saved login.
pub(in crate::commands) struct LoginSources<'a> {
    cluster: Cluster,
    admin_host: Host,
    given: Login,
    saved: &'a Login,
}

impl<'a> LoginSources<'a> {
    pub(in crate::commands) fn new(
        api: &mut ApiClient,
        connection: &ConnectionOptions,
        given: &Login,
        saved: &'a Login,
    ) -> Result<Self, Failure> {
        let cluster = api
            .get("/cluster")
            .map_err(|failure| Failure::run(format!("{failure}; without an admin API, pass --broker URL")))?;
        let mut given = given.clone();
        if given.ca.is_none() {
            given.ca = login::read_pem(cluster_ca(connection)?.as_deref())?;
        }
        // The admin socket has a path in place of an address.
        let admin_host =
            api.address().parse::<Address>().map_or(Host::Number(Ipv4Addr::LOCALHOST.into()), |it| it.host());
        Ok(LoginSources { cluster, admin_host, given, saved })
    }

    /// The login, for which `choose` picks one of several listeners of a node.
    pub(in crate::commands) fn login(&self, choose: impl FnMut(&[BrokerUrl]) -> usize) -> Login {
        let (mut given, nodes) = (self.given.clone(), &self.cluster.nodes);
        if given.brokers.is_empty() {
            given.brokers = listeners::urls(nodes, &self.admin_host, given.ca.is_some(), choose);
            if nodes.iter().any(|node| node.report.is_none()) {
                let known: Vec<_> =
                    self.saved.brokers.iter().filter(|url| !given.brokers.contains(url)).cloned().collect();
                given.brokers.extend(known);
            }
        }
        login::merge(given, self.saved.clone())
    }

    /// `login` with the listeners at which it works best. A node does not report their authentication.
    pub(super) fn probed(&self, login: &Login, filters: &BTreeSet<String>) -> Result<Login, Failure> {
        with_runtime(|runtime| {
            let best = |urls: &[BrokerUrl]| {
                let mut best = (LoginOutcome::Unreachable, Reverse(0));
                for (index, url) in urls.iter().enumerate() {
                    if best.0 < LoginOutcome::Full {
                        best = best.max((runtime.block_on(login.access(url, filters)), Reverse(index)));
                    }
                }
                (best.0, best.1.0)
            };
            let chosen = self.login(|urls| match best(urls) {
                (LoginOutcome::Refused | LoginOutcome::LoginOnly, _) => {
                    std::thread::sleep(PROPAGATION_DELAY);
                    best(urls).1
                }
                (_, index) => index,
            });
            Ok(Login { brokers: chosen.brokers, ..login.clone() })
        })
    }
}

/// Whether the first node that answers refuses the credentials.
pub(in crate::commands) fn is_refused(login: &Login) -> Result<bool, Failure> {
    with_runtime(|runtime| {
        let mut answers =
            login.brokers.iter().map(|url| runtime.block_on(login.access(url, &BTreeSet::new())));
        Ok(answers.find(|access| *access != LoginOutcome::Unreachable) == Some(LoginOutcome::Refused))
    })
}

fn cluster_ca(connection: &ConnectionOptions) -> Result<Option<PathBuf>, Failure> {
    let connection = &with_default_file(connection)?;
    if let Some(path) = &connection.config {
        let config = ConfigSource::read(path)?.for_admin_command().parse();
        return Ok(config
            .map_err(|error| Failure::usage(error.to_string()))?
            .cluster
            .and_then(|cluster| cluster.ca));
    }
    connection_file(connection).map_or(Ok(None), |path| Ok(SavedConnection::read(&path)?.ca_file))
}
