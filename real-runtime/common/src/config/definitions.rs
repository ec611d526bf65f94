//! Bridges and alert destinations in a form that needs no files: their options, and the contents of the
//! files that the options name. The API, the replicated settings and invitations use this form.

use super::Config;
use super::credentials::{Credentials, FILE_OPTIONS};
use super::sections::bridge::BridgeOptions;
use super::sections::notifications::{EmailOptions, check_webhook};
use super::webhook_url::WebhookUrl;
use crate::text_file;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::fmt;
use std::path::Path;

const FILE_BYTES_MAX: u64 = 1 << 20;

/// The options of one table, by their names.
pub type OptionMap = Map<String, Value>;

/// A bridge, without its name.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BridgeDefinition {
    /// The options of a `[[bridge]]` table, except `name` and those that name a file.
    pub options: OptionMap,
    #[serde(default)]
    pub credentials: Credentials,
}

/// The service behind an alert destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DestinationKind {
    Webhook,
    Slack,
    Discord,
    Teams,
    Ntfy,
    Alertmanager,
    Email,
}

/// An alert destination, without its name.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DestinationDefinition {
    pub kind: DestinationKind,
    /// The URL, for every kind except "email".
    #[serde(default)]
    pub url: Option<String>,
    /// For "email": the options of `[email]`, except those that name a file.
    #[serde(default)]
    pub options: OptionMap,
    #[serde(default)]
    pub credentials: Credentials,
}

/// The options of an alert destination, from a file or from a [`DestinationDefinition`].
#[derive(Clone, PartialEq, Eq)]
pub enum DestinationOptions {
    /// A kind other than [`DestinationKind::Email`], and a URL.
    Webhook(DestinationKind, String),
    Email(Box<EmailOptions>),
}

impl BridgeDefinition {
    /// Reads the files that `table` names. Options at their defaults are omitted.
    ///
    /// # Errors
    /// If a file is unreadable.
    pub fn read(table: &BridgeOptions) -> Result<Self, String> {
        let (mut options, defaults) = (option_map(table)?, option_map(&BridgeOptions::default())?);
        options.retain(|name, value| name != "name" && defaults.get(name) != Some(value));
        Ok(BridgeDefinition { credentials: extract_files(&mut options)?, options })
    }

    /// Converts the definition to the options of the bridge `name`, with the credentials embedded.
    /// [`bridge_configs`](super::bridge_configs) validates the result.
    ///
    /// # Errors
    /// If an option is unknown, has the wrong type, or names a file.
    pub fn to_options(&self, name: &str) -> Result<BridgeOptions, String> {
        let mut options = with_placeholders(&self.options, &self.credentials)?;
        if options.insert("name".to_owned(), name.into()).is_some() {
            return Err("`options` cannot have a `name`; remove it".to_owned());
        }
        let table = serde_json::from_value(options.into()).map_err(|error| invalid_options(&error))?;
        Ok(BridgeOptions { stored: Some(self.credentials.clone()), ..table })
    }
}

impl DestinationKind {
    /// The option or section of the configuration file for this kind. It is also the name of the
    /// destination in that file.
    pub fn option(self) -> &'static str {
        match self {
            DestinationKind::Webhook => "alerts.webhook",
            DestinationKind::Slack => "webhooks.slack",
            DestinationKind::Discord => "webhooks.discord",
            DestinationKind::Teams => "webhooks.teams",
            DestinationKind::Ntfy => "webhooks.ntfy",
            DestinationKind::Alertmanager => "webhooks.alertmanager",
            DestinationKind::Email => "email",
        }
    }
}

impl DestinationDefinition {
    /// Reads the files that `destination` names.
    ///
    /// # Errors
    /// If a file is unreadable.
    pub fn read(destination: &DestinationOptions) -> Result<Self, String> {
        let (url, mut options) = match destination {
            DestinationOptions::Webhook(_, url) => (Some(url.clone()), Map::new()),
            DestinationOptions::Email(email) => (None, option_map(email)?),
        };
        let credentials = extract_files(&mut options)?;
        Ok(DestinationDefinition { kind: destination.kind(), url, options, credentials })
    }

    /// Validates the definition as in a configuration file, and returns options with embedded credentials.
    ///
    /// # Errors
    /// If an option is invalid, or does not belong to the kind. The message does not show the URL.
    pub fn to_options(&self) -> Result<DestinationOptions, String> {
        match (self.kind, &self.url) {
            (DestinationKind::Email, Some(_)) => {
                Err("an e-mail destination has no URL; remove it".to_owned())
            }
            (DestinationKind::Email, None) => {
                let options = with_placeholders(&self.options, &self.credentials)?;
                let email =
                    serde_json::from_value(options.into()).map_err(|error| invalid_options(&error))?;
                let email = EmailOptions { stored: Some(self.credentials.clone()), ..email };
                email.check().map_err(|error| error.sentence)?;
                Ok(DestinationOptions::Email(Box::new(email)))
            }
            (kind, Some(url)) if self.options.is_empty() && self.credentials == Credentials::default() => {
                check_webhook(kind.option(), url).map_err(|error| error.sentence)?;
                Ok(DestinationOptions::Webhook(kind, url.clone()))
            }
            _ => Err("a webhook needs a URL, and takes no other option".to_owned()),
        }
    }
}

