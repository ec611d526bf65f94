//! The admin client for a cluster. It tries the members in turn until one responds.

use broker_core::FeatureLevel;
use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::membership::{ClusterMetadata, MemberChange, MemberChangeError, ReplicaCountError};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use quorate_common::address::Address;
use quorate_common::config::ClusterOptions;
use quorate_common::error::Failure;
use quorate_common::secret::Secret;
use quorate_common::version::OUTDATED_CLUSTER;
use quorate_node::node::member_calls::UNKNOWN_CALL;
use quorate_node::peer::address_overrides;
use quorate_node::peer::admin_protocol::{AdminRequest, AdminResponse, DIRECTORY_PATH, decode, encode};
use quorate_node::peer::frames::read_frame;
use quorate_node::peer::handshake::{
    ANY_NODE, HandshakeError, Identity, OPERATOR, dial, nonce, with_timeout,
};
use quorate_node::transport::{Net, connect_to_any};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, sleep, timeout};

/// The peers to which a member has no link, each with the seconds since the link was lost, or
/// `None` if there never was one.
pub type LostPeers = BTreeMap<NodeId, Option<u64>>;

/// Response timeout. It is longer than a member's own timeout for a membership change.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to retry a membership change that is neither committed nor rejected, and how long to
/// tolerate unresponsive members while waiting for replicas to move.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a change waits while no member can be reached, as during a restart of the whole
/// cluster.
const RESTART_GRACE: Duration = Duration::from_secs(10);
/// Polling interval for progress.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often, and at what interval, to retry while a cluster that has just started has yet to raise its
/// feature level.
const FEATURE_LEVEL_RETRIES: u32 = 4;
const FEATURE_LEVEL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A client for admin requests, connected to one member at a time.
pub struct OperatorClient<N: Net> {
    transport: AdminTransport<N>,
    /// The cluster members to try in turn. Requests go to the member at index `current`.
    members: Vec<(NodeId, Address)>,
    current: usize,
    connection: Option<N::Stream>,
    configured: BTreeMap<NodeId, Address>,
    /// How long to retry a request while no member can be reached.
    grace: Duration,
    /// Whether any node may respond at a member's address.
    accepts_successors: bool,
}

#[derive(Clone)]
enum AdminTransport<N> {
    /// Dials the members' cluster ports, with the cluster secret.
    Direct(N, Identity),
    Relayed(Rc<dyn AdminRelay>),
}

/// Forwards admin requests for a client that lacks the cluster secret.
pub trait AdminRelay {
    /// Sends `request` to the member `node`, and returns the content of the response frame.
    fn request<'a>(
        &'a self,
        node: NodeId,
        request: &'a AdminRequest,
    ) -> LocalBoxFuture<'a, Result<Bytes, AdminError>>;
}

/// The reason why a request to a member failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    #[error("{}", describe_handshake_error(.0))]
    Handshake(HandshakeError),
    #[error(transparent)]
    Lost(#[from] io::Error),
    #[error("the member runs an incompatible version; use the `quorate` binary of that version")]
    NotUnderstood,
    #[error("this node is not a member of the cluster; pass the configuration of a member with --config")]
    NotMember,
    /// The relaying node has refused the request, and would refuse it for every member.
    #[error("{0}")]
    RelayRefused(String),
}

/// Describes a failed handshake. Omits which side refused it, since the remedy is the same.
fn describe_handshake_error(error: &HandshakeError) -> String {
    match error {
        HandshakeError::Lost(error) => error.to_string(),
        HandshakeError::Refused { why, .. } | HandshakeError::RefusedByThem(Some(why)) => why.to_string(),
        other => other.to_string(),
    }
}

impl AdminError {
    /// Whether the connection itself failed, which may only mean that the member is not running.
    fn is_lost(&self) -> bool {
        matches!(self, AdminError::Lost(_) | AdminError::Handshake(HandshakeError::Lost(_)))
    }
}

