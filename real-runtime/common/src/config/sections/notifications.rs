//! The `[webhooks]` and `[email]` sections: the destinations of alert notifications.

use crate::address::Address;
use crate::config::credentials::Credentials;
use crate::config::invalid_option::{InvalidOption, invalid};
use crate::config::schema::section;
use crate::config::webhook_url::WebhookUrl;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The registered port of SMTP submission with implicit TLS (RFC 8314).
const IMPLICIT_TLS_PORT: u16 = 465;

section! {
    name = "webhooks";

    /// Services that receive each alert in their own format, in addition to `alerts.webhook`.
    /// `quorate alerts test` sends a test alert to each of them.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct WebhookOptions {
        /// The URL of a Slack incoming webhook.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"https://slack.example/services/T0/B0/SECRET\""]
        pub slack: Option<String> = None,
        /// The URL of a Discord webhook.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"https://discord.example/api/webhooks/1/SECRET\""]
        pub discord: Option<String> = None,
        /// The URL of a Microsoft Teams workflow that posts webhook requests to a channel.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"https://teams.example/workflows/1/invoke?sig=SECRET\""]
        pub teams: Option<String> = None,
        /// The URL of an ntfy topic. For a protected topic, put `USER:PASSWORD@` or `:TOKEN@`
        /// before the host.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"https://ntfy.example/lab-alerts\""]
        pub ntfy: Option<String> = None,
        /// The URL of an Alertmanager's `/api/v2/alerts`. Active alerts are resent every minute.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"http://alertmanager.example:9093/api/v2/alerts\""]
        pub alertmanager: Option<String> = None,
    }
}

section! {
    name = "email";

    /// Sends each alert by e-mail through an SMTP server.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct EmailOptions {
        /// The SMTP server, "NAME:PORT" or "ADDRESS:PORT".
        #[example = "\"smtp.lab.example:587\""]
        pub server: Address,
        /// "starttls": upgrade the connection, and fail if the server cannot (usually port 587).
        /// "tls": TLS from the start (port 465). "none": no encryption.
        #[serde(default)]
        pub encryption: SmtpEncryption,
        /// The certificate authorities for the server's certificate, instead of the system's.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[example = "\"./smtp-ca.crt\""]
        pub ca: Option<PathBuf>,
        /// The user name for authentication (PLAIN or LOGIN). Requires `password_file`, and
        /// encryption unless `server` is a loopback IP address.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[example = "\"quorate\""]
        pub user: Option<String>,
        /// A file whose first line is the password. It is read for each e-mail.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[example = "\"./smtp-password\""]
        pub password_file: Option<PathBuf>,
        /// The sender's address, optionally as `NAME <ADDRESS>`.
        #[example = "\"quorate@lab.example\""]
        pub from: String,
        /// The recipients' addresses.
        #[example = "[\"admin@lab.example\"]"]
        pub to: Vec<String>,
    }
    other_fields {
        /// The credentials of a destination that is not defined in a node's file. Its paths are placeholders.
        #[serde(skip)]
        pub stored: Option<Credentials>,
    }
}

/// The value of `email.encryption`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SmtpEncryption {
    #[default]
    StartTls,
    Tls,
    None,
}

impl WebhookOptions {
    /// Validates the section.
    pub(in crate::config) fn check(&self) -> Result<(), InvalidOption> {
        let WebhookOptions { slack, discord, teams, ntfy, alertmanager } = self;
        for (key, url) in [
            ("webhooks.slack", slack),
            ("webhooks.discord", discord),
            ("webhooks.teams", teams),
            ("webhooks.ntfy", ntfy),
            ("webhooks.alertmanager", alertmanager),
        ] {
            url.as_ref().map_or(Ok(()), |url| check_webhook(key, url))?;
        }
        Ok(())
    }
}

/// Validates the `url` of the webhook option `key`.
pub(in crate::config) fn check_webhook(key: &'static str, url: &str) -> Result<(), InvalidOption> {
    let url = WebhookUrl::from_named_option(key, url).map_err(|error| invalid(key, error.to_string()))?;
    let remedy = match key {
        "webhooks.ntfy" if url.uri().path() == "/" => "the topic",
        "webhooks.alertmanager" if !url.uri().path().ends_with("/api/v2/alerts") => "/api/v2/alerts",
        _ => return Ok(()),
    };
    Err(invalid(key, format!("`{key}` is incomplete; end the URL's path with {remedy}")))
}

impl EmailOptions {
    /// Validates the section, except for the syntax of the e-mail addresses.
    pub(in crate::config) fn check(&self) -> Result<(), InvalidOption> {
        let refuse = |key, message: &str| Err(invalid(key, message));
        // Only a loopback IP address counts as local, because a name may resolve to another host.
        let is_local = self.server.socket_addr().is_some_and(|address| address.ip().is_loopback());
        if self.to.is_empty() {
            return refuse("email.to", "`email.to` is empty; list at least one recipient");
        }
        if self.user.is_some() != self.password_file.is_some() {
            return refuse(
                "email",
                "`email.user` and `email.password_file` belong together; set both or neither",
            );
        }
        if self.user.is_some() && self.encryption == SmtpEncryption::None && !is_local {
            return refuse(
                "email.encryption",
                "refusing to send the SMTP password unencrypted; set `email.encryption` to \"starttls\" or \"tls\"",
            );
        }
        if self.server.port() == IMPLICIT_TLS_PORT && self.encryption != SmtpEncryption::Tls {
            return refuse(
                "email.server",
                "port 465 expects TLS from the start; set `email.encryption = \"tls\"`",
            );
        }
        Ok(())
    }
}
