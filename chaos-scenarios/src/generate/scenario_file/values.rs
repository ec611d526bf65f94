//! Flags, strings, topics, lists, and references to nodes and clients.

use super::diagnostic::{Diagnostic, excerpt, suggestion};
use super::fields::{TableVisitor, TomlCodec, TomlItem, wrong_type};
use super::limits::{LIST_MAX, STRING_BYTES_MAX};
use super::numbers::COUNT;
use broker_core::ids::NodeId;
use broker_core::{TopicFilter, TopicName};
use sim::history::{ClientIndex, QoS, Subscription};
use std::collections::BTreeSet;

/// The string that stands for an absent value.
pub(super) const NONE: &str = "none";

pub(super) struct BoolCodec;

impl TomlCodec<bool> for BoolCodec {
    fn decode(&self, item: &TomlItem<'_>) -> Result<bool, Diagnostic> {
        item.get_ref().as_bool().ok_or_else(|| wrong_type(item, "true or false, without quotes"))
    }

    fn encode(&self, value: &bool) -> String {
        value.to_string()
    }
}

/// A string that MQTT can transmit.
#[derive(Clone, Copy)]
pub(super) enum TextCodec {
    Any,
    /// A non-empty string that is safe to print.
    Name,
    Topic,
    Filter,
}

impl TextCodec {
    fn check(self, text: &str) -> Result<(), String> {
        let invalid = |noun: &str, cause: &dyn std::fmt::Display| {
            format!("\"{}\" is not a valid {noun}: {cause}", excerpt(text))
        };
        if text.len() > STRING_BYTES_MAX {
            return Err(format!("the string has {} bytes; shorten it to {STRING_BYTES_MAX}", text.len()));
        }
        match self {
            TextCodec::Any if text.contains('\0') => Err(invalid("MQTT string", &"remove U+0000")),
            TextCodec::Name if text.is_empty() || text.contains(char::is_control) => {
                Err(invalid("name", &"use at least one character, and no control characters"))
            }
            TextCodec::Any | TextCodec::Name => Ok(()),
            TextCodec::Topic => {
                TopicName::parse(text.into()).map(drop).map_err(|cause| invalid("topic", &cause))
            }
            TextCodec::Filter => {
                TopicFilter::parse(&text.into()).map(drop).map_err(|cause| invalid("topic filter", &cause))
            }
        }
    }
}

impl TomlCodec<String> for TextCodec {
    fn decode(&self, item: &TomlItem<'_>) -> Result<String, Diagnostic> {
        let text = item.get_ref().as_str().ok_or_else(|| wrong_type(item, "a string in quotes"))?;
        self.check(text).map_err(|message| Diagnostic::new(item.span().start, message))?;
        Ok(text.to_owned())
    }

    fn encode(&self, value: &String) -> String {
        toml::Value::from(value.as_str()).to_string()
    }
}

/// A value, or [`NONE`].
pub(super) struct OptionalCodec<C>(pub(super) C);

impl<T, C: TomlCodec<T>> TomlCodec<Option<T>> for OptionalCodec<C> {
    fn decode(&self, item: &TomlItem<'_>) -> Result<Option<T>, Diagnostic> {
        if item.get_ref().as_str() == Some(NONE) { Ok(None) } else { self.0.decode(item).map(Some) }
    }

    fn encode(&self, value: &Option<T>) -> String {
        value.as_ref().map_or_else(|| format!("\"{NONE}\""), |value| self.0.encode(value))
    }
}

/// An array. A single element needs no brackets.
pub(super) struct ListCodec<C>(pub(super) C);

impl<T, C: TomlCodec<T>> TomlCodec<Vec<T>> for ListCodec<C> {
    fn decode(&self, item: &TomlItem<'_>) -> Result<Vec<T>, Diagnostic> {
        let Some(items) = item.get_ref().as_array() else { return Ok(vec![self.0.decode(item)?]) };
        if items.len() > LIST_MAX {
            let message = format!("the list has {} elements; shorten it to {LIST_MAX}", items.len());
            return Err(Diagnostic::new(item.span().start, message));
        }
        items.iter().map(|item| self.0.decode(item)).collect()
    }

    fn encode(&self, values: &Vec<T>) -> String {
        let encoded: Vec<String> = values.iter().map(|value| self.0.encode(value)).collect();
        format!("[{}]", encoded.join(", "))
    }
}

/// An array of two elements.
pub(super) struct PairCodec<C>(pub(super) C);

