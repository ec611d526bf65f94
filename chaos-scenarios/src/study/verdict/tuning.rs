//! The changes to the clients of a site file that a verdict can recommend.

use crate::study::deployment::{ClientGroup, Deployment};
use toml::Value;

/// The keep-alive intervals that are tried. Below the last, the clients' timeouts dominate a failover.
const KEEP_ALIVES_S: [u16; 2] = [10, 3];

#[derive(Clone, Copy, Default)]
pub(super) struct ClientTuning {
    /// Whether QoS 0 becomes QoS 1.
    pub(super) raises_qos: bool,
    pub(super) durable_publishers: bool,
    pub(super) durable_subscribers: bool,
    pub(super) keep_alive_s: Option<u16>,
}

/// A key of `[[clients]]`, its new value, and the indices of the groups that get it.
pub(super) struct ClientChange {
    pub(super) key: &'static str,
    pub(super) value: Value,
    pub(super) groups: Vec<usize>,
}

impl ClientTuning {
    pub(super) fn changes(self, deployment: &Deployment) -> Vec<ClientChange> {
        let change = |key, value: Value, applies: &dyn Fn(&ClientGroup) -> bool| {
            let groups =
                Vec::from_iter((0..deployment.clients.len()).filter(|it| applies(&deployment.clients[*it])));
            (!groups.is_empty()).then_some(ClientChange { key, value, groups })
        };
        let becomes_durable = |group: &ClientGroup| {
            let is_chosen = self.durable_publishers && group.publish.is_some()
                || self.durable_subscribers && !group.subscribe.is_empty();
            is_chosen && (group.qos > 0 || self.raises_qos) && !group.keeps_session()
        };
        let keep_alive = self.keep_alive_s.and_then(|seconds| {
            change("keep_alive", format!("{seconds}s").into(), &|group| {
                !(1..=seconds).contains(&group.keep_alive_s)
            })
        });
        let qos = change("qos", 1.into(), &|group| self.raises_qos && group.qos == 0);
        [qos, change("session", "durable".into(), &becomes_durable), keep_alive]
            .into_iter()
            .flatten()
            .collect()
    }

    /// The changes as dotted keys of the site file.
    pub(super) fn values(self, deployment: &Deployment) -> Vec<(String, Value)> {
        let selector = |index: &usize| {
            let name = &deployment.clients[*index].name;
            let is_plain = name.starts_with(char::is_alphabetic) && !name.contains(['.', '=']);
            if is_plain { name.clone() } else { index.to_string() }
        };
        let mut values = Vec::new();
        for ClientChange { key, value, groups } in self.changes(deployment) {
            let is_for_all = groups.len() == deployment.clients.len();
            let selectors =
                if is_for_all { vec!["*".to_owned()] } else { groups.iter().map(selector).collect() };
            values.extend(
                selectors.iter().map(|selector| (format!("clients.{selector}.{key}"), value.clone())),
            );
        }
        values
    }

    /// This tuning with each shorter keep-alive, longest first.
    pub(super) fn shorter_keep_alives(self) -> impl Iterator<Item = ClientTuning> {
        KEEP_ALIVES_S
            .into_iter()
            .filter(move |seconds| self.keep_alive_s.is_none_or(|current| *seconds < current))
            .map(move |seconds| ClientTuning { keep_alive_s: Some(seconds), ..self })
    }

    /// The end of a design's label, such as `, durable, 10 s`.
    pub(super) fn label(self) -> String {
        let sessions = match (self.durable_publishers, self.durable_subscribers) {
            (false, false) => "",
            (true, true) => ", all durable",
            _ => ", durable",
        };
        let keep_alive = self.keep_alive_s.map(|seconds| format!(", {seconds} s"));
        format!(
            "{}{sessions}{}",
            if self.raises_qos { ", QoS 1" } else { "" },
            keep_alive.unwrap_or_default()
        )
    }
}
