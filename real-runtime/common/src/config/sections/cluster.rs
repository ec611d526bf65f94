//! The `[cluster]` section: membership, peer links and replication.

use crate::address::Address;
use crate::config::ArchitectureOption;
use crate::config::Config;
use crate::config::DiscoveryMethod;
use crate::config::DurabilityOption;
use crate::config::during_partition::deserialize_policy;
use crate::config::invalid_option::{InvalidOption, check_range, invalid};
use crate::config::schema::section;
use crate::error::Failure;
use crate::secret::NAME_BYTES_MAX;
use crate::secret::Secret;
use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::limits::GroupLimits;
use broker_core::membership::Member;
use broker_core::{ClusterSetup, Federation, ForwardPolicy, PartitionPolicy, SHARDS_MAX};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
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
        #[example = "\"127.0.0.1:7001\""]
        pub listen: Address,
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
        pub discover: DiscoveryMethod,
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
        /// "durable": they are queued on disk, within the bounds of `[backlog]`.
        /// "memory": they are lost for that member's clients.
        #[serde(default)]
        pub forward: ForwardPolicy,
        /// For "flooding", "routes" and "tree": a member's behaviour while any other member is
        /// unreachable, including after a crash. "serve": keep serving clients. "refuse": refuse
        /// clients. A table sets the policy per request type:
        /// `{ register = "refuse", publish = "serve", subscribe = "serve", unsubscribe = "serve" }`,
        /// where "register" is CONNECT.
        #[serde(default, deserialize_with = "deserialize_policy")]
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
        /// Maximum bytes queued at the socket to one member. Above this limit the connection is
        /// closed, and data that is still needed is resent after reconnecting. Up to 256 MiB more
        /// can wait for a slow link.
        #[serde(default = "default_queue_bytes_max")]
        pub queue_bytes_max: u64,
    }
}

