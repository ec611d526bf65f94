//! The admin client for a cluster. It tries the members in turn until one responds.

use crate::config::ClusterOptions;
use crate::error::Failure;
use crate::peer::Secret;
use crate::peer::admin_protocol::{AdminRequest, AdminResponse, decode, encode, has_name};
use crate::peer::frames::read_frame;
use crate::peer::handshake::{ANYBODY, HandshakeError, Identity, OPERATOR, dial, in_time, nonce};
use crate::transport::{Net, connect_to_any};
use crate::util::address::Address;
use broker_core::ids::NodeId;
use broker_core::membership::{Change, Directory, Refusal, ReplicaCountError};
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, sleep, timeout};

/// The peers to which a member has no link, each with the seconds since the link was lost, or
/// `None` if there never was one.
pub(crate) type Lost = BTreeMap<NodeId, Option<u64>>;

/// Response timeout. It is longer than a member's own timeout for a membership change.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// How long to retry an undecided membership change, and how long to tolerate unresponsive members
/// while waiting for replicas to move.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long a change waits while no member can be reached, as during a restart of the whole cluster.
const RESTART_GRACE: Duration = Duration::from_secs(10);
/// Polling interval for progress.
const ASK_EVERY: Duration = Duration::from_millis(200);
/// Number of retries, and the delay between them, for a change that the cluster's feature level
/// does not allow yet. The level rises shortly after the last member has started.
const FEATURE_LEVEL_RETRIES: u32 = 4;
const FEATURE_LEVEL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A client for admin requests, connected to one member at a time.
pub(crate) struct OperatorClient<N: Net> {
    net: N,
    identity: Identity,
    /// The members to try. `at` is the index of the current one.
    members: Vec<(NodeId, Address)>,
    at: usize,
    connection: Option<N::Stream>,
    configured: BTreeMap<NodeId, Address>,
    /// How long to retry a request while no member can be reached.
    grace: Duration,
}

/// The reason why a request to a member failed.
#[derive(Debug)]
enum Trouble {
    Handshake(HandshakeError),
    Lost(io::Error),
    NotUnderstood,
    /// Some members run a version that does not support host names in member addresses.
    NoNames,
    /// The member's version cannot change the replica count.
    FixedReplicaCount,
    NotMember,
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Trouble::Handshake(HandshakeError::Lost(error)) | Trouble::Lost(error) => error.fmt(f),
            Trouble::Handshake(
                HandshakeError::Refused { why, .. } | HandshakeError::RefusedByThem(Some(why)),
            ) => why.fmt(f),
            Trouble::Handshake(error) => error.fmt(f),
            Trouble::NotUnderstood => f.write_str(
                "this version cannot talk with the one that it runs; use the `quorate` of that version",
            ),
            Trouble::NoNames => f.write_str(
                "some members run a version that knows no names; upgrade them first, or give the address as a number",
            ),
            Trouble::FixedReplicaCount => ReplicaCountError::NotUpgraded.fmt(f),
            Trouble::NotMember => f.write_str(
                "it is no member of the cluster; give the configuration of one that is, with --config",
            ),
        }
    }
}

impl Trouble {
    /// Whether the connection failed, so that the member may just not be running.
    fn is_lost(&self) -> bool {
        matches!(self, Trouble::Lost(_) | Trouble::Handshake(HandshakeError::Lost(_)))
    }
}

impl From<io::Error> for Trouble {
    fn from(error: io::Error) -> Self {
        Trouble::Lost(error)
    }
}

impl<N: Net> OperatorClient<N> {
    /// Creates an unconnected client. It will contact the members listed in `cluster`, and the node
    /// that this configuration belongs to.
    pub(crate) fn new(net: N, cluster: &ClusterOptions, secret: Secret) -> Self {
        let identity = Identity { cluster: cluster.handshake_name(), node: OPERATOR, life: 0, secret };
        let mut members = cluster.member_addresses();
        members.entry(NodeId(cluster.node)).or_insert_with(|| cluster.listen_address());
        let (members, configured) = (members.into_iter().collect(), cluster.member_addresses());
        OperatorClient { net, identity, members, at: 0, connection: None, configured, grace: Duration::ZERO }
    }

