//! Reloads all of a node's files, on SIGHUP or for `quorate config reload`, and reports the effect
//! of each changed option. Certificates are also reloaded when their files change.

use super::reload::{
    Trigger, apply_access_files, apply_certificates, apply_log_options, log_nothing_to_reload,
};
use super::renewal::{self, CertificateWatcher};
use super::table_reload::{self, AppliedConfigTables};
use super::{ServeArgs, load_config, protected_data};
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_admin::admin_api::{ReloadFiles, SharedTokenChecker};
use quorate_common::admin_types::to_json;
use quorate_common::admin_types::v1::access::{NodeReload, OptionChange, ReloadEffect};
use quorate_common::config::{Config, Listeners, LogOptions};
use quorate_common::error::Failure;
use quorate_node::access::limits::Limit;
use quorate_node::node::SharedNode;
use quorate_node::os::signals::ReloadSignal;
use quorate_node::transport::Stream;
use quorate_node::transport::tls::TlsKeys;
use quorate_node::util::tasks::spawn_blocking;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::task::spawn_local;
use tokio::time::sleep;

/// The value of every option, by its name.
pub(super) struct OptionValues(BTreeMap<String, Value>);

impl OptionValues {
    pub(super) fn of(config: &Config) -> Self {
        let mut values = BTreeMap::new();
        // A path that is not UTF-8 has no JSON form. Such a configuration reports no changes.
        let parts = [serde_json::to_value(config), config.serialize_sections(serde_json::value::Serializer)];
        for (name, value) in parts.iter().flatten().filter_map(Value::as_object).flatten() {
            match value.as_object() {
                Some(section) => {
                    values
                        .extend(section.iter().map(|(key, value)| (format!("{name}.{key}"), value.clone())));
                }
                // An absent section has no options.
                None if value.is_null() => {}
                None => drop(values.insert(name.clone(), value.clone())),
            }
        }
        // The order of the members has no effect.
        if let Some(cluster) = &config.cluster {
            values.insert("cluster.members".to_owned(), format!("{:?}", cluster.member_addresses()).into());
        }
        values.insert("acl".to_owned(), to_json(&config.acl));
        OptionValues(values)
    }

    fn changed_in(&self, new: &Self) -> BTreeSet<String> {
        let names = self.0.keys().chain(new.0.keys());
        names.filter(|name| self.0.get(*name) != new.0.get(*name)).cloned().collect_btree()
    }
}

struct ConfigReloader<S> {
    args: ServeArgs,
    /// The configuration with which the node started.
    config: Arc<Config>,
    listeners: Listeners,
    node: SharedNode<S>,
    keys: TlsKeys,
    guard: SharedTokenChecker,
    /// The options in effect. The lock serializes reloads.
    loaded: Mutex<(OptionValues, LogOptions)>,
    /// The lock serializes the reloads of certificates.
    renewals: Mutex<CertificateWatcher>,
}

/// Reloads on every `signal` and on every [`ReloadFiles`] call. `values` are the options at startup.
pub(super) fn start<S: Stream>(
    signal: Option<ReloadSignal>,
    (args, config, values): (&ServeArgs, &Config, OptionValues),
    listeners: &Listeners,
    node: &SharedNode<S>,
    keys: &TlsKeys,
    guard: SharedTokenChecker,
) {
    let reloader = Rc::new(ConfigReloader {
        args: args.clone(),
        config: Arc::new(config.clone()),
        listeners: listeners.clone(),
        node: node.clone(),
        keys: keys.clone(),
        guard,
        loaded: Mutex::new((values, config.log.clone())),
        renewals: Mutex::new(CertificateWatcher::new(config, listeners)),
    });
    if listeners.with_tls().next().is_some() {
        spawn_local(reloader.clone().reload_renewed_certificates());
    }
    let (calls, shared) = (node.borrow().member_calls(), reloader.clone());
    calls.register(async move |ReloadFiles| Ok(shared.reload().await));
    let Some(mut signal) = signal else { return };
    // Only one task may listen for the signal, because each listener reports a reload to systemd.
    if config.password_file.is_none() && args.config.is_none() {
        spawn_local(log_nothing_to_reload(signal));
        return;
    }
    spawn_local(async move {
        // A signal that arrives during a reload triggers one more reload.
        while signal.next().await.is_some() {
            reloader.reload().await;
        }
    });
}