impl<N: Net> OperatorClient<N> {
    /// Creates an unconnected client. It will contact the members listed in `cluster`, and the node
    /// that this configuration belongs to.
    pub fn new(net: N, cluster: &ClusterOptions, secret: Secret) -> Self {
        let identity = Identity { cluster: cluster.handshake_name(), node: OPERATOR, boot_epoch: 0, secret };
        let mut members = cluster.member_addresses();
        members.entry(NodeId(cluster.node)).or_insert_with(|| cluster.listen.clone());
        Self::over(
            AdminTransport::Direct(net, identity),
            members.into_iter().collect(),
            cluster.member_addresses(),
        )
    }

    /// Creates a client that reaches `members` through `relay`.
    pub fn relayed(members: Vec<(NodeId, Address)>, relay: Rc<dyn AdminRelay>) -> Self {
        let configured = members.iter().cloned().collect_btree();
        Self::over(AdminTransport::Relayed(relay), members, configured)
    }

    fn over(
        transport: AdminTransport<N>,
        members: Vec<(NodeId, Address)>,
        configured: BTreeMap<NodeId, Address>,
    ) -> Self {
        OperatorClient {
            transport,
            members,
            current: 0,
            connection: None,
            configured,
            grace: Duration::ZERO,
            accepts_successors: false,
        }
    }

    /// Makes all further requests retry for [`RESTART_GRACE`] while no member can be reached.
    pub fn wait_for_restarts(&mut self) {
        self.grace = RESTART_GRACE;
    }

    /// Accepts any node at a member's address, because a member that rejoins gets a new node ID.
    pub fn accept_successors(&mut self) {
        self.accepts_successors = true;
    }

    /// The member addresses from the configuration file that override those in the replicated cluster
    /// `metadata`.
    pub fn configured(&self, metadata: &ClusterMetadata) -> BTreeMap<NodeId, Address> {
        address_overrides(&self.configured, metadata)
    }

    /// Stops sending requests to `node`, unless it is the only known member.
    pub fn avoid(&mut self, node: NodeId) {
        if self.members.iter().any(|(other, _)| *other != node) {
            self.members.retain(|(other, _)| *other != node);
            (self.current, self.connection) = (0, None);
        }
    }

    /// A client with the same credentials that contacts only `node`.
    pub fn for_one(&self, node: NodeId, address: Address) -> Self
    where
        N: Clone,
    {
        Self::over(self.transport.clone(), vec![(node, address)], BTreeMap::new())
    }

    /// Asks the current member which peers it has no link to.
    ///
    /// # Errors
    /// If the member does not respond.
    pub async fn links(&mut self) -> Result<LostPeers, Failure> {
        match self.request_from_current(&AdminRequest::Links).await? {
            (_, AdminResponse::Links(lost)) => Ok(lost),
            (node, _) => Err(unexpected_response(node)),
        }
    }

    /// Fetches the JSON of the monitoring query `path` from the current member.
    ///
    /// # Errors
    /// If the member does not respond, or rejects the request.
    pub async fn inspect(&mut self, path: &str) -> Result<String, Failure> {
        match self.request_from_current(&AdminRequest::Look(path.to_owned())).await? {
            (_, AdminResponse::Seen(json)) => json.map_err(Failure::run),
            (node, _) => Err(unexpected_response(node)),
        }
    }

    async fn request_from_current(
        &mut self,
        request: &AdminRequest,
    ) -> Result<(NodeId, AdminResponse), Failure> {
        let (node, address) = self.members[self.current].clone();
        match self.request_from(node, &address, request).await {
            Ok(response) => Ok((node, response)),
            Err(error) => Err(unreachable_failure(&[(node, address, error)])),
        }
    }

    /// Runs the member call `name` on the current member, and returns its JSON response.
    ///
    /// # Errors
    /// If the member does not respond, does not know the call, or reports an error.
    pub(crate) async fn call(&mut self, name: &str, json: String) -> Result<String, String> {
        let (node, address) = self.members[self.current].clone();
        match self.request_from(node, &address, &AdminRequest::Call { name: name.to_owned(), json }).await {
            Ok(AdminResponse::Seen(response)) => response,
            Ok(_) | Err(AdminError::NotUnderstood) => Err(UNKNOWN_CALL.to_owned()),
            Err(error) => Err(format!("no response from {address}: {error}")),
        }
    }

