//! Opens the nodes under test.

use broker_core::broker::Node;
use broker_core::ids::NodeId;
use broker_core::internal::activity::{Diagnostics, TABLE_BYTES_MAX};
use broker_core::internal::annotation::MessageOptions;
use broker_core::internal::architecture::ownership::FoundingKey;
use broker_core::internal::backlog::BacklogOptions;
use broker_core::limits::{GroupLimits, Limits};
use broker_core::membership::Member;
use broker_core::time::{Duration, Instant, WallTime};
use broker_core::wal::{Recovered, WalOptions};
use broker_core::{Broker, ClusterSetup, Durability, Input, Setup, broker};

/// Opens `count` nodes on empty disks. Returns each with the inputs that link it to the others.
pub(crate) fn open(
    count: u32,
    durability: Durability,
    key: FoundingKey,
    report_every: Option<Duration>,
) -> Vec<(Node, Vec<Input>)> {
    let members = (1..=count).map(NodeId);
    let founders = members.clone().map(|node| (node, Member::plain(node, String::new()))).collect();
    let groups = GroupLimits::default();
    let cluster = ClusterSetup { founders, shards: 16, replicas: 3, groups };
    let open = |node| {
        let setup = Setup {
            node,
            seed: 1,
            limits: Limits::default(),
            durability,
            snapshot_log_bytes: u64::MAX,
            report_every,
            wall: WallTime::from_millis(1),
            cluster: (count > 1).then(|| cluster.clone()),
        };
        let backlog = BacklogOptions::new(
            WalOptions::SEGMENT_BYTES,
            setup.cluster.as_ref().map_or(1, |cluster| cluster.shards),
        );
        let open_options = broker::OpenOptions { founding_key: key, ..broker::OpenOptions::default() };
        let mut node = broker::open_with(open_options, setup, Recovered::default(), Instant::ZERO)
            .expect("an empty disk opens");
        Diagnostics::of(&mut node).expect("a node has diagnostics").record_activity(1, TABLE_BYTES_MAX);
        node.annotate_messages(MessageOptions::default());
        // Segments are sealed as in production. Their writes never complete, so they stay in memory.
        node.segment_port().expect("a node has a port").connect(backlog, Vec::new());
        node
    };
    let peers = |node| members.clone().filter(move |peer| *peer != node);
    members
        .clone()
        .map(|node| (open(node), peers(node).map(|peer| Input::PeerUp { peer }).collect()))
        .collect()
}