impl<S: Stream> ConfigReloader<S> {
    async fn reload(&self) -> NodeReload {
        let mut loaded = self.loaded.lock().await;
        let (values, log) = &mut *loaded;
        let mut report = NodeReload::default();
        let passwords = self.config.password_file.clone();
        let access = apply_access_files(self.args.config.clone(), passwords, &self.node).await;
        report.reloaded.extend(access.has_new_passwords.then(|| "passwords".to_owned()));
        report.errors.extend(access.errors);
        report.warnings.extend(access.warning);
        if self.listeners.with_tls().next().is_some() {
            let before = self.keys.files();
            match self.reload_certificates(&mut *self.renewals.lock().await, Trigger::Operator).await {
                Ok(()) => report.reloaded.push("certificates".to_owned()),
                Err(error) => report.errors.push(error.to_string()),
            }
            let dropped = before.revocations_dropped_by(&self.keys.files());
            if dropped > 0 {
                let warning = format!(
                    "certificates that were revoked are accepted again, because no revocation list (CRL) has \
                     them any more: {dropped}. If that is a mistake, restore the list"
                );
                tracing::warn!(name: "revocations_dropped", target: "tls", "{warning}");
                report.warnings.push(warning);
            }
        }
        self.apply_tokens(&mut report).await;
        let Some(path) = self.args.config.clone() else { return report };
        report.errors.extend(apply_log_options(path, log).await.err().map(|error| error.to_string()));
        let args = self.args.clone();
        match read_blocking(move || load_config(&args)).await {
            Ok(config) => {
                // A reload can add the first access rule. Only a start removes the protection.
                if protected_data::restricts_access(&config) {
                    let running = self.config.clone();
                    let recorded = read_blocking(move || protected_data::record(&running, true)).await;
                    report.errors.extend(recorded.err());
                }
                let tables = table_reload::apply(&self.node, &self.config, &config, &mut report).await;
                report.changes = self.apply_options(&config, values, log, tables);
            }
            Err(error) if report.errors.contains(&error) => {}
            Err(error) => {
                tracing::error!(
                    name: "options_invalid", target: "node",
                    "the configuration is invalid, so the limits stay unchanged and a restart would fail: {error}"
                );
                report.errors.push(error);
            }
        }
        report.errors.dedup();
        report
    }

    /// Reloads the certificates whenever their files have changed. Never returns.
    async fn reload_renewed_certificates(self: Rc<Self>) {
        let lock = self.renewals.lock().await;
        self.node.borrow_mut().host_state().certificate_error = self.missing_crl();
        self.save_revocations().await;
        drop(lock);
        loop {
            sleep(renewal::POLL_INTERVAL).await;
            let mut renewals = self.renewals.lock().await;
            if on_blocking_pool(&mut renewals, CertificateWatcher::has_changed).await {
                // The failure is logged, and there is no caller to report it to.
                self.reload_certificates(&mut renewals, Trigger::FileChange).await.ok();
            }
        }
    }

    async fn reload_certificates(
        &self,
        renewals: &mut CertificateWatcher,
        trigger: Trigger,
    ) -> Result<(), Failure> {
        on_blocking_pool(renewals, CertificateWatcher::before_load).await;
        let result =
            apply_certificates(self.config.clone(), self.listeners.clone(), &self.keys, trigger).await;
        self.node.borrow_mut().host_state().certificate_error =
            result.as_ref().err().map(ToString::to_string).or_else(|| self.missing_crl());
        self.save_revocations().await;
        result
    }

