//! The `[cluster]` section: membership, peer links and replication.

use crate::config::ArchitectureOption;
use crate::config::Config;
use crate::config::Discovery;
use crate::config::DurabilityOption;
use crate::config::bounds::InvalidOption;
use crate::config::bounds::{complaint, within};
use crate::config::during_partition::for_all_or_each;
use crate::config::host_names::MemberNames;
use crate::config::schema::section;
use crate::error::Failure;
use crate::peer::Secret;
use crate::peer::handshake::NAME_BYTES_MAX;
use crate::util::address::Address;
use broker_core::api::{ClusterSetup, Federation, Forward, GroupLimits, PartitionPolicy, SHARDS_MAX};
use broker_core::ids::NodeId;
use broker_core::membership::Member;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;

/// Minimum number of replicas needed to tolerate the crash of one member.
const FAULT_TOLERANT_REPLICAS_MIN: usize = 3;

section! {
    name = "cluster";

    /// Cluster membership. Without this section the node runs standalone and stores all data
    /// itself.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct ClusterOptions {
        /// The cluster name, identical on all members: up to 64 letters, digits, '-', '_' and '.'.
        /// Members of another cluster are rejected.
        #[example = "\"lab\""]
        pub name: String,
        /// This node's ID, from 1 and unique in the cluster. The ID is tied to the data: a node
        /// that has lost its data must rejoin with a new ID. "hostname" uses the number at the end
        /// of the host name, such as 2 for `quorate-2`, so that all members can share one
        /// configuration; a node that is not listed in `members` then joins.
        #[example = "1"]
        pub node: u32,
        /// The listen address for connections from other members, with an IP address or a host
        /// name. Without `secret_file` it must be a loopback address.
        ///
        /// If the file gives a host name, only the port is valid here and the name is in `names`.
        #[example = "\"127.0.0.1:7001\""]
        pub listen: SocketAddr,
        /// The founding members, including this node, each with its ID and the address at which the
        /// other members reach it; identical on all founders. A host name, as in
        /// "broker-1.lab:7001", is resolved on each connection attempt. Addresses may change
        /// between restarts, but the set of founders may not. Later members are added with
        /// `quorate members` and need not be listed. For a joining node: some existing members to
        /// contact, excluding the node itself.
        #[serde(default)]
        #[example = "[{ node = 1, address = \"127.0.0.1:7001\" }, \
                     { node = 2, address = \"127.0.0.1:7002\" }, \
                     { node = 3, address = \"127.0.0.1:7003\" }]"]
        pub members: Vec<MemberOption>,
        /// Whether this node joins an existing cluster. If true, the node needs an ID that no
        /// member has ever used, and waits until `quorate members join` adds it.
        #[serde(default)]
        pub joins: bool,
        /// How a joining node discovers members to contact, in addition to `members`.
        /// "dns:quorate.lab:7001": the addresses of this DNS name. "mdns": members that announce
        /// themselves on the local network. "": no discovery, only `members`.
        #[serde(default)]
        pub discover: Discovery,
        /// Whether this member announces its cluster listen address on the local network by
        /// multicast DNS (`_quorate._tcp`), so that `discover = "mdns"` finds it.
        #[serde(default)]
        pub announce: bool,
        /// The cluster architecture; identical on all members. "ownership": topics and sessions are
        /// divided into shards, each replicated on several members. "single-log": like "ownership",
        /// with a single shard. "flooding": each member serves its own clients and forwards every
        /// message to all other members. "routes": like "flooding", but only to members with a
        /// subscriber, and sessions migrate with their client. "tree": like "flooding", but members
        /// relay messages along a tree. For the trade-offs, see `docs/report/architectures.md`.
        #[serde(default)]
        pub architecture: ArchitectureOption,
        /// For "flooding" and "routes": the handling of messages for an unreachable member.
        /// "durable": they are queued on disk, within `limits.queue_messages_max` and
        /// `limits.queue_bytes_max`. "memory": they are lost for that member's clients.
        #[serde(default)]
        pub forward: Forward,
        /// For "flooding", "routes" and "tree": a member's behaviour while any other member is
        /// unreachable, including after a crash. "serve": keep serving clients. "refuse": refuse
        /// clients. A table sets the policy per request type:
        /// `{ register = "refuse", publish = "serve", subscribe = "serve", unsubscribe = "serve" }`,
        /// where "register" is CONNECT.
        #[serde(default, deserialize_with = "for_all_or_each")]
        #[shorthand = "\"serve\""]
        pub during_partition: PartitionPolicy,
        /// A file with a secret shared only by the members: at least 16 bytes, preferably 32 random
        /// bytes. Members authenticate each other with the secret without sending it. The secret
        /// does not encrypt traffic between members; `ca` does.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[example = "\"./cluster-secret\""]
        pub secret_file: Option<PathBuf>,
        /// The certificate authority (CA) for member certificates. If set, members encrypt their
        /// traffic and accept only members with such a certificate. Each member uses
        /// `tls.certificate` and `tls.key`; the certificate must contain the address listed in
        /// `members`. Set it on all members: a member with TLS cannot communicate with a member
        /// without TLS.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[example = "\"./certs/ca.crt\""]
        pub ca: Option<PathBuf>,
        /// Confirms that unencrypted traffic between members on different hosts is intended when
        /// `ca` is not set. Otherwise a warning is logged at each startup.
        #[serde(default)]
        pub in_the_clear: bool,
        /// The number of shards for topics and sessions, from 1 to 64; identical on all members. It
        /// cannot be changed later.
        #[serde(default = "default_shards")]
        pub shards: u16,
        /// The number of replicas of each shard, limited to the number of members. An
        /// acknowledgement waits until a majority of replicas have the write on disk. Identical on
        /// all founders. It applies only when the cluster is founded; `quorate members replicas`
        /// changes the count later.
        #[serde(default = "default_replicas")]
        pub replicas: u8,
        /// Maximum bytes queued for sending to one member. Above this limit the connection is
        /// closed, and data that is still needed is resent after reconnecting.
        #[serde(default = "default_queue_bytes_max")]
        pub queue_bytes_max: u64,
    }
    other_fields {
        /// The host names given in the file for `listen` and `members`.
        #[serde(skip)]
        pub names: MemberNames,
    }
}

