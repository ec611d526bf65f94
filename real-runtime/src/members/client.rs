//! Asks members of a cluster, one after the other, until one answers.

use super::progress;
use crate::address::Address;
use crate::config::ClusterOptions;
use crate::failure::Failure;
use crate::net::{Net, connect_to_any};
use crate::peers::Secret;
use crate::peers::frames::read_frame;
use crate::peers::handshake::{ANYBODY, HandshakeError, Identity, OPERATOR, dial, in_time, nonce};
use crate::peers::operator::{Answer, Question, decode, encode, has_name};
use broker_core::cluster::{Change, Directory, Refusal, ReplicaCountError};
use broker_core::ids::NodeId;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, sleep, timeout};

/// The members that a member has no links with, and for how many seconds. `None`: there never was a
/// link.
pub(crate) type Lost = BTreeMap<NodeId, Option<u64>>;

/// How long an answer may take. A member gives up on a change sooner.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// How long to repeat the request for an undecided change. Also how long to go on when no member
/// answers while replicas move.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long a change waits while no member can be reached, as during a restart of the whole cluster.
const RESTART_GRACE: Duration = Duration::from_secs(10);
/// How often to ask how far everything is.
const ASK_EVERY: Duration = Duration::from_millis(200);
/// How often to repeat a change that the cluster's level does not allow yet, and the pause between
/// the attempts. The level rises shortly after the last member has started.
const LEVEL_RETRIES: u32 = 4;
const LEVEL_RETRY_AFTER: Duration = Duration::from_secs(1);

/// An operator's connection with a cluster.
pub(crate) struct OperatorClient<N: Net> {
    net: N,
    identity: Identity,
    /// The members to ask. `at` is the index of the one that is asked now.
    members: Vec<(NodeId, Address)>,
    at: usize,
    connection: Option<N::Stream>,
    configured: BTreeMap<NodeId, Address>,
    /// How long to retry a request while no member can be reached.
    grace: Duration,
}

/// Why a member gave no useful answer.
#[derive(Debug)]
enum Trouble {
    Handshake(HandshakeError),
    Lost(io::Error),
    NotUnderstood,
    /// Not all members can dial a name.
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
    /// Creates a client that has not asked anybody yet. It asks the members in the configuration
    /// `cluster`, including the member that the configuration belongs to.
    pub(crate) fn new(net: N, cluster: &ClusterOptions, secret: Secret) -> Self {
        let identity = Identity { cluster: cluster.known_as(), node: OPERATOR, life: 0, secret };
        let mut members = cluster.reached_at();
        members.entry(NodeId(cluster.node)).or_insert_with(|| cluster.listens_on());
        let (members, configured) = (members.into_iter().collect(), cluster.reached_at());
        OperatorClient { net, identity, members, at: 0, connection: None, configured, grace: Duration::ZERO }
    }

    /// Retries later requests for a few seconds if no member can be reached.
    pub(super) fn wait_for_restarts(&mut self) {
        self.grace = RESTART_GRACE;
    }

    /// The members' addresses in the configuration, which override those in the directory.
    pub(super) fn configured(&self) -> &BTreeMap<NodeId, Address> {
        &self.configured
    }

    /// Stops asking this member, if there is another one to ask.
    pub(crate) fn avoid(&mut self, node: NodeId) {
        if self.members.iter().any(|(other, _)| *other != node) {
            self.members.retain(|(other, _)| *other != node);
            (self.at, self.connection) = (0, None);
        }
    }

    /// A client for the same operator that asks only this member.
    pub(crate) fn for_one(&self, node: NodeId, address: Address) -> Self
    where
        N: Clone,
    {
        let (net, identity) = (self.net.clone(), self.identity.clone());
        let (members, configured) = (vec![(node, address)], BTreeMap::new());
        OperatorClient { net, identity, members, at: 0, connection: None, configured, grace: Duration::ZERO }
    }

    /// The members that this member has no links with. `None` if its version does not tell.
    ///
    /// # Errors
    /// If the member does not answer.
    pub(crate) async fn links(&mut self) -> Result<Option<Lost>, Failure> {
        let (node, address) = self.members[self.at].clone();
        match self.ask_here(node, &address, &Question::Links).await {
            Ok(Answer::Links(lost)) => Ok(Some(lost)),
            Ok(_) | Err(Trouble::NotUnderstood | Trouble::NotMember) => Ok(None),
            Err(trouble) => Err(nobody(&[(node, address, trouble)])),
        }
    }

    /// What this member shows of itself, as JSON. `None` if its version shows nothing.
    ///
    /// # Errors
    /// If the member does not answer, or refuses the question.
    pub(crate) async fn look(&mut self, path: &str) -> Result<Option<String>, Failure> {
        let (node, address) = self.members[self.at].clone();
        match self.ask_here(node, &address, &Question::Look(path.to_owned())).await {
            Ok(Answer::Seen(seen)) => seen.map(Some).map_err(Failure::run),
            Ok(_) | Err(Trouble::NotUnderstood | Trouble::NotMember) => Ok(None),
            Err(trouble) => Err(nobody(&[(node, address, trouble)])),
        }
    }

