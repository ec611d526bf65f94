//! The request that each webhook service expects for an alert.
//!
//! An alert's text can quote a client identifier. Each format therefore disables or escapes the
//! service's markup and mentions, and stays within its length limit.

use crate::alerts::encoded_words;
use crate::alerts::notification::AlertSender;
use quorate_common::admin_types::node::{Alert, AlertState};
use quorate_common::admin_types::to_json;
use quorate_common::escape::plain;
use quorate_node::observability::audit::time as rfc3339;
use serde_json::{Value, json};
use std::time::{Duration, SystemTime};

/// Slack recommends at most 4,000 characters of `text`.
const SLACK_BYTES_MAX: usize = 4_000;
/// Discord rejects a `content` of more than 2,000 characters.
const DISCORD_BYTES_MAX: usize = 2_000;
/// Discord's message flag that disables link previews.
const DISCORD_SUPPRESS_EMBEDS: u32 = 1 << 2;
/// Teams rejects a message of more than 28 KB. This leaves room for JSON escapes and the card.
const TEAMS_BYTES_MAX: usize = 8_000;
/// ntfy turns a message of 4,096 bytes or more into an attachment.
const NTFY_BYTES_MAX: usize = 4_000;
/// Alertmanager resolves an alert that has not been resent for this long.
const ALERTMANAGER_LIFETIME: Duration = Duration::from_secs(5 * 60);

/// The service behind a webhook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::alerts) enum WebhookFormat {
    Generic,
    Slack,
    Discord,
    Teams,
    Ntfy,
    Alertmanager,
}

/// The headers and body of a POST request.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: String,
}

impl Request {
    pub(super) fn json(body: &Value) -> Self {
        Request { headers: vec![("content-type", "application/json".to_owned())], body: body.to_string() }
    }
}

impl WebhookFormat {
    /// The option that holds the webhook's URL.
    pub(super) fn option(self) -> &'static str {
        match self {
            WebhookFormat::Generic => "alerts.webhook",
            WebhookFormat::Slack => "webhooks.slack",
            WebhookFormat::Discord => "webhooks.discord",
            WebhookFormat::Teams => "webhooks.teams",
            WebhookFormat::Ntfy => "webhooks.ntfy",
            WebhookFormat::Alertmanager => "webhooks.alertmanager",
        }
    }

    /// The request that reports `alert` at the time `now`.
    pub(super) fn request(self, alert: &Alert, origin: &AlertSender, now: SystemTime) -> Request {
        let (title, text) = (origin.title(alert), plain(&alert.text));
        let link = alert.link.as_ref().map(|link| format!("\n{link}")).unwrap_or_default();
        match self {
            WebhookFormat::Generic => Request::json(&generic(alert, origin)),
            WebhookFormat::Slack => Request::json(&slack(&format!("{title}\n{text}{link}"))),
            WebhookFormat::Discord => Request::json(&discord(&format!("{title}\n{text}"), &link)),
            WebhookFormat::Teams => Request::json(&teams(&title, &format!("{text}{link}"), alert.state)),
            WebhookFormat::Ntfy => ntfy(title, &format!("{text}{link}"), alert.state),
            WebhookFormat::Alertmanager => Request::json(&alertmanager(alert, origin, now)),
        }
    }
}

fn generic(alert: &Alert, origin: &AlertSender) -> Value {
    // Chat services display only the `text` field, so the sender and the link are repeated there.
    let link = alert.link.as_ref().map(|link| format!(" {link}")).unwrap_or_default();
    let mut body = to_json(&Alert { text: format!("{origin}: {}{link}", alert.text), ..alert.clone() });
    body["sender"] = origin.to_string().into();
    body
}

fn slack(text: &str) -> Value {
    let escape = |character| match character {
        '&' => "&amp;".to_owned(),
        '<' => "&lt;".to_owned(),
        '>' => "&gt;".to_owned(),
        other => other.to_string(),
    };
    json!({
        "text": fit(text, SLACK_BYTES_MAX, escape),
        "mrkdwn": false,
        "unfurl_links": false,
        "unfurl_media": false,
    })
}