/// An element of `cluster.members`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberOption {
    /// The member's node ID.
    pub node: u32,
    /// The member's peer address. If the file gives a host name, only the port is valid here and
    /// the name is in `ClusterOptions::names`.
    pub address: SocketAddr,
}

fn default_shards() -> u16 {
    16
}

fn default_replicas() -> u8 {
    ClusterOptions::DEFAULT_REPLICAS
}

fn default_queue_bytes_max() -> u64 {
    64 << 20
}

impl ClusterOptions {
    /// The default of `cluster.replicas`.
    pub(crate) const DEFAULT_REPLICAS: u8 = 3;

    /// Converts these options to the core's cluster settings.
    pub fn setup(&self) -> ClusterSetup {
        let founder = |(node, address): (NodeId, Address)| (node, Member::plain(node, address.to_string()));
        let founders =
            if self.joins { BTreeMap::new() } else { self.reached_at().into_iter().map(founder).collect() };
        ClusterSetup {
            founders,
            shards: self.shards_held(),
            replicas: self.replicas,
            groups: GroupLimits::default(),
        }
    }

    /// The effective number of shards for this architecture. 0 if the architecture is not sharded.
    pub fn shards_held(&self) -> u16 {
        match self.architecture {
            ArchitectureOption::Ownership => self.shards,
            ArchitectureOption::SingleLog => 1,
            ArchitectureOption::Centralized
            | ArchitectureOption::Flooding
            | ArchitectureOption::Routes
            | ArchitectureOption::Tree => 0,
        }
    }

    /// The core's settings for forwarding publishes between nodes. `None` if the architecture is
    /// not federated.
    pub fn federation(&self) -> Option<Federation> {
        self.architecture.federation(self.forward, self.during_partition)
    }

    /// The cluster name used in the peer handshake. For federated architectures it includes the
    /// architecture, so that peers configured with a different one are rejected.
    pub fn known_as(&self) -> String {
        match self.federation() {
            Some(_) => format!("{}/{}", self.name, self.architecture.name()),
            None => self.name.clone(),
        }
    }