    /// Retries later requests for a few seconds if no member can be reached.
    pub(crate) fn wait_for_restarts(&mut self) {
        self.grace = RESTART_GRACE;
    }

    /// The members' addresses in the configuration, which override those in the cluster directory.
    pub(crate) fn configured(&self) -> &BTreeMap<NodeId, Address> {
        &self.configured
    }

    /// Stops sending requests to `node`, unless it is the only known member.
    pub(crate) fn avoid(&mut self, node: NodeId) {
        if self.members.iter().any(|(other, _)| *other != node) {
            self.members.retain(|(other, _)| *other != node);
            (self.at, self.connection) = (0, None);
        }
    }

    /// A client with the same credentials that contacts only `node`.
    pub(crate) fn for_one(&self, node: NodeId, address: Address) -> Self
    where
        N: Clone,
    {
        let (net, identity) = (self.net.clone(), self.identity.clone());
        let (members, configured) = (vec![(node, address)], BTreeMap::new());
        OperatorClient { net, identity, members, at: 0, connection: None, configured, grace: Duration::ZERO }
    }

    /// Asks the current member which peers it has no link to. `None` if its version does not report
    /// that.
    ///
    /// # Errors
    /// If the member does not respond.
    pub(crate) async fn links(&mut self) -> Result<Option<Lost>, Failure> {
        let (node, address) = self.members[self.at].clone();
        match self.request_from(node, &address, &AdminRequest::Links).await {
            Ok(AdminResponse::Links(lost)) => Ok(Some(lost)),
            Ok(_) | Err(Trouble::NotUnderstood | Trouble::NotMember) => Ok(None),
            Err(trouble) => Err(nobody(&[(node, address, trouble)])),
        }
    }

    /// Fetches the JSON view at `path` from the current member. `None` if its version has no such
    /// views.
    ///
    /// # Errors
    /// If the member does not respond, or rejects the request.
    pub(crate) async fn look(&mut self, path: &str) -> Result<Option<String>, Failure> {
        let (node, address) = self.members[self.at].clone();
        match self.request_from(node, &address, &AdminRequest::Look(path.to_owned())).await {
            Ok(AdminResponse::Seen(seen)) => seen.map(Some).map_err(Failure::run),
            Ok(_) | Err(Trouble::NotUnderstood | Trouble::NotMember) => Ok(None),
            Err(trouble) => Err(nobody(&[(node, address, trouble)])),
        }
    }

    /// Fetches the cluster directory from the first member that responds.
    ///
    /// # Errors
    /// If no member responds.
    pub(crate) async fn directory(&mut self) -> Result<Directory, Failure> {
        match self.ask(&AdminRequest::Members).await? {
            (_, AdminResponse::Members(directory)) => Ok(*directory),
            (node, _) => Err(nonsense(node)),
        }
    }

