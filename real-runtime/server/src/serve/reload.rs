//! Reloads users, access rules, certificates and logging options on SIGHUP, without interrupting
//! service.

use quorate_common::config::{AclRule, Config, ConfigSource, Listeners, LogOptions};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_node::access::rules::RuleList;
use quorate_node::access::users::override_warning;
use quorate_node::auth::Passwords;
use quorate_node::node::SharedNode;
use quorate_node::observability::log;
use quorate_node::os::signals::ReloadSignal;
use quorate_node::transport::Stream;
use quorate_node::transport::tls::{LoadedTlsConfigs, TlsKeys};
use quorate_node::util::tasks::spawn_blocking;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The result of reloading users and access rules.
#[derive(Default)]
pub(super) struct AccessReload {
    pub(super) has_new_passwords: bool,
    pub(super) errors: Vec<String>,
    pub(super) warning: Option<String>,
}

/// Reloads the access rules from the file `config`, and the users from the file `passwords`. The new ones also
/// apply to connected clients. If either file is unusable, the error is logged and neither is applied, so that
/// new users cannot get permissions from old rules.
pub(super) async fn apply_access_files<S: Stream>(
    config: Option<PathBuf>,
    passwords: Option<PathBuf>,
    node: &SharedNode<S>,
) -> AccessReload {
    // Read on the blocking pool, because the disk may be slow and the files large.
    let read = spawn_blocking(move || {
        let rules = config.as_deref().map(access_rules).transpose();
        let users = passwords.as_deref().map(Passwords::read).transpose();
        (rules, users)
    });
    let mut errors = Vec::new();
    match read.await {
        Ok((Ok(rules), Ok(users))) => return replace_access(node, rules, users),
        Ok((rules, users)) => {
            let readable = (rules.is_ok(), users.is_ok());
            if let Err(why) = rules {
                errors.push(why.to_string());
                tracing::error!(
                    name: "rules_not_reloaded", target: "auth",
                    "cannot reload the access rules; the previous rules stay in effect: {why}"
                );
            }
            if let Err(why) = users {
                errors.push(why.to_string());
                tracing::error!(
                    name: "passwords_not_reloaded", target: "auth",
                    "cannot reload the password file; the previous users stay in effect: {why}"
                );
            }
            match readable {
                (true, false) => {
                    tracing::error!(
                        name: "rules_not_reloaded", target: "auth",
                        "the access rules were not reloaded either, because they are applied together \
                         with the password file"
                    );
                }
                (false, true) => {
                    tracing::error!(
                        name: "passwords_not_reloaded", target: "auth",
                        "the password file was not reloaded either, because it is applied together \
                         with the access rules"
                    );
                }
                _ => {}
            }
        }
        Err(error) => {
            errors.push(format!("the task that reads the files failed: {error}"));
            tracing::error!(
                name: "access_not_reloaded", target: "auth",
                %error, "the task that reloads users and access rules failed; the previous ones stay in \
                     effect"
            );
        }
    }
    AccessReload { errors, ..AccessReload::default() }
}

fn replace_access<S: Stream>(
    node: &SharedNode<S>,
    mut rules: Option<Vec<AclRule>>,
    users: Option<Passwords>,
) -> AccessReload {
    let mut node = node.borrow_mut();
    let settings = node.settings();
    let warning = users.as_ref().and_then(|new| override_warning(node.file_access(), &settings, new));
    if let Some(warning) = &warning {
        tracing::warn!(name: "passwords_overridden", target: "auth", "{}", plain(warning));
    }
    let mut result = AccessReload { has_new_passwords: users.is_some(), errors: Vec::new(), warning };
    let has_only_file_rules = !node.file_access().acl.is_empty() && RuleList::read(&settings).is_none();
    // The rules may be gone by accident, for example if an editor ran out of disk space and left an
    // empty file.
    if rules.take_if(|rules| rules.is_empty() && has_only_file_rules).is_some() {
        let why = "the configuration no longer has access rules, which would allow everything; the previous \
                   rules stay in effect. To remove all rules, restart the node";
        tracing::error!(
            name: "rules_not_reloaded", target: "auth",
            "{why}"
        );
        result.errors.push(why.to_owned());
    }
    let counts = (rules.as_ref().map(Vec::len), users.as_ref().map(Passwords::users));
    if counts != (None, None) {
        node.replace_files(rules.map(Arc::from), users.map(Arc::new));
    }
    if let Some(rules) = counts.0 {
        tracing::info!(
            name: "rules_reloaded", target: "auth",
            rules, "reloaded the access rules"
        );
    }
    if let Some(users) = counts.1 {
        tracing::info!(
            name: "passwords_reloaded", target: "auth",
            users, "reloaded the password file"
        );
    }
    result
}