    /// The peer addresses of the configured members, omitting those that are given by host name.
    pub fn addresses(&self) -> BTreeMap<NodeId, SocketAddr> {
        let numbers = self.reached_at().into_iter();
        numbers.filter_map(|(node, address)| Some((node, address.number()?))).collect()
    }

    /// The peer addresses of all configured members.
    pub fn reached_at(&self) -> BTreeMap<NodeId, Address> {
        self.members.iter().map(|member| (NodeId(member.node), self.address_of(member))).collect()
    }

    /// The listen address for peer connections.
    pub fn listens_on(&self) -> Address {
        self.names.listen.clone().unwrap_or(Address::Number(self.listen))
    }

    /// The peer address of `member`, with its host name if it has one.
    fn address_of(&self, member: &MemberOption) -> Address {
        self.names.members.get(&member.node).cloned().unwrap_or(Address::Number(member.address))
    }

    /// Reads the cluster secret. Returns `Secret::none()` if no file is configured.
    ///
    /// # Errors
    /// If the file cannot be read, or is too short or too long for a secret.
    pub fn secret(&self) -> Result<Secret, Failure> {
        self.secret_file.as_deref().map_or(Ok(Secret::none()), Secret::read)
    }

    /// Whether peer links between hosts are unencrypted although `in_the_clear` is not set.
    pub fn is_carelessly_clear(&self) -> bool {
        self.ca.is_none() && !self.in_the_clear && !self.reached_at().values().all(Address::is_loopback)
    }

    /// A warning for the operator if the settings are valid but tolerate no node failure.
    pub fn warning(&self) -> Option<String> {
        if self.federation().is_some() {
            return None;
        }
        // The configuration of a joining node does not give the size of the cluster.
        let members = if self.joins { usize::MAX } else { self.members.len() };
        let replicas = members.min(usize::from(self.replicas));
        (replicas < FAULT_TOLERANT_REPLICAS_MIN).then(|| {
            format!(
                "fewer than {FAULT_TOLERANT_REPLICAS_MIN} replicas of each message ({replicas}): the cluster serves only while all of them are up; \
                 {FAULT_TOLERANT_REPLICAS_MIN} members and `cluster.replicas = {FAULT_TOLERANT_REPLICAS_MIN}` go on when one crashes"
            )
        })
    }
}

/// Validates the `[cluster]` section.
pub(in crate::config) fn check(config: &Config) -> Result<(), InvalidOption> {
    let Some(cluster) = &config.cluster else { return Ok(()) };
    check_name(&cluster.name)?;
    check_architecture(cluster)?;
    check_members(cluster)?;
    within("cluster.shards", u64::from(cluster.shards), 1..=u64::from(SHARDS_MAX))?;
    within("cluster.replicas", u64::from(cluster.replicas), 1..=u64::from(u8::MAX))?;
    within("cluster.queue_bytes_max", cluster.queue_bytes_max, 1..=u64::MAX)?;
    if config.durability == DurabilityOption::Async && cluster.federation().is_none() {
        return Err(complaint(
            "durability",
            "a member of a cluster cannot have `durability = \"async\"`: a power loss would take back what it was counted for in a \
             quorum; set it to \"sync\""
                .to_owned(),
        ));
    }
    check_secret(cluster)
}

fn check_name(name: &str) -> Result<(), InvalidOption> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if !name.is_empty() && name.len() <= NAME_BYTES_MAX && name.bytes().all(is_plain) {
        return Ok(());
    }
    Err(complaint(
        "cluster.name",
        format!(
            "`cluster.name` cannot be {name:?}; take 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' and '.', the same on all \
             members"
        ),
    ))
}

fn check_architecture(cluster: &ClusterOptions) -> Result<(), InvalidOption> {
    if cluster.architecture == ArchitectureOption::Centralized {
        return Err(complaint(
            "cluster.architecture",
            "a centralized node is a member of nothing; leave out the section [cluster]".to_owned(),
        ));
    }
    if cluster.federation().is_none() {
        return Ok(());
    }
    if cluster.joins {
        return Err(complaint(
            "cluster.joins",
            format!(
                "nobody has to take a node into a cluster that is {}; leave out `cluster.joins`, and list the node in \
                 `cluster.members` of all members",
                cluster.architecture.name()
            ),
        ));
    }
    if cluster.known_as().len() > NAME_BYTES_MAX {
        return Err(complaint(
            "cluster.name",
            format!(
                "`cluster.name` and `cluster.architecture` have {} letters together, and at most {} are possible; take a shorter name",
                cluster.known_as().len() - 1,
                NAME_BYTES_MAX - 1
            ),
        ));
    }
    Ok(())
}