/// An escape would break the `link`, so it follows the text whole, or is left out.
fn discord(text: &str, link: &str) -> Value {
    let link = if link.len() <= DISCORD_BYTES_MAX / 2 { link } else { "" };
    let escape = |character| match character {
        '\\' | '*' | '_' | '~' | '`' | '|' | '<' | '>' | '[' | ']' | '@' | '#' | ':' => {
            format!("\\{character}")
        }
        other => other.to_string(),
    };
    json!({
        "content": fit(text, DISCORD_BYTES_MAX - link.len(), escape) + link,
        "allowed_mentions": { "parse": [] },
        "flags": DISCORD_SUPPRESS_EMBEDS,
    })
}

/// An Adaptive Card. Unlike a `TextBlock`, a `TextRun` does not interpret Markdown.
fn teams(title: &str, text: &str, state: AlertState) -> Value {
    let color = if state == AlertState::Active { "attention" } else { "good" };
    let heading = json!({ "type": "TextRun", "text": title, "weight": "bolder", "color": color });
    let details = json!({ "type": "TextRun", "text": fit(text, TEAMS_BYTES_MAX, String::from) });
    let body = [heading, details].map(|run| json!({ "type": "RichTextBlock", "inlines": [run] }));
    json!({
        "type": "message",
        "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "contentUrl": null,
            "content": {
                "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                "type": "AdaptiveCard",
                "version": "1.2",
                "body": body,
            },
        }],
    })
}

fn ntfy(title: String, text: &str, state: AlertState) -> Request {
    let (priority, tag) = match state {
        AlertState::Active => ("high", "warning"),
        AlertState::Resolved => ("default", "white_check_mark"),
    };
    let headers = vec![
        ("content-type", "text/plain; charset=utf-8".to_owned()),
        ("x-title", encode_header(title)),
        ("x-priority", priority.to_owned()),
        ("x-tags", tag.to_owned()),
    ];
    Request { headers, body: fit(text, NTFY_BYTES_MAX, String::from) }
}

/// Encodes `text` unless ntfy would show it unchanged.
fn encode_header(text: String) -> String {
    if text.is_ascii() && !encoded_words::looks_encoded(&text) {
        return text;
    }
    encoded_words::encode(&text).join(" ")
}

/// The request body for Alertmanager, which identifies an alert by its labels. The labels omit the reporting
/// member, so that another member can resend or resolve the alert.
fn alertmanager(alert: &Alert, origin: &AlertSender, now: SystemTime) -> Value {
    let mut labels = json!({ "alertname": alert.alert, "job": "quorate" });
    match (&origin.member, &origin.host) {
        (Some((cluster, _)), _) => labels["cluster"] = cluster.as_str().into(),
        (None, Some(host)) => labels["instance"] = host.as_str().into(),
        (None, None) => {}
    }
    if !alert.about.is_empty() {
        labels["about"] = alert.about.as_str().into();
    }
    // Alertmanager rejects an alert that ends before it starts, as after a step of the clock.
    let start = now.min(SystemTime::UNIX_EPOCH + Duration::from_millis(alert.since_ms));
    let end = if alert.state == AlertState::Active { now + ALERTMANAGER_LIFETIME } else { now };
    let mut annotations = json!({ "summary": origin.title(alert), "description": plain(&alert.text) });
    if let Some(link) = &alert.link {
        annotations["link"] = link.as_str().into();
    }
    json!([{
        "labels": labels,
        "annotations": annotations,
        "startsAt": rfc3339(start),
        "endsAt": rfc3339(end),
    }])
}

/// Escapes each character of `text`, and truncates the result to `bytes_max` without splitting an escape
/// sequence.
fn fit(text: &str, bytes_max: usize, escape: impl Fn(char) -> String) -> String {
    const ELLIPSIS: &str = "...";
    let mut fitted = String::new();
    for escaped in text.chars().map(escape) {
        if fitted.len() + escaped.len() + ELLIPSIS.len() > bytes_max {
            return fitted + ELLIPSIS;
        }
        fitted += &escaped;
    }
    fitted
}

#[cfg(test)]
mod tests {
    use super::{Alert, AlertSender, AlertState, Duration, Request, SystemTime, Value, WebhookFormat, json};