/// An element of `cluster.members`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberOption {
    /// The member's node ID.
    pub node: u32,
    /// The member's peer address.
    pub address: Address,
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
    pub const DEFAULT_REPLICAS: u8 = 3;

    /// Converts these options to the core's cluster settings.
    pub fn setup(&self) -> ClusterSetup {
        let founder = |(node, address): (NodeId, Address)| (node, Member::plain(node, address.to_string()));
        let founders = if self.joins {
            BTreeMap::new()
        } else {
            self.member_addresses().into_iter().map(founder).collect_btree()
        };
        ClusterSetup {
            founders,
            shards: self.effective_shards(),
            replicas: self.replicas,
            groups: GroupLimits::default(),
        }
    }

    /// The effective number of shards for this architecture. 0 if the architecture is not sharded.
    pub fn effective_shards(&self) -> u16 {
        match self.architecture {
            ArchitectureOption::SingleLog => 1,
            architecture if architecture.is_replicated() => self.shards,
            _ => 0,
        }
    }

    /// The core's settings for forwarding publishes between nodes. `None` if the architecture is
    /// not federated.
    pub fn federation(&self) -> Option<Federation> {
        self.architecture.federation(self.forward, self.during_partition)
    }

    /// The cluster name used in the peer handshake. For federated and registered architectures it includes
    /// the architecture, so that peers configured with a different one are rejected.
    pub fn handshake_name(&self) -> String {
        match self.federation().is_some() || self.architecture.extension().is_some() {
            true => format!("{}/{}", self.name, self.architecture.name()),
            false => self.name.clone(),
        }
    }

    /// The peer addresses of all configured members.
    pub fn member_addresses(&self) -> BTreeMap<NodeId, Address> {
        self.members.iter().map(|member| (NodeId(member.node), member.address.clone())).collect_btree()
    }

    /// Reads the cluster secret. Returns `Secret::none()` if no file is configured.
    ///
    /// # Errors
    /// If the file cannot be read, or is too short or too long for a secret.
    pub fn secret(&self) -> Result<Secret, Failure> {
        self.secret_file.as_deref().map_or(Ok(Secret::none()), Secret::read)
    }

    /// Whether peer links between hosts are unencrypted although `in_the_clear` is not set.
    pub fn needs_plaintext_warning(&self) -> bool {
        self.ca.is_none() && !self.in_the_clear && !self.member_addresses().values().all(Address::is_loopback)
    }

    /// A warning for the operator if the settings are valid but tolerate no node failure.
    pub fn warning(&self) -> Option<String> {
        if self.federation().is_some() {
            return None;
        }
        // A joining node's configuration may list only some members, so the cluster size is
        // unknown.
        let members = if self.joins { usize::MAX } else { self.members.len() };
        let replicas = members.min(usize::from(self.replicas));
        (replicas < FAULT_TOLERANT_REPLICAS_MIN).then(|| {
            format!(
                "each shard has fewer than {FAULT_TOLERANT_REPLICAS_MIN} replicas ({replicas}), so the \
                 cluster tolerates no node failure; use at least {FAULT_TOLERANT_REPLICAS_MIN} members \
                 and `cluster.replicas = {FAULT_TOLERANT_REPLICAS_MIN}`"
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
    check_range("cluster.shards", u64::from(cluster.shards), 1..=u64::from(SHARDS_MAX))?;
    check_range("cluster.replicas", u64::from(cluster.replicas), 1..=u64::from(u8::MAX))?;
    check_range("cluster.queue_bytes_max", cluster.queue_bytes_max, 1..=u64::MAX)?;
    if config.durability == DurabilityOption::Async && cluster.federation().is_none() {
        return Err(invalid(
            "durability",
            "a cluster member cannot use `durability = \"async\"`: a power loss could discard writes that \
             counted towards a quorum; set it to \"sync\"",
        ));
    }
    check_secret(cluster)
}

fn check_name(name: &str) -> Result<(), InvalidOption> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if !name.is_empty() && name.len() <= NAME_BYTES_MAX && name.bytes().all(is_plain) {
        return Ok(());
    }
    Err(invalid(
        "cluster.name",
        format!(
            "`cluster.name` cannot be {name:?}; use 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' and \
             '.', identical on all members"
        ),
    ))
}

fn check_architecture(cluster: &ClusterOptions) -> Result<(), InvalidOption> {
    if cluster.architecture == ArchitectureOption::Centralized {
        return Err(invalid(
            "cluster.architecture",
            "the centralized architecture is a standalone node; remove the [cluster] section",
        ));
    }
    if cluster.federation().is_none() {
        return Ok(());
    }
    if cluster.joins {
        return Err(invalid(
            "cluster.joins",
            format!(
                "the {} architecture has no join procedure; remove `cluster.joins`, and list the node in \
                 `cluster.members` on all members",
                cluster.architecture.name()
            ),
        ));
    }
    if cluster.handshake_name().len() > NAME_BYTES_MAX {
        return Err(invalid(
            "cluster.name",
            format!(
                "`cluster.name` and `cluster.architecture` have {} characters together, and the maximum \
                 is {}; choose a shorter name",
                cluster.handshake_name().len() - 1,
                NAME_BYTES_MAX - 1
            ),
        ));
    }
    Ok(())
}

fn check_members(cluster: &ClusterOptions) -> Result<(), InvalidOption> {
    let refuse = |message: String| Err(invalid("cluster.members", message));
    let mut nodes = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    for MemberOption { node, address } in &cluster.members {
        if *node == 0 {
            return refuse("`cluster.members` contains node ID 0; node IDs start at 1".to_owned());
        }
        if !nodes.insert(*node) {
            return refuse(format!(
                "node {node} is listed twice in `cluster.members`; give each member a unique ID"
            ));
        }
        if address.port() == 0 || address.socket_addr().is_some_and(|number| number.ip().is_unspecified()) {
            return refuse(format!(
                "node {node} cannot be reached at {address}; specify the address and port at which other \
                 members connect to it"
            ));
        }
        if !addresses.insert(address) {
            return refuse(format!(
                "{address} is listed twice in `cluster.members`; give each member a unique address"
            ));
        }
    }
    let node = cluster.node;
    if !cluster.joins && cluster.discover != DiscoveryMethod::Listed {
        let message = "`cluster.discover` applies only to joining nodes, because founders must know each other in \
             advance; remove it and list the founders in `cluster.members`, or set `cluster.joins = true`";
        return Err(invalid("cluster.discover", message));
    }
    if cluster.joins && nodes.is_empty() && cluster.discover == DiscoveryMethod::Listed {
        return refuse(
            "`cluster.members` is empty; list at least one member for this joining node to contact, or \
             set `cluster.discover`"
                .to_owned(),
        );
    }
    if cluster.joins && node == 0 {
        let message = "`cluster.node` cannot be 0; choose an ID from 1 that no member has ever used";
        return Err(invalid("cluster.node", message));
    }
    if cluster.joins && nodes.contains(&node) {
        return Err(invalid(
            "cluster.joins",
            format!(
                "joining node {node} is listed in `cluster.members`, which names the existing members to \
                 contact; remove it from that list, or remove `cluster.joins` if this node is a founder"
            ),
        ));
    }
    if !cluster.joins && !nodes.contains(&node) {
        return Err(invalid(
            "cluster.node",
            format!(
                "node {node} is not listed in `cluster.members`; list all founders there, identically on \
                 each of them, or set `cluster.joins = true` to join an existing cluster"
            ),
        ));
    }
    if cluster.listen.port() == 0 {
        let message =
            "`cluster.listen` cannot have port 0; use the port listed for this node in `cluster.members`";
        return Err(invalid("cluster.listen", message));
    }
    Ok(())
}

/// Accepts only loopback addresses if there is no secret, because anyone who can reach the peer
/// port could then act as a member.
fn check_secret(cluster: &ClusterOptions) -> Result<(), InvalidOption> {
    if cluster.secret_file.is_some() {
        return Ok(());
    }
    let remedy = "set `cluster.secret_file`, with the same secret on all members";
    let listen = &cluster.listen;
    if !listen.is_loopback() {
        return Err(invalid(
            "cluster.listen",
            format!(
                "refusing to listen for members on {listen} without a cluster secret: anyone who can \
                 reach this address could read and publish every message; {remedy}"
            ),
        ));
    }
    if let DiscoveryMethod::Dns(name) = &cluster.discover
        && !name.is_loopback()
    {
        return Err(invalid(
            "cluster.discover",
            format!(
                "refusing to discover members at {name} without a cluster secret: any host could \
                 impersonate a member; {remedy}"
            ),
        ));
    }
    match cluster.member_addresses().iter().find(|(_, address)| !address.is_loopback()) {
        None => Ok(()),
        Some((node, address)) => Err(invalid(
            "cluster.members",
            format!(
                "refusing to connect to node {node} at {address} without a cluster secret: any host could \
                 impersonate a member; {remedy}"
            ),
        )),
    }
}

#[cfg(test)]
mod tests;