fn check_members(cluster: &ClusterOptions) -> Result<(), InvalidOption> {
    let refuse = |sentence: String| Err(complaint("cluster.members", sentence));
    let mut nodes = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    for member in &cluster.members {
        let (node, address) = (&member.node, cluster.address_of(member));
        if *node == 0 {
            return refuse("no member can have the number 0; count from 1".to_owned());
        }
        if !nodes.insert(*node) {
            return refuse(format!("node {node} is listed twice; give each member its own number"));
        }
        if address.port() == 0 || address.number().is_some_and(|number| number.ip().is_unspecified()) {
            return refuse(format!(
                "node {node} cannot be reached at {address}; give the address and port it listens on"
            ));
        }
        if addresses.contains(&address) {
            return refuse(format!("{address} is listed twice; give each member its own address"));
        }
        addresses.insert(address);
    }
    let node = cluster.node;
    if !cluster.joins && cluster.discover != Discovery::Listed {
        let sentence = "`cluster.discover` is for nodes that join: those with which a cluster begins must know each other from the \
             start; leave it out, and list them in `cluster.members`, or set `cluster.joins = true`";
        return Err(complaint("cluster.discover", sentence.to_owned()));
    }
    if cluster.joins && nodes.is_empty() && cluster.discover == Discovery::Listed {
        return refuse(
            "`cluster.members` is empty; list one member or more that a node which joins can ask, or set `cluster.discover`"
                .to_owned(),
        );
    }
    if cluster.joins && node == 0 {
        let sentence = "no member can have the number 0; take one that no member ever had".to_owned();
        return Err(complaint("cluster.node", sentence));
    }
    if cluster.joins && nodes.contains(&node) {
        return Err(complaint(
            "cluster.joins",
            format!(
                "node {node} is among `cluster.members`, which are the members to ask for a node that joins; leave it out there, or \
                 leave out `cluster.joins` if the cluster begins with this node"
            ),
        ));
    }
    if !cluster.joins && !nodes.contains(&node) {
        return Err(complaint(
            "cluster.node",
            format!(
                "node {node} is not among `cluster.members`; list all members there with which the cluster begins, the same on all of \
                 them, or set `cluster.joins = true` if this node joins a cluster that is there"
            ),
        ));
    }
    if cluster.listen.port() == 0 {
        let sentence =
            "`cluster.listen` cannot have port 0; take the port that `cluster.members` names".to_owned();
        return Err(complaint("cluster.listen", sentence));
    }
    Ok(())
}

/// Accepts only loopback addresses if there is no secret, because anyone who can reach the peer
/// port could then act as a member.
fn check_secret(cluster: &ClusterOptions) -> Result<(), InvalidOption> {
    if cluster.secret_file.is_some() {
        return Ok(());
    }
    let remedy = "set `cluster.secret_file`, on all members to the same";
    let listen = cluster.listens_on();
    if !listen.is_loopback() {
        return Err(complaint(
            "cluster.listen",
            format!(
                "will not listen for members on {listen}, because without a secret everybody who reaches that address could read and \
                 write every message; {remedy}"
            ),
        ));
    }
    if let Discovery::Dns(name) = &cluster.discover
        && !name.is_loopback()
    {
        return Err(complaint(
            "cluster.discover",
            format!(
                "will not take whatever answers at {name} for a member, because without a secret it could be anybody; {remedy}"
            ),
        ));
    }
    match cluster.reached_at().iter().find(|(_, address)| !address.is_loopback()) {
        None => Ok(()),
        Some((node, address)) => Err(complaint(
            "cluster.members",
            format!(
                "will not take whatever answers at {address} for node {node}, because without a secret it could be anybody; {remedy}"
            ),
        )),
    }
}

#[cfg(test)]
mod tests;
