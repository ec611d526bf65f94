//! The admission policy: validates an authenticated CONNECT against the node's settings and limits,
//! and assigns client identifiers.

use super::refusal::ConnRefusal;
use crate::auth::{ClientIdPolicy, Permissions, ResolvedClientId, escaped, is_bridge_state_of, login_name};
use crate::base::ids::is_archive;
use crate::base::limits::Limits;
use crate::base::rng::Rng;
use crate::base::text;
use crate::codec::packet::{Connect, PublishProperties, Version, Will as ConnectWill};
use crate::codec::{ProtocolDialect, ReasonCode};
use crate::gateway::connection::{Conn, ConnState, PendingConnAck};
use crate::gateway::inbound::publish::{TOPIC_LIMITS, describe_invalid_message, validate_message};
use crate::message::{BRIDGE_ID_PREFIX, Message, is_node, remove_sites};
use crate::shard::entry::StoredWill;
use crate::shard::session::NEVER_S;
use crate::shard::{OwnerClaim, SessionOwner};
use crate::view::entries::{RECONNECT_TIME_S, ReconnectRisk};
use bytestring::ByteString;
use std::sync::Arc;

const AWAITING: &str =
    "this node waits for a restore; run `quorate restore`, or unset `admin.await_restore` and restart";
pub(super) const RESTORING: &str =
    "a backup is being restored; if `quorate restore` was interrupted, run it again";

/// The protocol level of MQTT 3.1.
pub(super) const MQTT_3_1: u8 = 3;

/// The length of a client identifier that the broker assigns.
const ASSIGNED_CLIENT_ID_BYTES: usize = "q-0123456789abcdef".len();

/// Maximum length of [`ConnectAdmission::blocking_sessions`], which a driver need not drain.
const BLOCKING_SESSIONS_MAX: usize = 64;

/// The settings that decide whether a client may connect, and which session it may claim.
#[derive(Debug)]
pub(crate) struct ConnectAdmission {
    client_ids: ClientIdPolicy,
    auth_methods: Vec<ByteString>,
    /// The source of assigned client identifiers.
    rng: Rng,
    /// Whether the node is draining, and redirects clients to other nodes.
    is_draining: bool,
    /// Whether the node is shutting down.
    is_stopping: bool,
    /// Whether the node refuses clients to keep the cluster empty for a restore.
    awaits_restore: bool,
    /// Identifies this *site*, a cluster or a standalone node, to bridges.
    site: Option<u64>,
    /// Whether clients without a user name may connect.
    allows_anonymous: bool,
    /// The client identifiers on which another user's clean start was refused, with their owners, until the driver takes them.
    blocking_sessions: Vec<(ByteString, ByteString)>,
}

impl ConnectAdmission {
    pub(crate) fn new(rng: Rng) -> Self {
        ConnectAdmission {
            client_ids: ClientIdPolicy::Any,
            auth_methods: Vec::new(),
            rng,
            is_draining: false,
            is_stopping: false,
            awaits_restore: false,
            site: None,
            allows_anonymous: true,
            blocking_sessions: Vec::new(),
        }
    }

    /// Records that a clean start was refused because `owner` owns the session of `client_id`.
    pub(super) fn note_blocking_session(&mut self, client_id: &str, owner: &SessionOwner) {
        // An empty name belongs to anonymous clients, and must not be taken for a removed user.
        if let SessionOwner::User(user) = owner
            && !(user.is_empty() && self.allows_anonymous)
            && self.blocking_sessions.len() < BLOCKING_SESSIONS_MAX
            && !self.blocking_sessions.iter().any(|(known, _)| **known == *client_id)
        {
            self.blocking_sessions.push((client_id.into(), user.clone()));
        }
    }

    /// Refuses an enhanced authentication method that the node does not offer.
    pub(super) fn check_auth_method(&self, method: &ByteString) -> Result<(), ConnRefusal> {
        if self.auth_methods.contains(method) {
            return Ok(());
        }
        let why = "the authentication method is not supported";
        let detail = format!(
            "{why}: the client asks for `{}`, and this node offers {:?}",
            escaped(method),
            self.auth_methods
        );
        Err(ConnRefusal::new(ReasonCode::BadAuthenticationMethod, why).with_detail(detail))
    }

    /// Returns the user on whose behalf a CONNECT requests its session, and whether that user may
    /// take over an anonymous session.
    pub(super) fn claim(&self, connect: &Connect) -> OwnerClaim {
        OwnerClaim {
            user: SessionOwner::of(connect.user_name.as_ref()),
            takes_anonymous: !self.allows_anonymous,
        }
    }