/// The cause of a reload.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trigger {
    /// SIGHUP, or `quorate config reload`.
    Operator,
    /// A file has changed. That can be an accident, so the reload must not readmit a revoked certificate.
    FileChange,
}

/// Reloads the certificates and revocation lists named in `config`, and logs the result. If a file is
/// unusable, nothing changes. Open connections are kept unless the peer's certificate is now revoked or its
/// CA is no longer trusted.
pub(super) async fn apply_certificates(
    config: Arc<Config>,
    listeners: Listeners,
    keys: &TlsKeys,
    trigger: Trigger,
) -> Result<(), Failure> {
    let current = keys.files();
    let load = move || {
        let earlier = (trigger == Trigger::FileChange).then(|| current.revocation_record());
        LoadedTlsConfigs::load(&config, &listeners, earlier.unwrap_or_default())
    };
    let read = spawn_blocking(load).await;
    let read = read.map_err(|error| Failure::run(format!("the task that reads the files failed: {error}")));
    let check = |files: LoadedTlsConfigs| match keys.crl_lost_in(&files) {
        Some(path) if trigger == Trigger::FileChange => Err(Failure::run(format!(
            "the revocation list (CRL) in {} is missing or older than before; restore the list, or readmit \
             the certificates that it has revoked with `quorate config reload`",
            path.display()
        ))),
        _ => Ok(files),
    };
    let files = read.and_then(|files| check(files?)).inspect_err(|why| {
        tracing::error!(
            name: "certificates_not_reloaded", target: "tls",
            "cannot reload the certificates; the previous ones stay in effect: {why}"
        );
    })?;
    keys.replace(files);
    if let Err(error) = keys.disconnect_rejected().await {
        tracing::error!(
            name: "certificates_not_rechecked", target: "tls",
            %error, "cannot recheck the certificates of open connections; restart the node to \
                 close connections with revoked certificates"
        );
    }
    tracing::info!(
        name: "certificates_reloaded", target: "tls",
        "reloaded the certificates"
    );
    Ok(())
}

/// Reloads the `[log]` section of the configuration at `path`, and logs the result. If the file is unusable,
/// nothing changes. `current` holds the options in effect.
pub(super) async fn apply_log_options(path: PathBuf, current: &mut LogOptions) -> Result<(), Failure> {
    let read = spawn_blocking(move || ConfigSource::read(&path)?.parse()).await;
    let read = read
        .unwrap_or_else(|error| Err(Failure::run(format!("the task that reads the file failed: {error}"))));
    let Config { log: options, .. } = read.inspect_err(|why| {
        tracing::error!(
            name: "log_not_reloaded", target: "node",
            "cannot reload the [log] options; the previous ones stay in effect: {why}"
        );
    })?;
    if options != *current {
        log::change(&options);
        tracing::info!(
            name: "log_reloaded", target: "node",
            level = %options.level, before = %current.level, "reloaded the [log] options"
        );
        *current = options;
    }
    Ok(())
}

/// Logs on every signal that there is nothing to reload.
pub(crate) async fn log_nothing_to_reload(mut signal: ReloadSignal) {
    while signal.next().await.is_some() {
        tracing::info!(
            name: "nothing_to_reload", target: "node",
            "received SIGHUP, but there is no configuration file or password file to reload"
        );
    }
}

/// Reads the access rules from the configuration file. Other options are not validated, because the
/// command line may have overridden them.
fn access_rules(path: &Path) -> Result<Vec<AclRule>, Failure> {
    let source = ConfigSource::read(path)?;
    let config = source.parse()?;
    config.check_acl().map_err(|error| source.failure(&error))?;
    Ok(config.acl)
}