impl<T, C: TomlCodec<T>> TomlCodec<(T, T)> for PairCodec<C> {
    fn decode(&self, item: &TomlItem<'_>) -> Result<(T, T), Diagnostic> {
        match item.get_ref().as_array().map(|items| &items[..]) {
            Some([first, second]) => Ok((self.0.decode(first)?, self.0.decode(second)?)),
            _ => Err(Diagnostic::new(item.span().start, "expected a list of exactly two elements")),
        }
    }

    fn encode(&self, (first, second): &(T, T)) -> String {
        format!("[{}, {}]", self.0.encode(first), self.0.encode(second))
    }
}

/// The number of one of these nodes.
#[derive(Clone, Copy)]
pub(super) struct NodeRef<'a>(pub(super) &'a [NodeId]);

impl TomlCodec<NodeId> for NodeRef<'_> {
    fn decode(&self, item: &TomlItem<'_>) -> Result<NodeId, Diagnostic> {
        let node: NodeId = COUNT.decode(item)?;
        if self.0.contains(&node) {
            return Ok(node);
        }
        let nodes: Vec<String> = self.0.iter().map(|node| node.0.to_string()).collect();
        let message = format!(
            "there is no node {}; use one of {}, or raise `nodes` at the top of the file",
            node.0,
            nodes.join(", ")
        );
        Err(Diagnostic::new(item.span().start, message))
    }

    fn encode(&self, node: &NodeId) -> String {
        COUNT.encode(node)
    }
}

pub(super) fn are_distinct<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> bool {
    let mut seen = BTreeSet::new();
    nodes.into_iter().all(|node| seen.insert(*node))
}

/// The name of one of these clients.
#[derive(Clone, Copy)]
pub(super) struct ClientRef<'a>(pub(super) &'a [String]);

impl TomlCodec<ClientIndex> for ClientRef<'_> {
    fn decode(&self, item: &TomlItem<'_>) -> Result<ClientIndex, Diagnostic> {
        let name = item.get_ref().as_str().ok_or_else(|| wrong_type(item, "a client's name in quotes"))?;
        let found = (0..).zip(self.0).find(|(_, known)| *known == name);
        found.map(|(number, _)| ClientIndex(number)).ok_or_else(|| {
            let names: Vec<&str> = self.0.iter().map(String::as_str).collect();
            let advice = match names.is_empty() {
                true => "add a [[client]] with this name".to_owned(),
                false => suggestion(name, &names),
            };
            Diagnostic::new(item.span().start, format!("unknown client \"{}\"; {advice}", excerpt(name)))
        })
    }

    fn encode(&self, client: &ClientIndex) -> String {
        self.0.get(client.index()).map_or_else(|| format!("\"{NONE}\""), |name| TextCodec::Name.encode(name))
    }
}

/// A topic filter with this default QoS, or a table with a filter and its options.
pub(super) struct SubscriptionCodec(pub(super) QoS);

impl SubscriptionCodec {
    pub(super) fn visit(&self, fields: &mut TableVisitor<'_>, subscription: &mut Subscription) {
        let mut filter = subscription.filter.to_string();
        fields.required("filter", &mut filter, &TextCodec::Filter);
        subscription.filter = filter.into();
        fields.optional("qos", &mut subscription.qos, self.0, &COUNT);
        fields.optional("no_local", &mut subscription.no_local, false, &BoolCodec);
        // [MQTT-3.8.3-4]
        fields.ensure(
            !(subscription.no_local && subscription.filter.starts_with("$share/")),
            "no_local",
            || "MQTT forbids `no_local` on a shared subscription; remove the key".to_owned(),
        );
        fields.optional("retain_as_published", &mut subscription.retain_as_published, false, &BoolCodec);
        fields.optional("retain_handling", &mut subscription.retain_handling, 0, &COUNT.at_most(2));
    }
}

impl TomlCodec<Subscription> for SubscriptionCodec {
    fn decode(&self, item: &TomlItem<'_>) -> Result<Subscription, Diagnostic> {
        let Some(table) = item.get_ref().as_table() else {
            return Ok(Subscription::plain(TextCodec::Filter.decode(item)?.as_str(), self.0));
        };
        let mut fields = TableVisitor::reader(table, item.span().start);
        let mut subscription = Subscription::plain("#", self.0);
        self.visit(&mut fields, &mut subscription);
        fields.finish().map(|_| subscription)
    }

    fn encode(&self, subscription: &Subscription) -> String {
        if *subscription == Subscription::plain(&*subscription.filter, self.0) {
            return TextCodec::Filter.encode(&subscription.filter.to_string());
        }
        let mut fields = TableVisitor::writer();
        self.visit(&mut fields, &mut subscription.clone());
        fields.inline_text()
    }
}
