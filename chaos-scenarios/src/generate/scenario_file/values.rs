//! Flags, strings, topics, lists, and references to nodes and clients.

use super::diagnostic::{Diagnostic, excerpt, suggestion};
use super::fields::{Codec, Fields, Item, wrong_type};
use super::limits::{LIST_MAX, STRING_BYTES_MAX};
use super::numbers::COUNT;
use broker_core::ids::NodeId;
use broker_core::{TopicFilter, TopicName};
use sim::history::{ClientNo, Qos, Subscription};
use std::collections::BTreeSet;

/// The string that stands for an absent value.
pub(super) const NONE: &str = "none";

pub(super) struct Flag;

impl Codec<bool> for Flag {
    fn decode(&self, item: &Item<'_>) -> Result<bool, Diagnostic> {
        item.get_ref().as_bool().ok_or_else(|| wrong_type(item, "true or false, without quotes"))
    }

    fn encode(&self, value: &bool) -> String {
        value.to_string()
    }
}

/// A string that MQTT can transmit.
#[derive(Clone, Copy)]
pub(super) enum Text {
    Any,
    /// A non-empty string that is safe to print.
    Name,
    Topic,
    Filter,
}

impl Text {
    fn check(self, text: &str) -> Result<(), String> {
        let invalid = |noun: &str, cause: &dyn std::fmt::Display| {
            format!("\"{}\" is not a valid {noun}: {cause}", excerpt(text))
        };
        if text.len() > STRING_BYTES_MAX {
            return Err(format!("the string has {} bytes; shorten it to {STRING_BYTES_MAX}", text.len()));
        }
        match self {
            Text::Any if text.contains('\0') => Err(invalid("MQTT string", &"remove U+0000")),
            Text::Name if text.is_empty() || text.contains(char::is_control) => {
                Err(invalid("name", &"use at least one character, and no control characters"))
            }
            Text::Any | Text::Name => Ok(()),
            Text::Topic => TopicName::parse(text.into()).map(drop).map_err(|cause| invalid("topic", &cause)),
            Text::Filter => {
                TopicFilter::parse(&text.into()).map(drop).map_err(|cause| invalid("topic filter", &cause))
            }
        }
    }
}

impl Codec<String> for Text {
    fn decode(&self, item: &Item<'_>) -> Result<String, Diagnostic> {
        let text = item.get_ref().as_str().ok_or_else(|| wrong_type(item, "a string in quotes"))?;
        self.check(text).map_err(|message| Diagnostic::new(item.span().start, message))?;
        Ok(text.to_owned())
    }

    fn encode(&self, value: &String) -> String {
        toml::Value::from(value.as_str()).to_string()
    }
}

/// A value, or [`NONE`].
pub(super) struct Optional<C>(pub(super) C);

impl<T, C: Codec<T>> Codec<Option<T>> for Optional<C> {
    fn decode(&self, item: &Item<'_>) -> Result<Option<T>, Diagnostic> {
        if item.get_ref().as_str() == Some(NONE) { Ok(None) } else { self.0.decode(item).map(Some) }
    }

    fn encode(&self, value: &Option<T>) -> String {
        value.as_ref().map_or_else(|| format!("\"{NONE}\""), |value| self.0.encode(value))
    }
}

/// An array. A single element needs no brackets.
pub(super) struct List<C>(pub(super) C);

impl<T, C: Codec<T>> Codec<Vec<T>> for List<C> {
    fn decode(&self, item: &Item<'_>) -> Result<Vec<T>, Diagnostic> {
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
pub(super) struct Pair<C>(pub(super) C);

impl<T, C: Codec<T>> Codec<(T, T)> for Pair<C> {
    fn decode(&self, item: &Item<'_>) -> Result<(T, T), Diagnostic> {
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

impl Codec<NodeId> for NodeRef<'_> {
    fn decode(&self, item: &Item<'_>) -> Result<NodeId, Diagnostic> {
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

impl Codec<ClientNo> for ClientRef<'_> {
    fn decode(&self, item: &Item<'_>) -> Result<ClientNo, Diagnostic> {
        let name = item.get_ref().as_str().ok_or_else(|| wrong_type(item, "a client's name in quotes"))?;
        let found = (0..).zip(self.0).find(|(_, known)| *known == name);
        found.map(|(number, _)| ClientNo(number)).ok_or_else(|| {
            let names: Vec<&str> = self.0.iter().map(String::as_str).collect();
            let advice = match names.is_empty() {
                true => "add a [[client]] with this name".to_owned(),
                false => suggestion(name, &names),
            };
            Diagnostic::new(item.span().start, format!("unknown client \"{}\"; {advice}", excerpt(name)))
        })
    }

    fn encode(&self, client: &ClientNo) -> String {
        self.0.get(client.index()).map_or_else(|| format!("\"{NONE}\""), |name| Text::Name.encode(name))
    }
}

/// A topic filter with this default QoS, or a table with a filter and its options.
pub(super) struct SubscriptionWith(pub(super) Qos);

impl SubscriptionWith {
    pub(super) fn visit(&self, fields: &mut Fields<'_>, subscription: &mut Subscription) {
        let mut filter = subscription.filter.to_string();
        fields.required("filter", &mut filter, &Text::Filter);
        subscription.filter = filter.into();
        fields.optional("qos", &mut subscription.qos, self.0, &COUNT);
        fields.optional("no_local", &mut subscription.no_local, false, &Flag);
        // [MQTT-3.8.3-4]
        fields.ensure(
            !(subscription.no_local && subscription.filter.starts_with("$share/")),
            "no_local",
            || "MQTT forbids `no_local` on a shared subscription; remove the key".to_owned(),
        );
        fields.optional("retain_as_published", &mut subscription.retain_as_published, false, &Flag);
        fields.optional("retain_handling", &mut subscription.retain_handling, 0, &COUNT.at_most(2));
    }
}

impl Codec<Subscription> for SubscriptionWith {
    fn decode(&self, item: &Item<'_>) -> Result<Subscription, Diagnostic> {
        let Some(table) = item.get_ref().as_table() else {
            return Ok(Subscription::plain(Text::Filter.decode(item)?.as_str(), self.0));
        };
        let mut fields = Fields::reader(table, item.span().start);
        let mut subscription = Subscription::plain("#", self.0);
        self.visit(&mut fields, &mut subscription);
        fields.finish().map(|_| subscription)
    }

    fn encode(&self, subscription: &Subscription) -> String {
        if *subscription == Subscription::plain(&*subscription.filter, self.0) {
            return Text::Filter.encode(&subscription.filter.to_string());
        }
        let mut fields = Fields::writer();
        self.visit(&mut fields, &mut subscription.clone());
        fields.inline_text()
    }
}