    /// Validates an authenticated CONNECT. Returns the negotiated connection parameters and the
    /// will.
    ///
    /// `is_peer` is true for a connection that was opened on behalf of a peer node. If such a
    /// connection has the identifier of a real client, it is a placeholder: it holds that client's
    /// session while the session migrates to the peer, and receives no messages.
    pub(super) fn admit(
        &mut self,
        mut connect: Box<Connect>,
        permissions: Arc<Permissions>,
        is_peer: bool,
        limits: &Limits,
    ) -> Result<(PendingConnAck, Option<StoredWill>), ConnRefusal> {
        if self.is_draining {
            return Err(ConnRefusal::new(ReasonCode::UseAnotherServer, "this node is draining"));
        }
        let keep_alive_s = negotiate_keep_alive(&connect, limits)?;
        let assigned = connect.client_id.is_empty();
        let is_placeholder = is_peer && !is_node(&connect.client_id);
        // Detect a bridge's state will message now: its topic contains the client identifier as sent, which
        // may be replaced below.
        let is_bridge_will =
            connect.will.as_ref().is_some_and(|will| is_bridge_state_of(&connect.client_id, &will.topic));
        if !is_placeholder {
            connect.client_id = match self.resolve_client_id(&connect, limits)? {
                ResolvedClientId::Given(client_id) => text::own(&client_id),
                ResolvedClientId::Assigned(prefix) => self.assign_client_id(&prefix),
            };
        }
        let expiry_max_s = if is_node(&connect.client_id) { NEVER_S } else { limits.session_expiry_max_s };
        let expiry_s = session_expiry(&connect).min(expiry_max_s);
        let reconnect_risk = reconnect_risk(&connect, assigned, expiry_s);
        let will =
            connect.will.take().map(|will| validate_will(will, &connect.client_id, &permissions, limits));
        let will = match will.transpose() {
            // Mosquitto bridges set this will message by default and work without it, so accept the CONNECT.
            Err(refusal) if is_bridge_will && refusal.reason == ReasonCode::NotAuthorized => None,
            will => will?,
        };
        let will_topic = will.as_ref().map(|will| will.message.topic.owned());
        let inflight_max = if is_placeholder { 0 } else { limits.inflight_max };
        let receive_max = connect.properties.receive_max.map_or(u16::MAX, u16::from).min(inflight_max);
        let attaching = PendingConnAck {
            connect,
            will_topic,
            is_will_in_doubt: false,
            assigned,
            reconnect_risk,
            expiry_s,
            keep_alive_s,
            receive_max,
            permissions,
        };
        Ok((attaching, will))
    }

    /// The client identifier of the session that `conn` has or asks for. The per-user policy can make it
    /// differ from the identifier in CONNECT.
    pub(crate) fn session_client_id(&self, conn: &Conn, limits: &Limits) -> Option<ByteString> {
        let ConnState::Authenticating(connect) = &conn.state else { return conn.client_id().cloned() };
        match self.resolve_client_id(connect, limits) {
            Ok(ResolvedClientId::Given(client_id)) if conn.is_client() => Some(client_id),
            _ => Some(connect.client_id.clone()),
        }
    }

    /// Resolves the client identifier under the per-user policy, and checks its length.
    pub(super) fn resolve_client_id(
        &self,
        connect: &Connect,
        limits: &Limits,
    ) -> Result<ResolvedClientId, ConnRefusal> {
        if is_node(&connect.client_id) {
            return Ok(ResolvedClientId::Given(connect.client_id.clone()));
        }
        let name = self.client_ids.resolve(&connect.client_id, login_name(connect.user_name.as_ref()));
        let name = name.map_err(|why| ConnRefusal::new(ReasonCode::ClientIdentifierNotValid, &why))?;
        let start: &str = match &name {
            ResolvedClientId::Given(client_id) => client_id,
            ResolvedClientId::Assigned(prefix) => prefix,
        };
        if is_archive(start) {
            let why =
                "client identifiers that start with \"$archive/\" are reserved for the broker's archive";
            return Err(ConnRefusal::new(ReasonCode::ClientIdentifierNotValid, why));
        }
        if start.starts_with(BRIDGE_ID_PREFIX) {
            let why =
                "client identifiers that start with \"$bridge/\" are reserved for the broker's own bridges";
            return Err(ConnRefusal::new(ReasonCode::ClientIdentifierNotValid, why));
        }
        let bytes = match &name {
            ResolvedClientId::Given(client_id) => client_id.len(),
            ResolvedClientId::Assigned(prefix) if prefix.is_empty() => 0,
            // Apply the length limit to an assigned identifier too, because the client must be able
            // to reconnect with it.
            ResolvedClientId::Assigned(prefix) => prefix.len() + ASSIGNED_CLIENT_ID_BYTES,
        };
        if bytes > usize::from(limits.client_id_bytes_max) {
            let refusal = ConnRefusal::limit("client_id_bytes_max", ReasonCode::ClientIdentifierNotValid);
            return Err(refusal.with_detail(format!(
                "the client identifier has {bytes} bytes, but `limits.client_id_bytes_max` is {}",
                limits.client_id_bytes_max
            )));
        }
        Ok(name)
    }