    /// Fetches the cluster metadata from the first member that responds.
    ///
    /// # Errors
    /// If no member responds.
    pub async fn metadata(&mut self) -> Result<ClusterMetadata, Failure> {
        match self.request_from_any_member(&AdminRequest::Members).await? {
            (_, AdminResponse::Members(metadata)) => Ok(self.with_former_addresses(*metadata).await),
            (node, _) => Err(unexpected_response(node)),
        }
    }

    /// Completes the cluster `metadata` with the members' former addresses, which the response to `Members`
    /// omits. That takes another request, so it is done only if the configured addresses differ from those in
    /// `metadata`.
    async fn with_former_addresses(&mut self, metadata: ClusterMetadata) -> ClusterMetadata {
        let differs = |(node, listed): (&NodeId, &Address)| {
            metadata
                .members()
                .get(node)
                .is_some_and(|member| member.address.parse::<Address>().ok().as_ref() != Some(listed))
        };
        if !self.configured.iter().any(differs) {
            return metadata;
        }
        self.whole_directory().await.ok().flatten().unwrap_or(metadata)
    }

    /// The current member's metadata, with its feature level and the former addresses. `None` if the
    /// member's release cannot send those.
    async fn whole_directory(&mut self) -> Result<Option<ClusterMetadata>, Failure> {
        let (node, address) = self.members[self.current].clone();
        match self.request_from(node, &address, &AdminRequest::Look(DIRECTORY_PATH.to_owned())).await {
            Ok(AdminResponse::Seen(Ok(json))) => {
                let bytes = serde_json::from_str::<Vec<u8>>(&json).ok();
                let metadata = bytes.and_then(|bytes| ClusterMetadata::decode(&bytes).ok());
                metadata.map(Some).ok_or_else(|| unexpected_response(node))
            }
            Ok(_) | Err(AdminError::NotUnderstood) => Ok(None),
            Err(error) => Err(unreachable_failure(&[(node, address, error)])),
        }
    }

    /// Checks that a node of this version could become a member. Call it after [`Self::metadata`], which
    /// selects a member that responds.
    ///
    /// # Errors
    /// If the cluster stays below [`FeatureLevel::OLDEST_SERVED`], or the member does not respond.
    pub async fn check_joinable(&mut self) -> Result<(), Failure> {
        for _ in 0..FEATURE_LEVEL_RETRIES {
            match self.whole_directory().await? {
                Some(metadata) if metadata.level() >= FeatureLevel::OLDEST_SERVED => return Ok(()),
                Some(_) => sleep(FEATURE_LEVEL_RETRY_DELAY).await,
                None => break,
            }
        }
        Err(Failure::run(OUTDATED_CLUSTER))
    }