    fn request(format: WebhookFormat, text: &str, state: AlertState) -> Request {
        let (alert, about) = ("node_down".to_owned(), "node 2".to_owned());
        let alert =
            Alert { alert, about, state, text: text.to_owned(), since_ms: 1_000, occurrence: 1, link: None };
        let origin = AlertSender { member: Some(("lab".to_owned(), 1)), host: None };
        format.request(&alert, &origin, SystemTime::UNIX_EPOCH + Duration::from_secs(60))
    }

    fn body(format: WebhookFormat, text: &str, state: AlertState) -> Value {
        serde_json::from_str(&request(format, text, state).body).expect("JSON")
    }

    #[test]
    fn an_encoded_word_in_a_title_stays_text() {
        assert_eq!(super::encode_header("=?a?q?b?=".to_owned()), "=?UTF-8?Q?=3D=3Fa=3Fq=3Fb=3F=3D?=");
    }

    #[test]
    fn a_title_keeps_the_letters_of_its_subject() {
        let alert = Alert { alert: "a".to_owned(), about: "冷\r\n".to_owned(), ..Alert::default() };
        let origin = AlertSender { member: None, host: None };
        assert!(origin.title(&alert).ends_with("a (冷\\u{d}\\u{a})"));
        let headers = WebhookFormat::Ntfy.request(&alert, &origin, SystemTime::UNIX_EPOCH).headers;
        let (_, title) = headers.iter().find(|(name, _)| *name == "x-title").expect("a title");
        assert!(title.starts_with("=?UTF-8?Q?") && title.contains("=E5=86=B7"), "{title}");
    }

    #[test]
    fn generic_body_has_the_released_fields() {
        let expected = json!({
            "alert": "node_down", "about": "node 2", "state": "over", "since_ms": 1_000, "occurrence": 1,
            "sender": "quorate lab, node 1", "text": "quorate lab, node 1: down",
        });
        assert_eq!(body(WebhookFormat::Generic, "down", AlertState::Resolved), expected);
    }

    #[test]
    fn text_becomes_neither_markup_nor_a_mention() {
        let active = |format| body(format, "<!here> @everyone [a](b)\n", AlertState::Active);
        let slack = active(WebhookFormat::Slack);
        let expected =
            "[FIRING] quorate lab, node 1: node_down (node 2)\n&lt;!here&gt; @everyone [a](b)\\u{a}";
        assert_eq!((&slack["text"], &slack["mrkdwn"]), (&json!(expected), &json!(false)));
        let discord = active(WebhookFormat::Discord);
        assert!(discord["content"].as_str().expect("text").ends_with(r"\<!here\> \@everyone \[a\](b)\\u{a}"));
        assert_eq!(discord["allowed_mentions"], json!({ "parse": [] }));
        let teams = active(WebhookFormat::Teams);
        let run = &teams["attachments"][0]["content"]["body"][1]["inlines"][0];
        assert_eq!(*run, json!({ "type": "TextRun", "text": r"<!here> @everyone [a](b)\u{a}" }));
    }

    #[test]
    fn long_text_is_truncated_to_the_limit_of_the_service() {
        let text = "é<\"".repeat(20_000);
        for (format, field, limit) in
            [(WebhookFormat::Slack, "text", 4_000), (WebhookFormat::Discord, "content", 2_000)]
        {
            let body = body(format, &text, AlertState::Active);
            let shown = body[field].as_str().expect("text");
            assert!(shown.len() <= limit && shown.ends_with("..."), "{format:?}");
        }
        for (format, limit) in [(WebhookFormat::Teams, 20_000), (WebhookFormat::Ntfy, 4_096)] {
            assert!(request(format, &text, AlertState::Active).body.len() < limit, "{format:?}");
        }
    }

    #[test]
    fn alertmanager_resolves_the_alert_with_the_same_labels() {
        let labels =
            json!({ "alertname": "node_down", "job": "quorate", "cluster": "lab", "about": "node 2" });
        for (state, end) in [(AlertState::Active, "00:06:00"), (AlertState::Resolved, "00:01:00")] {
            let alert = &body(WebhookFormat::Alertmanager, "down", state)[0];
            assert_eq!(alert["labels"], labels);
            assert_eq!(alert["startsAt"], "1970-01-01T00:00:01.000Z");
            assert_eq!(alert["endsAt"], format!("1970-01-01T{end}.000Z"));
        }
    }
}
