//! A fleet of clients that crowd onto one node, and the checks of their moves.

use super::cases::InvariantCase;
use super::client::{Connection, api, durable, get, items, login};
use super::files::{AUTOMATIC_BALANCING, MOVES_PER_SECOND_MAX};
use super::topology::{JOINER, MQTT_PORT, address};
use super::world::{OperationsRun, pause};
use broker_core::TopicName;
use broker_core::codec::packet::{Will, WillProperties};
use broker_core::codec::{Packet, QoS};
use serde_json::json;
use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;
use tokio::task::spawn_local;

/// The time after which a node must have noticed that a moved client is missing.
const MISSING_MS: u64 = 35_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientBehaviour {
    /// Follows the Server Reference.
    Follows,
    /// Follows it, but too late.
    Late,
    /// Reconnects to the same node.
    Returns,
    Undeclared,
    CleanSession,
    Will,
    Qos0,
}

impl fmt::Display for ClientBehaviour {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ClientBehaviour::Follows => "follows the reference",
            ClientBehaviour::Late => "follows it late",
            ClientBehaviour::Returns => "returns to its node",
            ClientBehaviour::Undeclared => "not declared movable",
            ClientBehaviour::CleanSession => "has a clean session",
            ClientBehaviour::Will => "has a will",
            ClientBehaviour::Qos0 => "uses QoS 0",
        })
    }
}

struct ClientMove {
    client: String,
    from: usize,
    at: u64,
    is_pending: bool,
}

pub(super) struct ClientFleet {
    world: Rc<OperationsRun>,
    moves: RefCell<Vec<ClientMove>>,
}

impl ClientFleet {
    pub(super) fn start(world: &Rc<OperationsRun>) -> Rc<Self> {
        let (fleet, home) =
            (Rc::new(ClientFleet { world: world.clone(), moves: RefCell::default() }), world.any_node());
        let kinds = [
            ClientBehaviour::Undeclared,
            ClientBehaviour::CleanSession,
            ClientBehaviour::Will,
            ClientBehaviour::Qos0,
            ClientBehaviour::Returns,
            ClientBehaviour::Late,
        ];
        for (number, kind) in kinds.into_iter().chain([ClientBehaviour::Follows; 6]).enumerate() {
            let prefix = if kind == ClientBehaviour::Undeclared { "other" } else { "fleet" };
            spawn_local(fleet.clone().client(format!("{prefix}-{number}"), kind, home));
        }
        if !world.has(AUTOMATIC_BALANCING) {
            let world = world.clone();
            spawn_local(async move {
                loop {
                    pause(if world.is_ending.get() { 1_000 } else { world.pick(&[100, 3_000, 10_000]) })
                        .await;
                    api(world.any_node(), "POST", "/clients/balance", &json!({})).await;
                }
            });
        }
        fleet
    }

    async fn client(self: Rc<Self>, client: String, kind: ClientBehaviour, home: usize) {
        let (world, mut node) = (&*self.world, home);
        let mut connect = durable(login(&client, "device", 0));
        connect.clean_start = kind == ClientBehaviour::CleanSession;
        connect.will = (kind == ClientBehaviour::Will).then(|| Will {
            qos: QoS::AtLeastOnce,
            retain: false,
            topic: TopicName::parse("will".into()).expect("the topic is valid"),
            payload: "gone".into(),
            properties: WillProperties::default(),
        });
        let mut movable_until = if matches!(
            kind,
            ClientBehaviour::Undeclared | ClientBehaviour::CleanSession | ClientBehaviour::Will
        ) {
            0
        } else {
            u64::MAX
        };
        loop {
            let Ok(mut connection) = Connection::open(world, node, MQTT_PORT, connect.clone()).await else {
                // The node may have seen the client, although the client has not seen the answer.
                self.on_reconnect(&client);
                pause(world.between(1_000, 4_000)).await;
                node = if kind == ClientBehaviour::Returns { home } else { world.any_node() };
                continue;
            };
            self.on_reconnect(&client);
            if kind == ClientBehaviour::Qos0
                && movable_until == u64::MAX
                && connection.subscribe("commands", QoS::AtMostOnce).await.is_some()
            {
                // A move can have been decided before the subscription.
                movable_until = world.now() + 500;
            }
            let Some(Packet::Disconnect(packet)) = connection.next().await else { continue };
            drop(connection);
            let Some(reference) = packet.properties.server_reference else { continue };
            let target = (1..=JOINER)
                .find(|node| address(*node, MQTT_PORT).to_string() == *reference)
                .expect("the reference is configured");
            self.on_move(&client, kind, world.now() < movable_until, node, target);
            let end = world.now() + if kind == ClientBehaviour::Late { 2 * MISSING_MS } else { 0 };
            while world.continues_after(50, 1_500).await && world.now() < end {}
            node = if kind == ClientBehaviour::Returns { home } else { target };
        }
    }