    /// Polls until a member returns a cluster directory of at least `version`.
    ///
    /// # Errors
    /// If no member returns that version within a minute.
    pub(crate) async fn directory_since(&mut self, version: u64) -> Result<Directory, Failure> {
        let end = Instant::now() + PATIENCE;
        loop {
            let failure = match self.directory().await {
                Ok(directory) if directory.version() >= version => return Ok(directory),
                Ok(_) => Failure::run(
                    "no member that answers knows what was decided; see to it that more than half of the members are up",
                ),
                Err(failure) => failure,
            };
            if Instant::now() >= end {
                return Err(failure);
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// Submits `change` and retries for up to a minute until it is decided. Returns the version of
    /// the cluster directory that contains the change. Calls `tell` with a message on each retry of
    /// an undecided change.
    ///
    /// # Errors
    /// If the change is rejected or not decided in time, or if no member responds.
    pub(crate) async fn decide(
        &mut self,
        change: &Change,
        mut tell: impl FnMut(&str) -> Result<(), Failure>,
    ) -> Result<u64, Failure> {
        let end = Instant::now() + PATIENCE;
        let mut level_retries = FEATURE_LEVEL_RETRIES;
        loop {
            let (node, answer) = self.ask(&AdminRequest::Change(change.clone())).await?;
            match answer {
                AdminResponse::Changed(Ok(version)) => return Ok(version),
                AdminResponse::Changed(Err(Refusal::ReplicaCount(ReplicaCountError::NotUpgraded)))
                    if level_retries > 0 =>
                {
                    level_retries -= 1;
                    self.advance_to_next_member();
                    sleep(FEATURE_LEVEL_RETRY_DELAY).await;
                }
                AdminResponse::Changed(Err(refusal)) => return Err(Failure::run(refusal.to_string())),
                AdminResponse::Undecided if Instant::now() < end => {
                    tell(&format!("node {node} cannot tell whether it is decided; it is asked for again"))?;
                    self.advance_to_next_member();
                }
                AdminResponse::Undecided => {
                    return Err(Failure::run(format!(
                        "the cluster has not decided within {} s, and may do so later; see to it that more than half of the members are up, \
                         and ask again",
                        PATIENCE.as_secs()
                    )));
                }
                AdminResponse::Members(_)
                | AdminResponse::Links(_)
                | AdminResponse::Seen(_)
                | AdminResponse::Papers(_)
                | AdminResponse::NotUnderstood => {
                    return Err(nonsense(node));
                }
            }
        }
    }

    /// Waits without a time limit until a cluster directory of at least `version` shows that
    /// rebalancing has finished. Calls `tell` whenever the number of replicas left to move changes.
    ///
    /// # Errors
    /// If no member responds for a minute.
    pub(crate) async fn settled(
        &mut self,
        version: u64,
        mut tell: impl FnMut(&str) -> Result<(), Failure>,
    ) -> Result<Directory, Failure> {
        let mut told = None;
        loop {
            let directory = self.directory_since(version).await?;
            if directory.is_at_rest() {
                return Ok(directory);
            }
            let left = directory.to_move();
            if told.replace(left) != Some(left) {
                tell(&progress(&directory))?;
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// Tries the members in turn. Returns the first response and the member that sent it.
    async fn ask(&mut self, question: &AdminRequest) -> Result<(NodeId, AdminResponse), Failure> {
        let end = Instant::now() + self.grace;
        loop {
            match self.ask_each_once(question).await {
                Ok(answered) => return Ok(answered),
                Err(troubles)
                    if Instant::now() < end && troubles.iter().all(|(.., trouble)| trouble.is_lost()) =>
                {
                    sleep(ASK_EVERY).await;
                }
                Err(troubles) => return Err(nobody(&troubles)),
            }
        }
    }

    async fn ask_each_once(
        &mut self,
        question: &AdminRequest,
    ) -> Result<(NodeId, AdminResponse), Vec<(NodeId, Address, Trouble)>> {
        let mut troubles = Vec::new();
        for _ in 0..self.members.len() {
            let (node, address) = self.members[self.at].clone();
            match self.request_from(node, &address, question).await {
                Ok(answer) => return Ok((node, answer)),
                Err(Trouble::NotUnderstood) if matches!(question, AdminRequest::Change(change) if has_name(change)) =>
                {
                    troubles.push((node, address, Trouble::NoNames));
                }
                Err(Trouble::NotUnderstood)
                    if matches!(question, AdminRequest::Change(Change::Replicas(_))) =>
                {
                    troubles.push((node, address, Trouble::FixedReplicaCount));
                }
                Err(trouble) => troubles.push((node, address, trouble)),
            }
            self.advance_to_next_member();
        }
        Err(troubles)
    }

    fn advance_to_next_member(&mut self) {
        self.connection = None;
        self.at = (self.at + 1) % self.members.len();
    }

    async fn request_from(
        &mut self,
        node: NodeId,
        address: &Address,
        question: &AdminRequest,
    ) -> Result<AdminResponse, Trouble> {
        if let Some(mut stream) = self.connection.take()
            && let Ok(answer) = converse(&mut stream, node, question).await
        {
            self.connection = Some(stream);
            return Ok(answer);
        }
        // There is no usable connection: this is the first request, or the member has restarted.
        let numbers = self.net.look_up(address).await?;
        let handshake = async {
            let mut stream = connect_to_any(&self.net, address, &numbers).await?;
            dial(&mut stream, &self.identity, node, nonce()?, 0).await?;
            Ok(stream)
        };
        let mut stream = in_time(handshake).await.map_err(Trouble::Handshake)?;
        let answer = converse(&mut stream, node, question).await?;
        self.connection = Some(stream);
        Ok(answer)
    }
}

/// Sends `question` to the member at `number`, regardless of its node ID. `number` is a socket
/// address that `address` resolves to.
///
/// # Errors
/// If no member responds at that address.
pub(crate) async fn request_from_any_node<N: Net>(
    net: &N,
    identity: &Identity,
    address: &Address,
    number: SocketAddr,
    question: &AdminRequest,
) -> Result<AdminResponse, String> {
    let asking = async {
        let handshake = async {
            let mut stream = net.connect_to(address, number).await?;
            dial(&mut stream, identity, ANYBODY, nonce()?, 0).await?;
            Ok(stream)
        };
        let mut stream = in_time(handshake).await.map_err(Trouble::Handshake)?;
        converse(&mut stream, ANYBODY, question).await
    };
    asking.await.map_err(|trouble: Trouble| trouble.to_string())
}

async fn converse<S>(stream: &mut S, node: NodeId, question: &AdminRequest) -> Result<AdminResponse, Trouble>
where
    S: crate::transport::Stream,
{
    let asking = async {
        stream.write_all(&encode(question)).await?;
        stream.flush().await?;
        read_frame(stream).await?.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))
    };
    let frame = timeout(ANSWER_MAX, asking).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    match decode(&frame) {
        None | Some(AdminResponse::NotUnderstood) => Err(Trouble::NotUnderstood),
        // A node that has not joined yet has an empty directory, and a node that has left has a
        // stale one.
        Some(AdminResponse::Members(directory))
            if directory.version() == 0 || (node != ANYBODY && !directory.members().contains_key(&node)) =>
        {
            Err(Trouble::NotMember)
        }
        Some(answer) => Ok(answer),
    }
}

/// Builds the error for the case that no member responded. Actionable errors take precedence over
/// connection failures, which may only mean that a member is not running.
fn nobody(troubles: &[(NodeId, Address, Trouble)]) -> Failure {
    if let Some((node, address, trouble)) = troubles.iter().find(|(.., trouble)| !trouble.is_lost()) {
        return Failure::run(format!("node {node} at {address}: {trouble}"));
    }
    let each: Vec<String> = troubles
        .iter()
        .map(|(node, address, trouble)| format!("node {node} at {address}: {trouble}"))
        .collect();
    Failure::run(format!(
        "no member answers ({}); start one of them, or give the configuration of a member that runs with --config",
        each.join("; ")
    ))
}

fn nonsense(node: NodeId) -> Failure {
    Failure::run(format!("node {node}: {}", Trouble::NotUnderstood))
}

/// Describes the progress of rebalancing.
pub(crate) fn progress(directory: &Directory) -> String {
    match directory.to_move() {
        0 if directory.is_at_rest() => "everything is where it should be".to_owned(),
        0 => "nothing is left to move, and who leaves is about to be gone".to_owned(),
        1 => "1 replica is still to move".to_owned(),
        moves => format!("{moves} replicas are still to move"),
    }
}