    /// The directory, as a member knows it.
    ///
    /// # Errors
    /// If no member answers.
    pub(crate) async fn directory(&mut self) -> Result<Directory, Failure> {
        match self.ask(&Question::Members).await? {
            (_, Answer::Members(directory)) => Ok(*directory),
            (node, _) => Err(nonsense(node)),
        }
    }

    /// The directory, in this version or a later one.
    ///
    /// # Errors
    /// If for a minute no member answers, or none knows that version.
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

    /// Asks for a change until it is decided, for a minute at most. Returns the version of the
    /// directory that contains the change. Calls `tell` each time it asks again.
    ///
    /// # Errors
    /// If the change is refused or not decided in time, or if no member answers.
    pub(crate) async fn decide(
        &mut self,
        change: &Change,
        mut tell: impl FnMut(&str) -> Result<(), Failure>,
    ) -> Result<u64, Failure> {
        let end = Instant::now() + PATIENCE;
        let mut level_retries = LEVEL_RETRIES;
        loop {
            let (node, answer) = self.ask(&Question::Change(change.clone())).await?;
            match answer {
                Answer::Changed(Ok(version)) => return Ok(version),
                Answer::Changed(Err(Refusal::ReplicaCount(ReplicaCountError::NotUpgraded)))
                    if level_retries > 0 =>
                {
                    level_retries -= 1;
                    self.turn_to_next();
                    sleep(LEVEL_RETRY_AFTER).await;
                }
                Answer::Changed(Err(refusal)) => return Err(Failure::run(refusal.to_string())),
                Answer::Undecided if Instant::now() < end => {
                    tell(&format!("node {node} cannot tell whether it is decided; it is asked for again"))?;
                    self.turn_to_next();
                }
                Answer::Undecided => {
                    return Err(Failure::run(format!(
                        "the cluster has not decided within {} s, and may do so later; see to it that more than half of the members are up, \
                         and ask again",
                        PATIENCE.as_secs()
                    )));
                }
                Answer::Members(_)
                | Answer::Links(_)
                | Answer::Seen(_)
                | Answer::Papers(_)
                | Answer::NotUnderstood => {
                    return Err(nonsense(node));
                }
            }
        }
    }

    /// Waits until everything is where a directory of at least this version puts it, however long
    /// that takes. Calls `tell` whenever the number of replicas left to move changes.
    ///
    /// # Errors
    /// If for a minute no member answers.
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

    /// Asks one member after the other. Returns the first answer, and the member that gave it.
    async fn ask(&mut self, question: &Question) -> Result<(NodeId, Answer), Failure> {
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
        question: &Question,
    ) -> Result<(NodeId, Answer), Vec<(NodeId, Address, Trouble)>> {
        let mut troubles = Vec::new();
        for _ in 0..self.members.len() {
            let (node, address) = self.members[self.at].clone();
            match self.ask_here(node, &address, question).await {
                Ok(answer) => return Ok((node, answer)),
                Err(Trouble::NotUnderstood) if matches!(question, Question::Change(change) if has_name(change)) =>
                {
                    troubles.push((node, address, Trouble::NoNames));
                }
                Err(Trouble::NotUnderstood) if matches!(question, Question::Change(Change::Replicas(_))) => {
                    troubles.push((node, address, Trouble::FixedReplicaCount));
                }
                Err(trouble) => troubles.push((node, address, trouble)),
            }
            self.turn_to_next();
        }
        Err(troubles)
    }

    fn turn_to_next(&mut self) {
        self.connection = None;
        self.at = (self.at + 1) % self.members.len();
    }

    async fn ask_here(
        &mut self,
        node: NodeId,
        address: &Address,
        question: &Question,
    ) -> Result<Answer, Trouble> {
        if let Some(mut stream) = self.connection.take()
            && let Ok(answer) = converse(&mut stream, node, question).await
        {
            self.connection = Some(stream);
            return Ok(answer);
        }
        // This is the first question, or the member has restarted since the last one.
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

/// The answer of whoever listens on `number`, which is one of those of `address`.
///
/// # Errors
/// If no member answers there.
pub(crate) async fn ask_anybody<N: Net>(
    net: &N,
    identity: &Identity,
    address: &Address,
    number: SocketAddr,
    question: &Question,
) -> Result<Answer, String> {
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

async fn converse<S>(stream: &mut S, node: NodeId, question: &Question) -> Result<Answer, Trouble>
where
    S: crate::net::Stream,
{
    let asking = async {
        stream.write_all(&encode(question)).await?;
        stream.flush().await?;
        read_frame(stream).await?.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))
    };
    let frame = timeout(ANSWER_MAX, asking).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    match decode(&frame) {
        None | Some(Answer::NotUnderstood) => Err(Trouble::NotUnderstood),
        // A node that has not joined yet knows nothing of the cluster. One that has left knows
        // nothing new.
        Some(Answer::Members(directory))
            if directory.version() == 0 || (node != ANYBODY && !directory.members().contains_key(&node)) =>
        {
            Err(Trouble::NotMember)
        }
        Some(answer) => Ok(answer),
    }
}

/// Says why no member answered. Trouble that can be corrected comes before lost connections, which
/// may only mean that a member is not running.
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