impl DestinationOptions {
    /// The destinations of a configuration file. Each is named by [`DestinationKind::option`].
    pub fn in_file(config: &Config) -> Vec<Self> {
        let urls = [
            (DestinationKind::Webhook, &config.alerts.webhook),
            (DestinationKind::Slack, &config.webhooks.slack),
            (DestinationKind::Discord, &config.webhooks.discord),
            (DestinationKind::Teams, &config.webhooks.teams),
            (DestinationKind::Ntfy, &config.webhooks.ntfy),
            (DestinationKind::Alertmanager, &config.webhooks.alertmanager),
        ];
        let webhooks = urls.into_iter().filter_map(|(kind, url)| Some(Self::Webhook(kind, url.clone()?)));
        webhooks.chain(config.email.clone().map(Box::new).map(Self::Email)).collect()
    }

    pub fn kind(&self) -> DestinationKind {
        match self {
            DestinationOptions::Webhook(kind, _) => *kind,
            DestinationOptions::Email(_) => DestinationKind::Email,
        }
    }

    /// The host of a webhook, or the recipients and the server of e-mail. It contains no credentials.
    pub fn target(&self) -> String {
        match self {
            DestinationOptions::Webhook(_, url) => {
                WebhookUrl::from_option(url).map(|url| url.host().to_owned()).unwrap_or_default()
            }
            DestinationOptions::Email(email) => format!("{} via {}", email.to.join(", "), email.server),
        }
    }
}

impl fmt::Debug for DestinationOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}({})", self.kind(), self.target())
    }
}

impl fmt::Debug for DestinationDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DestinationDefinition").field("kind", &self.kind).finish_non_exhaustive()
    }
}

/// The options of `table`.
///
/// # Errors
/// If a path is not UTF-8.
pub fn option_map(table: &impl Serialize) -> Result<OptionMap, String> {
    match serde_json::to_value(table).map_err(|error| format!("{error}; rename the file"))? {
        Value::Object(options) => Ok(options),
        _ => unreachable!("a table is a struct"),
    }
}

/// Removes the options that name a file, and returns the contents of these files.
///
/// # Errors
/// If a file is unreadable.
pub fn extract_files(options: &mut OptionMap) -> Result<Credentials, String> {
    let mut credentials = Credentials::default();
    for (option, content) in FILE_OPTIONS.into_iter().zip(credentials.contents_mut()) {
        if let Some(Value::String(path)) = options.remove(option) {
            let text = text_file::read(Path::new(&path), FILE_BYTES_MAX);
            *content = Some(text.map_err(|error| format!("cannot read the `{option}` {path}: {error}"))?);
        }
    }
    Ok(credentials)
}

/// Adds a placeholder path to `options` for each of the `credentials`, so that the validation for
/// configuration files applies unchanged.
fn with_placeholders(options: &OptionMap, credentials: &Credentials) -> Result<OptionMap, String> {
    if let Some(option) = FILE_OPTIONS.into_iter().find(|option| options.contains_key(*option)) {
        return Err(format!("`{option}` would name a file on the node; send its contents in `credentials`"));
    }
    let mut options = options.clone();
    for (option, _) in credentials.files() {
        options.insert(option.to_owned(), Credentials::placeholder(option).into());
    }
    Ok(options)
}

fn invalid_options(error: &serde_json::Error) -> String {
    format!("invalid options: {error}; `quorate config` describes every option")
}

#[cfg(test)]
mod tests {
    use super::{BridgeDefinition, DestinationDefinition};
    use serde_json::{from_value, json};

    #[test]
    fn a_definition_names_no_file_and_shows_no_secret() {
        for option in super::FILE_OPTIONS {
            let bridge: BridgeDefinition = from_value(json!({ "options": { option: "a" } })).expect("JSON");
            assert!(bridge.to_options("a").expect_err(option).contains("would name a file"));
            let email = json!({ "kind": "email", "options": { option: "a" } });
            let email: DestinationDefinition = from_value(email).expect("JSON");
            assert!(email.to_options().expect_err(option).contains("would name a file"));
        }
        let bridge = json!({ "options": {}, "credentials": { "password": "SECRET", "key": "SECRET" } });
        let bridge: BridgeDefinition = from_value(bridge).expect("JSON");
        let mut shown = format!("{bridge:?} {:?}", bridge.to_options("a"));
        for (kind, is_valid) in [("slack", true), ("alertmanager", false), ("email", false)] {
            let webhook = json!({ "kind": kind, "url": "https://u:SECRET@chat.example/SECRET?SECRET" });
            let webhook: DestinationDefinition = from_value(webhook).expect("JSON");
            assert_eq!(webhook.to_options().is_ok(), is_valid, "{kind}");
            shown += &format!("{webhook:?} {:?}", webhook.to_options());
        }
        assert!(!shown.contains("SECRET"), "{shown}");
    }
}