    fn assign_client_id(&mut self, prefix: &str) -> ByteString {
        ByteString::from(format!("{prefix}q-{:016x}", self.rng.next_u64()))
    }

    /// Sets the policy that restricts which client identifiers each user may connect with.
    pub(crate) fn set_client_ids(&mut self, client_ids: ClientIdPolicy) {
        self.client_ids = client_ids;
    }

    pub(crate) fn set_auth_methods(&mut self, methods: Vec<ByteString>) {
        self.auth_methods = methods;
    }

    pub(super) fn stop(&mut self) {
        self.is_stopping = true;
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    pub(super) fn has_site(&self) -> bool {
        self.site.is_some()
    }

    /// Sets whether clients without a user name may connect. If not, an existing anonymous session
    /// is claimed by the first user who connects to it.
    pub(crate) fn allow_anonymous(&mut self, allowed: bool) {
        self.allows_anonymous = allowed;
    }

    /// Sets whether new clients are redirected, because this node is draining or is no longer a
    /// member. Connected clients are redirected by `Gateway::redirect_clients`.
    pub(crate) fn set_draining(&mut self, is_draining: bool) {
        self.is_draining = is_draining;
    }

    /// Whether clients are being redirected to other nodes.
    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining
    }

    /// Whether the node closes all its clients, because it is stopping or draining.
    pub(crate) fn is_leaving(&self) -> bool {
        self.is_stopping || self.is_draining
    }

    pub(crate) fn set_site(&mut self, id: u64) {
        self.site = Some(id);
    }

    pub(crate) fn site_id(&self) -> Option<u64> {
        self.site
    }

    /// The identifier of this site, as text. Its 48 bits leave room for a name in an MQTT 3.1 client identifier.
    pub(crate) fn site(&self) -> ByteString {
        format!("{:012x}", self.site.unwrap_or_default() & 0xFFFF_FFFF_FFFF).into()
    }

    /// Sets whether all clients are refused because a restore is expected.
    pub(crate) fn set_awaiting_restore(&mut self, is_awaiting: bool) {
        self.awaits_restore = is_awaiting;
    }

    /// The reason why a restore makes the node unready. `is_restoring` is true if a local replica is
    /// loading a backup.
    pub(crate) fn restore_refusal(&self, is_restoring: bool) -> Option<&'static str> {
        is_restoring.then_some(RESTORING).or(self.awaits_restore.then_some(AWAITING))
    }

    /// Refuses a CONNECT while a restore is expected. This precedes authentication, because the
    /// client's user may exist only in the backup.
    pub(super) fn check_not_awaiting_restore(&self) -> Result<(), ConnRefusal> {
        if self.awaits_restore {
            return Err(ConnRefusal::new(ReasonCode::ServerUnavailable, AWAITING));
        }
        Ok(())
    }

    /// Takes the users whose sessions have caused another client's CONNECT to be refused.
    pub(crate) fn take_blocking_sessions(&mut self) -> Vec<(ByteString, ByteString)> {
        std::mem::take(&mut self.blocking_sessions)
    }

    /// Whether this node may run a bridge now.
    pub(crate) fn accepts_bridges(&self) -> bool {
        self.site.is_some() && !self.is_stopping && !self.is_draining && !self.awaits_restore
    }
}

/// The connection parameters of this node's archive or bridges, to which the limits for clients do not apply.
pub(super) fn admit_internal(
    connect: Box<Connect>,
    permissions: Arc<Permissions>,
    receive_max: u16,
) -> PendingConnAck {
    PendingConnAck {
        connect,
        will_topic: None,
        is_will_in_doubt: false,
        assigned: false,
        reconnect_risk: None,
        expiry_s: NEVER_S,
        keep_alive_s: 0,
        receive_max,
        permissions,
    }
}