    /// The problem to report if the node has started without the CRL of its earlier revocations.
    fn missing_crl(&self) -> Option<String> {
        (self.keys.files().revocations_without_crl() > 0).then(|| {
            "a revocation list (CRL) is missing; restore the list, or readmit the certificates that it has \
             revoked with `quorate config reload`"
                .to_owned()
        })
    }

    /// Stores the revocations in effect for the next start. The caller holds the lock on `renewals`.
    async fn save_revocations(&self) {
        let (files, config) = (self.keys.files(), self.config.clone());
        let saved = spawn_blocking(move || files.revocation_record().save(&config.data)).await;
        saved.expect("saving the revocations does not panic");
    }

    /// Replaces the monitoring and admin tokens if their files have changed.
    async fn apply_tokens(&self, report: &mut NodeReload) {
        let current = self.guard.borrow().clone();
        match read_blocking(move || current.reread()).await {
            Ok(guard) if guard == *self.guard.borrow() => {}
            Ok(guard) => {
                self.guard.replace(guard);
                self.node.borrow_mut().record_audit("changed", json!({ "what": "tokens" }));
                tracing::info!(name: "tokens_reloaded", target: "monitoring", "reloaded the tokens");
                report.reloaded.push("tokens".to_owned());
            }
            Err(error) => {
                tracing::error!(
                    name: "tokens_not_reloaded", target: "monitoring",
                    "cannot reload the tokens; the previous tokens stay in effect: {error}"
                );
                report.errors.push(error);
            }
        }
    }

    /// Applies the run-time limits, and determines the effect of each option that differs from `values`.
    fn apply_options(
        &self,
        config: &Config,
        values: &mut OptionValues,
        log: &LogOptions,
        tables: AppliedConfigTables,
    ) -> Vec<OptionChange> {
        let mut node = self.node.borrow_mut();
        node.replace_protection(config.protection.clone());
        let new = OptionValues::of(config);
        let applied_if = |is_applied| if is_applied { ReloadEffect::Applied } else { ReloadEffect::Failed };
        let mut changes = Vec::new();
        for option in values.changed_in(&new) {
            let effect = match Limit::named(&option) {
                Some(limit) if limit.replicated(&node.settings()).is_some() => ReloadEffect::Overridden,
                Some(_) => ReloadEffect::Applied,
                // This option applies whenever the file is read. Options that it changes are listed
                // separately.
                None if option == "environment.expand" => ReloadEffect::Applied,
                None if option == "acl" => applied_if(*node.file_access().acl == *config.acl),
                None if option.starts_with("log.") => applied_if(*log == config.log),
                None => tables.includes(&option).map_or(ReloadEffect::NeedsRestart, applied_if),
            };
            match effect {
                ReloadEffect::Applied | ReloadEffect::Overridden => {
                    values.0.remove(&option);
                    values.0.extend(new.0.get(&option).map(|value| (option.clone(), value.clone())));
                }
                ReloadEffect::NeedsRestart => tracing::info!(
                    name: "option_needs_restart", target: "node",
                    "`{option}` has changed and needs a restart"
                ),
                ReloadEffect::Failed => {}
            }
            changes.push(OptionChange { option, effect });
        }
        changes
    }
}

/// Runs `look`, which reads the metadata of files, on the blocking pool.
async fn on_blocking_pool<T: Send + 'static>(
    renewals: &mut CertificateWatcher,
    look: fn(&mut CertificateWatcher) -> T,
) -> T {
    let mut copy = renewals.clone();
    let looked = spawn_blocking(move || (look(&mut copy), copy)).await;
    let (result, updated) = looked.expect("reading metadata does not panic");
    *renewals = updated;
    result
}

/// Runs `read` on the blocking pool, because the disk may be slow.
async fn read_blocking<T: Send + 'static, E: ToString>(
    read: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, String> {
    let result = spawn_blocking(move || read().map_err(|error| error.to_string())).await;
    result.unwrap_or_else(|error| Err(format!("the task that reads the file failed: {error}")))
}
