//! The sections of the configuration file that are not fields of [`Config`](super::Config).
//!
//! Programs build `Config` and its sections with struct literals, so these structs cannot get new
//! fields. A new section is a field of [`ExtraOptions`] instead, and is listed in
//! [`ExtraOptions::SECTIONS`] and in `options::SECTIONS`.

use super::environment::EnvironmentOptions;
use super::invalid_option::InvalidOption;
use super::sections::admin::AdminOptions;
use super::sections::backlog::BacklogSection;
use super::sections::backup::BackupSection;
use super::sections::balancing::BalancingOptions;
use super::sections::bridge::BridgeOptions;
use super::sections::listener::ListenerOptions;
use super::sections::messages::MessagesSection;
use super::sections::notifications::{EmailOptions, WebhookOptions};
use super::sections::recovery::RecoverySection;
use super::sections::sharding::ShardingOptions;
use super::sections::validation::ValidationSection;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use toml::de::DeTable;

/// The options that [`Source::parse_all`](super::Source::parse_all) returns beside the `Config`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ExtraOptions {
    pub environment: EnvironmentOptions,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub listener: Vec<ListenerOptions>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bridge: Vec<BridgeOptions>,
    pub admin: AdminOptions,
    pub backlog: BacklogSection,
    pub messages: MessagesSection,
    pub validation: ValidationSection,
    pub sharding: ShardingOptions,
    pub balancing: BalancingOptions,
    pub backup: BackupSection,
    pub recovery: RecoverySection,
    pub webhooks: WebhookOptions,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub email: Option<EmailOptions>,
}

impl ExtraOptions {
    /// The names of the fields.
    const SECTIONS: &[&str] = &[
        "environment",
        "listener",
        "bridge",
        "admin",
        "backlog",
        "messages",
        "validation",
        "balancing",
        "sharding",
        "backup",
        "recovery",
        "webhooks",
        "email",
    ];

    /// Rejects contradictory or unsafe values.
    pub(crate) fn check(&self) -> Result<(), InvalidOption> {
        self.balancing.check()?;
        self.messages.check()?;
        self.webhooks.check()?;
        self.email.as_ref().map_or(Ok(()), EmailOptions::check)
    }

    /// Removes the extra sections from the parsed `file`, and returns them.
    pub(super) fn extract<'i>(file: &mut DeTable<'i>) -> DeTable<'i> {
        Self::SECTIONS.iter().filter_map(|name| file.remove_entry(*name)).collect()
    }

    /// The keys and paths of all configured input files.
    #[doc(hidden)]
    pub fn input_files(&mut self) -> Vec<(&'static str, &mut PathBuf)> {
        let mut files = vec![("admin.token_file", self.admin.token_file.as_mut())];
        files.extend(self.listener.iter_mut().flat_map(ListenerOptions::input_files));
        files.extend(self.bridge.iter_mut().flat_map(BridgeOptions::input_files));
        if let Some(email) = &mut self.email {
            files.push(("email.ca", email.ca.as_mut()));
            files.push(("email.password_file", email.password_file.as_mut()));
        }
        files.into_iter().filter_map(|(key, path)| Some((key, path?))).collect()
    }
}

/// Parses trusted `text`, such as the documented examples, without resolving paths or host names.
pub(super) fn parse_examples(text: &str) -> Result<(super::Config, ExtraOptions), toml::de::Error> {
    let mut file = DeTable::parse(text)?;
    let extra = toml::Spanned::new(file.span(), ExtraOptions::extract(file.get_mut()));
    let config = super::Config::deserialize(toml::Deserializer::from(file))?;
    Ok((config, ExtraOptions::deserialize(toml::Deserializer::from(extra))?))
}
