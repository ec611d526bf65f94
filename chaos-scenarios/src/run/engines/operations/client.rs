//! MQTT 5.0 connections and HTTP requests on the simulated network.

use super::files::{self, ADMIN_TOKEN};
use super::model::NodeFiles;
use super::topology::{HTTP_PORT, address};
use super::world::OperationsRun;
use broker_core::auth::Password;
use broker_core::codec::packet::{Connect, Publish, SubscriptionOptions};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use broker_core::ids::PacketId;
use hyper::Request;
use hyper::header::{AUTHORIZATION, CONNECTION, CONTENT_TYPE, HOST};
use quorate_admin::admin_api::client::send_once;
use quorate_common::config::ConfigSource;
use quorate_node::mqtt_client::{MqttClient, subscribe_packet};
use quorate_node::production::ProductionNet;
use quorate_node::simulation::{self, SimSocket};
use quorate_node::transport::tls::TlsKeys;
use quorate_node::transport::{SecureNet, TokioNet};
use serde_json::Value;
use std::time::Duration;
use tokio::time::timeout;

pub(super) const RESPONSE_MS: u64 = 4_000;
/// Longer than a node works on a request, so that an abandoned request has no later effect.
const HTTP_MS: u64 = 45_000;

pub(super) async fn within<T>(ms: u64, future: impl Future<Output = T>) -> Option<T> {
    timeout(Duration::from_millis(ms), future).await.ok()
}

async fn dial(node: usize, port: u16) -> Option<Box<dyn SimSocket>> {
    within(1_000, simulation::host()?.connect(address(node, port))).await?.ok()
}

/// A network whose connections use TLS with this client certificate.
pub(super) fn tls_net(world: &OperationsRun, certificate: &str) -> ProductionNet {
    let text = files::configuration(world, 1, &NodeFiles::default(), certificate, true);
    let config =
        ConfigSource::from_text("client.toml".as_ref(), text).parse().expect("the configuration is valid");
    SecureNet::new(TokioNet, TlsKeys::load(&config).expect("the certificate is valid"))
}

/// Returns the status and the body of the response to `request`, which is a method and a path.
pub(super) async fn http(
    node: usize,
    token: &str,
    request: &str,
    media_type: &str,
    body: &[u8],
) -> Option<(u16, Vec<u8>)> {
    let (method, path) = request.split_once(' ').expect("the request has a method");
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(HOST, "node")
        .header(CONNECTION, "close")
        .header(AUTHORIZATION, format!("Bearer {token}"))
        .header(CONTENT_TYPE, format!("application/{media_type}"))
        .body(body.to_vec().into())
        .expect("the request is valid");
    let (_, response) = within(HTTP_MS, send_once(dial(node, HTTP_PORT).await?, request)).await?.ok()?;
    Some((response.status.as_u16(), response.body.into()))
}

/// Calls a route below `/api/v1` as the administrator.
pub(super) async fn api(node: usize, method: &str, route: &str, body: &Value) -> Option<(u16, Value)> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let (status, body) =
        http(node, ADMIN_TOKEN, &format!("{method} /api/v1{route}"), "json", body.as_bytes()).await?;
    Some((status, serde_json::from_slice(&body).ok()?))
}

pub(super) async fn get(node: usize, route: &str) -> Option<Value> {
    api(node, "GET", route, &Value::Null).await.filter(|(status, _)| *status == 200).map(|(_, body)| body)
}

pub(super) fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn login(client: &str, user: &str, password: u64) -> Connect {
    let (user_name, password) = (Some(user.into()), Some(Password::new(password.to_string())));
    Connect { user_name, password, clean_start: true, keep_alive_s: 0, ..Connect::new(Version::V5, client) }
}

pub(super) fn durable(mut connect: Connect) -> Connect {
    (connect.clean_start, connect.properties.session_expiry_s) = (false, Some(3_600));
    connect
}

pub(super) struct Connection {
    pub(super) client: MqttClient<Box<dyn SimSocket>>,
    /// The messages that have arrived while this client waited for a response.
    pub(super) received: Vec<Publish>,
    pub(super) is_closed: bool,
}