/// Checks the client identifier against the rules of MQTT 3.1 and 3.1.1, before authentication.
pub(super) fn check_connect(connect: &Connect, dialect: ProtocolDialect) -> Result<(), ConnRefusal> {
    // MQTT 3.1 also limits identifiers to 23 characters, but its clients rely on brokers that allow more.
    if dialect.level == MQTT_3_1 && connect.client_id.is_empty() {
        return Err(ConnRefusal::new(
            ReasonCode::ClientIdentifierNotValid,
            "an MQTT 3.1 client identifier must not be empty",
        ));
    }
    if connect.client_id.is_empty() && connect.version == Version::V3 && !connect.clean_start {
        // MQTT 3.1.1 requires this refusal of an empty client identifier. [MQTT-3.1.3-8]
        return Err(ConnRefusal::new(
            ReasonCode::ClientIdentifierNotValid,
            "an empty client identifier requires a clean session",
        ));
    }
    Ok(())
}

/// Returns the effective keep alive. MQTT 3.1.1 has no Server Keep Alive, so a 3.1.1 client
/// that exceeds the limit is refused.
fn negotiate_keep_alive(connect: &Connect, limits: &Limits) -> Result<u16, ConnRefusal> {
    let (requested, max) = (connect.keep_alive_s, limits.keep_alive_max_s);
    if max == 0 || (1..=max).contains(&requested) || is_node(&connect.client_id) {
        return Ok(requested);
    }
    if connect.version == Version::V5 {
        return Ok(max);
    }
    let why = "the keep alive is 0 or exceeds `limits.keep_alive_max_s`";
    let unlimited = if requested == 0 { " (unlimited)" } else { "" };
    let detail =
        format!("the keep alive is {requested} s{unlimited}, but `limits.keep_alive_max_s` is {max}");
    Err(ConnRefusal::new(ReasonCode::ClientIdentifierNotValid, why).with_detail(detail))
}

/// Checks that the client may publish its will, and converts the will to its stored form.
fn validate_will(
    will: ConnectWill,
    client_id: &ByteString,
    permissions: &Permissions,
    limits: &Limits,
) -> Result<StoredWill, ConnRefusal> {
    let format = will.properties.payload_format;
    validate_message(limits, permissions, client_id, &will.topic, format, &will.payload).map_err(
        |reason| {
            let limit = (reason == ReasonCode::TopicNameInvalid).then_some(TOPIC_LIMITS);
            let why = format!("the will is refused: {}", describe_invalid_message(reason));
            let topic = will.topic.as_str();
            let detail = match reason {
                ReasonCode::TopicNameInvalid => {
                    Some(format!("the will is refused: {}", limits.describe_topic_excess(topic)))
                }
                ReasonCode::NotAuthorized => Some(format!("{why} {topic:?}")),
                _ => None,
            };
            ConnRefusal { limit, detail, ..ConnRefusal::new(reason, &why) }
        },
    )?;
    let (delay_s, expiry_s) = (will.properties.delay_s.unwrap_or(0), will.properties.message_expiry_s);
    let mut properties = PublishProperties::from(will.properties);
    properties.message_expiry_s = None;
    remove_sites(&mut properties.user);
    let message = Message {
        topic: will.topic,
        payload: will.payload,
        qos: will.qos,
        retain: will.retain,
        properties,
        publisher: client_id.clone(),
        expires_at: None,
    };
    Ok(StoredWill { delay_s, expiry_s, message: message.owned() })
}

/// Returns the requested session expiry in seconds. In MQTT 3.1.1 a session without Clean Session
/// never expires.
fn session_expiry(connect: &Connect) -> u32 {
    match connect.version {
        Version::V5 => connect.properties.session_expiry_s.unwrap_or(0),
        Version::V3 if connect.clean_start => 0,
        Version::V3 => NEVER_S,
    }
}

/// Whether forcing this client to reconnect could lose its session or publish its will message.
fn reconnect_risk(connect: &Connect, is_id_assigned: bool, expiry_s: u32) -> Option<ReconnectRisk> {
    // A client usually repeats its CONNECT, so Clean Start would discard even a durable session.
    if connect.clean_start || is_id_assigned || expiry_s < RECONNECT_TIME_S {
        return Some(ReconnectRisk::Session);
    }
    let delay_s = connect.will.as_ref()?.properties.delay_s.unwrap_or(0);
    (delay_s < RECONNECT_TIME_S).then_some(ReconnectRisk::Will)
}
