//! The read-only phase of startup. `quorate serve` continues from its result, and `quorate check`
//! stops after it.
//!
//! Every step that can fail because of the configuration, a file or the stored data belongs in
//! [`prepare`]. That way `check` finds the failure too, and a failed start leaves no trace.

use super::listen::{self, BoundListeners};
use super::open::{self, LoadedBroker};
use super::{member_certificate, secret, writable};
use quorate_admin::admin_api;
use quorate_admin::alerts;
use quorate_common::config::definitions::DestinationOptions;
use quorate_common::config::{AclRule, Config, Listeners};
use quorate_common::error::Failure;
use quorate_common::secret::Secret;
use quorate_node::auth::Passwords;
use quorate_node::os::shutdown::ShutdownSignal;
use quorate_node::storage::file_disk::FileDisk;
use quorate_node::transport::Net;
use quorate_node::transport::SecureNet;
use quorate_node::transport::admission::ConnectionLimiter;
use quorate_node::transport::bridge_dialer;
use quorate_node::transport::tls::{LoadedTlsConfigs, RevocationRecord, TlsKeys};

/// Whether startup runs for `quorate serve` or for `quorate check`.
pub(super) enum StartupMode<'a> {
    /// `quorate serve`: waits until the host has all listen addresses or a stop signal arrives, and
    /// locks the data directory.
    Serve(&'a mut dyn ShutdownSignal),
    /// `quorate check`: neither waits for missing listen addresses nor locks the data directory.
    Check {
        /// Whether a running node holds the data directory. Its log is changing, so it is not read.
        is_running: bool,
    },
}

/// The result of the read-only phase of startup: the secrets, listeners and recovered state that a
/// node needs in order to run.
pub(super) struct PreparedStartup<N: Net> {
    pub(super) net: SecureNet<N>,
    pub(super) secret: Secret,
    pub(super) passwords: Option<Passwords>,
    pub(super) monitoring: admin_api::TokenChecker,
    /// The listeners. `None` if the host lacks a configured address.
    pub(super) listeners: Option<BoundListeners<N::Listener>>,
    /// The recovered state. `None` if a signal interrupted startup or a node is already running.
    pub(super) data: Option<LoadedBroker>,
}

/// Reads the files that `config` names, binds its addresses on `net`, and replays the log. Each
/// client listener may have `handshakes` TLS handshakes at a time.
///
/// # Errors
/// If a file, an address or the stored data cannot be used.
pub(super) async fn prepare<N: Net + Clone + 'static>(
    net: N,
    config: &Config,
    handshakes: usize,
    mut mode: StartupMode<'_>,
) -> Result<PreparedStartup<N>, Failure> {
    super::await_restore::check(config)?;
    let passwords = passwords(config)?;
    let secret = secret(config)?;
    for bridge in &config.bridge {
        bridge_dialer::BridgeCredentials::read(bridge)
            .map_err(|why| Failure::run(format!("bridge {}: {why}", bridge.name)))?;
    }
    let clients = Listeners::new(config);
    let earlier = clients.with_tls().next().map(|_| RevocationRecord::load(&config.data));
    let keys = TlsKeys::new(LoadedTlsConfigs::load(config, &clients, earlier.unwrap_or_default())?);
    // Not fatal: the clock may not be set yet, and SIGHUP can load a new certificate.
    if let Err(why) = member_certificate::verify(config) {
        tracing::error!(name: "member_certificate_unusable", target: "tls", "{why}");
    }
    let monitoring =
        admin_api::TokenChecker::read(config).map_err(|error| Failure::run(error.to_string()))?;
    alerts::check_destinations(config, &DestinationOptions::in_file(config))
        .map_err(|error| Failure::run(error.to_string()))?;
    let admission = ConnectionLimiter::new(config.protection.admission());
    let net = SecureNet::new(net, keys)
        .with_handshakes(handshakes)
        .with_admission(&admission, config.tls.as_ref().map_or(0, |tls| tls.connections_max));
    // Bind the addresses first, so that a port in use is reported before a long log is read.
    let listeners = match &mut mode {
        StartupMode::Serve(signals) => listen::bind_all(&net, config, &clients, *signals).await?,
        StartupMode::Check { .. } => listen::bind_once(&net, config, &clients).await?,
    };
    let mut prepared = PreparedStartup { net, secret, passwords, monitoring, listeners, data: None };
    let disk = match mode {
        StartupMode::Serve(_) if prepared.listeners.is_none() => return Ok(prepared),
        StartupMode::Serve(_) => FileDisk::open_lazily(&config.data),
        StartupMode::Check { .. } => FileDisk::open_unlocked(&config.data),
    };
    let disk = disk.map_err(|error| Failure::run(error.to_string()))?;
    writable::check(config)?;
    let identified = open::identify(config, disk)?;
    if !matches!(mode, StartupMode::Check { is_running: true }) {
        prepared.data = Some(open::load(config, identified)?);
    }
    Ok(prepared)
}

fn passwords(config: &Config) -> Result<Option<Passwords>, Failure> {
    let Some(path) = &config.password_file else { return Ok(None) };
    let passwords = Passwords::read(path).map_err(|error| Failure::run(error.to_string()))?;
    for user in config.acl.iter().filter_map(AclRule::only_user).filter(|user| !passwords.contains_user(user))
    {
        tracing::warn!(
            name: "rule_for_nobody", target: "auth",
            user,
            "an [[acl]] rule names a user that is not in the password file, so the rule has no effect; \
             correct the name, or add the user with `quorate passwd`"
        );
    }
    Ok(Some(passwords))
}