/// A connection, or the reason code of its refusal if there was one.
pub(super) type ConnectAttempt = Result<Connection, Option<ReasonCode>>;

impl Connection {
    pub(super) async fn open(
        world: &OperationsRun,
        node: usize,
        port: u16,
        connect: Connect,
    ) -> ConnectAttempt {
        Self::over(world, node, dial(node, port).await.ok_or(None)?, connect).await
    }

    pub(super) async fn over(
        world: &OperationsRun,
        node: usize,
        stream: Box<dyn SimSocket>,
        connect: Connect,
    ) -> ConnectAttempt {
        world.log.borrow_mut().connections += 1;
        world.traffic.borrow_mut().logins[node].0 += 1;
        let client = connect.client_id.clone();
        let mut connection = Connection {
            client: MqttClient::new(stream, Version::V5),
            received: Vec::new(),
            is_closed: false,
        };
        let reason = match connection.request(Packet::Connect(Box::new(connect))).await {
            Some(Packet::ConnAck(ack)) => Some(ack.reason),
            _ => None,
        };
        world.traffic.borrow_mut().logins[node].1 += 1;
        let answer = reason.map_or_else(|| "no answer".to_owned(), |reason| reason.to_string());
        world.note(&format!("{client} connects to node {node}: {answer}"));
        if reason == Some(ReasonCode::Success) {
            return Ok(connection);
        }
        let is_refused =
            matches!(reason, Some(ReasonCode::BadUserNameOrPassword | ReasonCode::NotAuthorized));
        if is_refused || reason.is_none() {
            world.traffic.borrow_mut().failed_logins.push((node, world.now(), is_refused));
        }
        Err(reason)
    }

    /// The next packet, or `None` at the end of the connection. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Packet> {
        while !self.is_closed {
            if let Some(packet) = self.client.next_buffered().expect("the node sends valid MQTT") {
                self.is_closed = matches!(packet, Packet::Disconnect(_));
                return Some(packet);
            }
            self.is_closed = self.client.read().await.is_err();
        }
        None
    }

    /// Sends `packet`, and returns the next packet other than a PUBLISH.
    pub(super) async fn request(&mut self, packet: Packet) -> Option<Packet> {
        self.client.queue(&packet);
        self.is_closed |= self.client.flush().await.is_err();
        loop {
            match within(RESPONSE_MS, self.next()).await?? {
                Packet::Publish(publish) => self.received.push(publish),
                response => return Some(response),
            }
        }
    }

    /// Whether the node answers a PINGREQ.
    pub(super) async fn ping(&mut self) -> bool {
        matches!(self.request(Packet::PingReq).await, Some(Packet::PingResp))
    }

    /// Whether the subscription is authorized. `None` after any other failure.
    pub(super) async fn subscribe(&mut self, filter: &str, qos: QoS) -> Option<bool> {
        let packet =
            subscribe_packet([filter], SubscriptionOptions { qos, ..SubscriptionOptions::default() });
        let Packet::SubAck(ack) = self.request(packet).await? else { return None };
        is_authorized(ack.reasons[0])
    }

    /// Whether the message is authorized. `None` after any other failure.
    pub(super) async fn publish(&mut self, world: &OperationsRun, topic: &str, retain: bool) -> Option<bool> {
        self.send(world, Publish { retain, ..Publish::new(topic, world.now().to_string()) }).await
    }

    /// Like [`Self::publish`], for any message. It is sent with QoS 1.
    pub(super) async fn send(&mut self, world: &OperationsRun, message: Publish) -> Option<bool> {
        world.log.borrow_mut().published += 1;
        let publish = Publish { qos: QoS::AtLeastOnce, id: PacketId::new(1), ..message };
        let Packet::PubAck(ack) = self.request(Packet::Publish(publish)).await? else { return None };
        is_authorized(ack.reason)
    }

    pub(super) async fn close(mut self) {
        if !self.is_closed && self.client.send_disconnect().await.is_ok() {
            within(RESPONSE_MS, self.client.wait_until_closed()).await;
        }
    }
}

fn is_authorized(reason: ReasonCode) -> Option<bool> {
    (reason.code() < 0x80 || reason == ReasonCode::NotAuthorized).then_some(reason.code() < 0x80)
}