    fn on_reconnect(&self, client: &str) {
        self.moves
            .borrow_mut()
            .iter_mut()
            .filter(|moved| moved.client == client)
            .for_each(|moved| moved.is_pending = false);
    }

    fn on_move(&self, client: &str, kind: ClientBehaviour, is_movable: bool, from: usize, to: usize) {
        let (world, mut moves) = (&self.world, self.moves.borrow_mut());
        let (topology, now) = (world.topology.borrow(), world.now());
        let earlier =
            || moves.iter().filter(|moved| moved.from == from && moved.at > topology.hosts[from].started_at);
        let is_calm = world.is_undisturbed(world.probe(from));
        let objections = [
            (!is_movable, "it must stay"),
            (
                kind == ClientBehaviour::Returns && earlier().any(|moved| moved.client == client),
                "it has come back before",
            ),
            (to == from || (is_calm && !topology.has_quorum(to)), "that node cannot take it"),
            (
                is_calm && earlier().filter(|moved| moved.at + 600 > now).count() >= MOVES_PER_SECOND_MAX,
                "that exceeds the rate",
            ),
            (
                is_calm && earlier().any(|moved| moved.is_pending && moved.at + MISSING_MS < now),
                "a moved client is missing",
            ),
        ];
        let observed = format!("node {from} moves {client} ({kind}) to node {to}");
        world.note(&observed);
        let objection = objections.into_iter().find_map(|(applies, why)| applies.then_some(why));
        world.check(
            InvariantCase::Moved,
            objection.is_none(),
            &format!("{observed}, although {}", objection.unwrap_or_default()),
        );
        moves.push(ClientMove { client: client.to_owned(), from, at: now, is_pending: true });
    }

    /// Connects a crowd to one node while the other clients stay put. It must spread out, and then rest.
    pub(super) async fn check_convergence(self: Rc<Self>) {
        let (world, home) = (&self.world, self.world.any_node());
        pause(12_000).await;
        for number in 0..12 {
            spawn_local(self.clone().client(format!("fleet-crowd-{number}"), ClientBehaviour::Follows, home));
        }
        pause(34_000).await;
        let moves = self.moves.borrow().len();
        pause(13_000).await;
        let listed = get(home, "/clients").await.unwrap_or_default();
        let at = |node: usize| {
            let id = world.topology.borrow().hosts[node].id;
            items(&listed["items"]).iter().filter(move |client| client["node"] == id)
        };
        let counts = Vec::from_iter(world.members().into_iter().map(|node| at(node).count()));
        let fewest = counts.iter().copied().min().unwrap_or(0);
        let is_overloaded = |node| {
            at(node).count() > fewest + 1 && at(node).any(|client| client.to_string().contains("fleet-crowd"))
        };
        let late_moves = self.moves.borrow().len() - moves;
        let holds = fewest > 0 && late_moves == 0 && !world.members().into_iter().any(is_overloaded);
        world.check(
            InvariantCase::Balanced,
            holds,
            &format!("the nodes have {counts:?} clients, after {late_moves} late moves"),
        );
    }
}