    /// Polls until a member returns cluster metadata of at least `version`.
    ///
    /// # Errors
    /// If no member returns that version within a minute.
    pub async fn directory_since(&mut self, version: u64) -> Result<ClusterMetadata, Failure> {
        let end = Instant::now() + RETRY_TIMEOUT;
        loop {
            let failure = match self.metadata().await {
                Ok(metadata) if metadata.version() >= version => return Ok(metadata),
                Ok(_) => Failure::run(
                    "no reachable member has applied the change; make sure that a majority of the members is running",
                ),
                Err(failure) => failure,
            };
            if Instant::now() >= end {
                return Err(failure);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Submits `change` and retries for up to a minute until it is decided. Returns the version of
    /// the cluster metadata that contains the change. Calls `report` with a message on each retry
    /// of an undecided change.
    ///
    /// # Errors
    /// If the change is rejected or not decided in time, or if no member responds.
    pub async fn decide(
        &mut self,
        change: &MemberChange,
        mut report: impl FnMut(&str) -> Result<(), Failure>,
    ) -> Result<u64, Failure> {
        let end = Instant::now() + RETRY_TIMEOUT;
        let mut level_retries = FEATURE_LEVEL_RETRIES;
        loop {
            let (node, response) =
                self.request_from_any_member(&AdminRequest::Change(change.clone())).await?;
            match response {
                AdminResponse::Changed(Ok(version)) => return Ok(version),
                AdminResponse::Changed(Err(
                    MemberChangeError::ReplicaCount(ReplicaCountError::NotUpgraded)
                    | MemberChangeError::FixedAddresses,
                )) if level_retries > 0 => {
                    level_retries -= 1;
                    self.advance_to_next_member();
                    sleep(FEATURE_LEVEL_RETRY_DELAY).await;
                }
                AdminResponse::Changed(Err(refusal)) => {
                    return Err(Failure::run(describe_refusal(change, &refusal)));
                }
                AdminResponse::Undecided if Instant::now() < end => {
                    report(&format!(
                        "node {node} does not know yet whether the change is committed; retrying"
                    ))?;
                    self.advance_to_next_member();
                }
                AdminResponse::Undecided => {
                    return Err(Failure::run(format!(
                        "the cluster has not committed the change within {} s, but may do so later; make sure \
                         that a majority of the members is running, and repeat the command",
                        RETRY_TIMEOUT.as_secs()
                    )));
                }
                AdminResponse::Members(_)
                | AdminResponse::Links(_)
                | AdminResponse::Seen(_)
                | AdminResponse::JoinBundle(_)
                | AdminResponse::NotUnderstood => {
                    return Err(unexpected_response(node));
                }
            }
        }
    }

    /// Waits without a time limit until cluster metadata of at least `version` shows that
    /// rebalancing has finished. Calls `report` whenever the number of replicas left to move
    /// changes.
    ///
    /// # Errors
    /// If no member responds for a minute.
    pub async fn settled(
        &mut self,
        version: u64,
        mut report: impl FnMut(&str) -> Result<(), Failure>,
    ) -> Result<ClusterMetadata, Failure> {
        let mut reported = None;
        loop {
            let metadata = self.directory_since(version).await?;
            if metadata.is_at_rest() {
                return Ok(metadata);
            }
            let left = metadata.to_move();
            if reported.replace(left) != Some(left) {
                report(&progress(&metadata))?;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Tries the members in turn. Returns the first response and the member that sent it.
    async fn request_from_any_member(
        &mut self,
        request: &AdminRequest,
    ) -> Result<(NodeId, AdminResponse), Failure> {
        let end = Instant::now() + self.grace;
        loop {
            match self.try_each_member(request).await {
                Ok(response) => return Ok(response),
                Err(errors) if Instant::now() < end && errors.iter().all(|(.., error)| error.is_lost()) => {
                    sleep(POLL_INTERVAL).await;
                }
                Err(errors) => return Err(unreachable_failure(&errors)),
            }
        }
    }

    async fn try_each_member(
        &mut self,
        request: &AdminRequest,
    ) -> Result<(NodeId, AdminResponse), Vec<(NodeId, Address, AdminError)>> {
        let mut errors = Vec::new();
        for _ in 0..self.members.len() {
            let (node, address) = self.members[self.current].clone();
            match self.request_from(node, &address, request).await {
                Ok(response) => return Ok((node, response)),
                Err(error @ AdminError::RelayRefused(_)) => return Err(vec![(node, address, error)]),
                Err(error) => errors.push((node, address, error)),
            }
            self.advance_to_next_member();
        }
        Err(errors)
    }

    fn advance_to_next_member(&mut self) {
        self.connection = None;
        self.current = (self.current + 1) % self.members.len();
    }

    pub(crate) async fn request_from(
        &mut self,
        node: NodeId,
        address: &Address,
        request: &AdminRequest,
    ) -> Result<AdminResponse, AdminError> {
        let (net, identity) = match &self.transport {
            AdminTransport::Direct(net, identity) => (net, identity),
            AdminTransport::Relayed(relay) => {
                return decode_response(&relay.request(node, request).await?, node);
            }
        };
        let node = if self.accepts_successors { ANY_NODE } else { node };
        if let Some(mut stream) = self.connection.take()
            && let Ok(response) = round_trip(&mut stream, node, request).await
        {
            self.connection = Some(stream);
            return Ok(response);
        }
        // There is no usable connection: this is the first request, or the member has restarted.
        let resolved = net.look_up(address).await?;
        let handshake = async {
            let mut stream = connect_to_any(net, address, &resolved).await?;
            dial(&mut stream, identity, node, nonce()?, 0).await?;
            Ok(stream)
        };
        let mut stream = with_timeout(handshake).await.map_err(AdminError::Handshake)?;
        let response = round_trip(&mut stream, node, request).await?;
        self.connection = Some(stream);
        Ok(response)
    }
}

/// Sends `request` to the member at `socket_addr`, regardless of its node ID. `socket_addr` is a
/// socket address that `address` resolves to.
///
/// # Errors
/// If no member responds at that address.
pub async fn request_from_any_node<N: Net>(
    net: &N,
    identity: &Identity,
    address: &Address,
    socket_addr: SocketAddr,
    request: &AdminRequest,
) -> Result<AdminResponse, AdminError> {
    let handshake = async {
        let mut stream = net.connect_to(address, socket_addr).await?;
        dial(&mut stream, identity, ANY_NODE, nonce()?, 0).await?;
        Ok(stream)
    };
    let mut stream = with_timeout(handshake).await.map_err(AdminError::Handshake)?;
    round_trip(&mut stream, ANY_NODE, request).await
}

async fn round_trip<S>(
    stream: &mut S,
    node: NodeId,
    request: &AdminRequest,
) -> Result<AdminResponse, AdminError>
where
    S: quorate_node::transport::Stream,
{
    let exchange = async {
        stream.write_all(&encode(request)).await?;
        stream.flush().await?;
        read_frame(stream).await?.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))
    };
    let frame =
        timeout(RESPONSE_TIMEOUT, exchange).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    decode_response(&frame, node)
}

fn decode_response(frame: &[u8], node: NodeId) -> Result<AdminResponse, AdminError> {
    match decode(frame) {
        None | Some(AdminResponse::NotUnderstood) => Err(AdminError::NotUnderstood),
        // Reject the cluster metadata (members and replica placement) of a non-member: it is empty
        // if the node has not joined yet, and stale if the node has left.
        Some(AdminResponse::Members(metadata))
            if metadata.version() == 0 || (node != ANY_NODE && !metadata.members().contains_key(&node)) =>
        {
            Err(AdminError::NotMember)
        }
        Some(response) => Ok(response),
    }
}

/// Builds the error for the case that no member responded. Actionable errors take precedence over
/// connection failures, which may only mean that a member is not running.
fn unreachable_failure(errors: &[(NodeId, Address, AdminError)]) -> Failure {
    if let [(.., AdminError::RelayRefused(message))] = errors {
        return Failure::run(message);
    }
    if let Some((node, address, error)) = errors.iter().find(|(.., error)| !error.is_lost()) {
        return Failure::run(format!("node {node} at {address}: {error}"));
    }
    let each: Vec<String> =
        errors.iter().map(|(node, address, error)| format!("node {node} at {address}: {error}")).collect();
    Failure::run(format!(
        "no member answers ({}); start one of them, or pass the configuration of a running member with --config",
        each.join("; ")
    ))
}

/// Explains why the cluster has refused `change`.
fn describe_refusal(change: &MemberChange, refusal: &MemberChangeError) -> String {
    match (change, refusal) {
        (MemberChange::Drain(node), MemberChangeError::TooFew { replicas: 3.., .. }) => format!(
            "{refusal}. Maintenance needs no drain: stopping one node is safe only if `quorate members \
             safe-to-stop {node}` succeeds"
        ),
        _ => refusal.to_string(),
    }
}

fn unexpected_response(node: NodeId) -> Failure {
    Failure::run(format!("node {node}: {}", AdminError::NotUnderstood))
}

/// Describes the progress of rebalancing.
pub fn progress(metadata: &ClusterMetadata) -> String {
    match metadata.to_move() {
        0 if metadata.is_at_rest() => "everything is where it should be".to_owned(),
        0 => "all replicas have moved; waiting for the departing member to be removed".to_owned(),
        1 => "1 replica is still to move".to_owned(),
        moves => format!("{moves} replicas are still to move"),
    }
}
