//! Reloads users, access rules, certificates and logging options on SIGHUP, without interrupting
//! service.

use crate::auth::Passwords;
use crate::config::{AclRule, Config, LogOptions, Source};
use crate::error::Failure;
use crate::node::SharedNode;
use crate::observability::log;
use crate::os::signals::ReloadSignal;
use crate::transport::Stream;
use crate::transport::tls::{KeyFiles, Keys};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The files that configure authentication and authorization.
#[derive(Clone, Debug, Default)]
pub struct AccessFiles {
    /// The configuration file, from which the access rules are read.
    pub config: Option<PathBuf>,
    /// The password file.
    pub passwords: Option<PathBuf>,
}

/// Reloads the password file at `path` on every signal. Equivalent to [`reload_access`] without
/// access rules.
pub async fn reload_passwords<S: Stream>(signal: ReloadSignal, path: PathBuf, node: SharedNode<S>) {
    reload_access(signal, AccessFiles { config: None, passwords: Some(path) }, node).await;
}

/// Reloads users and access rules on every signal. The new ones also apply to connected clients. If
/// either file is unusable, the error is logged and neither is applied, so that new users cannot
/// get permissions from old rules.
pub async fn reload_access<S: Stream>(mut signal: ReloadSignal, files: AccessFiles, node: SharedNode<S>) {
    // A signal that arrives during a reload triggers one more reload.
    while signal.next().await.is_some() {
        let files = files.clone();
        // Read on the blocking pool, because the disk may be slow and the files large.
        let read = tokio::task::spawn_blocking(move || {
            let rules = files.config.as_deref().map(access_rules).transpose();
            let users = files.passwords.as_deref().map(Passwords::read).transpose();
            (rules, users)
        });
        match read.await {
            Ok((Ok(rules), Ok(users))) => replace_access(&node, rules, users),
            Ok((rules, users)) => {
                let readable = (rules.is_ok(), users.is_ok());
                if let Err(why) = rules {
                    tracing::error!(
                        name: "rules_not_reloaded", target: "auth",
                        "cannot reload the access rules; the previous rules stay in effect: {why}"
                    );
                }
                if let Err(why) = users {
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
                tracing::error!(
                    name: "access_not_reloaded", target: "auth",
                    %error, "the task that reloads users and access rules failed; the previous ones stay in \
                         effect"
                );
            }
        }
    }
}

fn replace_access<S: Stream>(node: &SharedNode<S>, rules: Option<Vec<AclRule>>, users: Option<Passwords>) {
    let mut node = node.borrow_mut();
    if let Some(rules) = rules {
        if rules.is_empty() && !node.file_access().acl.is_empty() {
            // The rules may be gone by accident, for example if an editor ran out of disk space and
            // left an empty file.
            tracing::error!(
                name: "rules_not_reloaded", target: "auth",
                "the configuration no longer has access rules, which would allow everything; the previous \
                 rules stay in effect. To remove all rules, restart the node"
            );
        } else {
            let count = rules.len();
            node.replace_acl(Arc::from(rules));
            tracing::info!(
                name: "rules_reloaded", target: "auth",
                rules = count, "reloaded the access rules; changes to other options, except [log], need a restart"
            );
        }
    }
    if let Some(users) = users {
        let count = users.users();
        node.replace_passwords(Arc::new(users));
        tracing::info!(
            name: "passwords_reloaded", target: "auth",
            users = count, "reloaded the password file"
        );
    }
}

/// Reloads the certificates and revocation lists named in `config` on every signal. If a file is
/// unusable, the error is logged and nothing changes. Open connections are kept unless the peer's
/// certificate is now revoked or its CA is no longer trusted.
pub async fn reload_certificates(mut signal: ReloadSignal, config: Config, keys: Keys) {
    let config = Arc::new(config);
    while signal.next().await.is_some() {
        let config = config.clone();
        let read = tokio::task::spawn_blocking(move || KeyFiles::load(&config)).await;
        let read =
            read.map_err(|error| Failure::run(format!("the task that reads the files failed: {error}")));
        match read.and_then(|files| Ok(files?)) {
            Ok(files) => {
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
            }
            Err(why) => {
                tracing::error!(
                    name: "certificates_not_reloaded", target: "tls",
                    "cannot reload the certificates; the previous ones stay in effect: {why}"
                );
            }
        }
    }
}

/// Reloads the `[log]` section of the configuration at `path` on every signal. If the file is
/// unusable, the error is logged and nothing changes. `current` holds the options initially in
/// effect.
pub async fn reload_log(mut signal: ReloadSignal, path: PathBuf, mut current: LogOptions) {
    while signal.next().await.is_some() {
        let path = path.clone();
        let read = tokio::task::spawn_blocking(move || Source::read(&path)?.parse()).await;
        match read.unwrap_or_else(|error| {
            Err(Failure::run(format!("the task that reads the file failed: {error}")))
        }) {
            Ok(Config { log: options, .. }) if options != current => {
                log::change(&options);
                tracing::info!(
                    name: "log_reloaded", target: "node",
                    level = %options.level, before = %current.level, "reloaded the [log] options"
                );
                current = options;
            }
            Ok(_) => {}
            Err(why) => {
                tracing::error!(
                    name: "log_not_reloaded", target: "node",
                    "cannot reload the [log] options; the previous ones stay in effect: {why}"
                );
            }
        }
    }
}

/// Logs on every signal that there is nothing to reload.
pub async fn log_nothing_to_reload(mut signal: ReloadSignal) {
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
    let source = Source::read(path)?;
    let config = source.parse()?;
    config.check_acl().map_err(|error| source.failure(&error))?;
    Ok(config.acl)
}
