//! Node settings that are computed from a scenario.

use super::{Action, Architecture, BrokerOption, FaultKind};
use super::{NodeSpec, Scenario, Threshold};
use broker_core::FeatureLevel;
use broker_core::TopicFilter;
use broker_core::ids::NodeId;
use broker_core::internal::annotation::MessageOptions;
use broker_core::internal::architecture::ownership::FoundingKey;
use broker_core::internal::backlog::BacklogOptions;
use broker_core::limits::Limits;
use broker_core::membership::ShardMap;
use broker_core::wal::WalOptions;

/// The sizes of the files that store queued messages, on nodes with small WAL segments. A few messages fill
/// such a file.
const SEGMENT_BYTES: [u32; 3] = [400, 1_200, 4_000];

impl Scenario {
    /// The value to which a [`FaultKind::LowThreshold`] lowers `threshold`.
    pub fn threshold(&self, threshold: Threshold) -> Option<u32> {
        let values = self.faults_that_happen().filter_map(|fault| match fault.kind {
            FaultKind::LowThreshold { threshold: lowered, value } if lowered == threshold => Some(value),
            _ => None,
        });
        values.min().map(|value| value.max(threshold.minimum()))
    }

    /// Whether the scenario has [`FaultKind::AnnotateMessages`] with the options that subscribers notice.
    pub fn annotates_messages(&self) -> bool {
        self.faults_that_happen().any(|fault| fault.kind == FaultKind::AnnotateMessages { defaults: false })
    }

    /// Whether the nodes of the first site run the archive: some [`FaultKind::Archive`] happens, and they are
    /// not federated.
    pub fn has_archive(&self) -> bool {
        !matches!(self.architecture, Architecture::Federated(_))
            && self.faults_that_happen().any(|fault| matches!(fault.kind, FaultKind::Archive { .. }))
    }

    /// Whether the nodes of the first site run the alerts.
    pub(crate) fn has_alerts(&self) -> bool {
        self.faults_that_happen().any(|fault| matches!(fault.kind, FaultKind::Alert { .. }))
    }

    pub(crate) fn has_archive_at(&self, node: NodeId) -> bool {
        self.has_archive() && self.site_of(node) == 0
    }

    /// The node's options for annotating messages, if the scenario enables that.
    pub(crate) fn message_options(&self, node: NodeId) -> Option<MessageOptions> {
        let mut options = MessageOptions::default();
        if self.has_option_at(node, BrokerOption::UpgradeQos0) {
            options
                .upgrade_qos0
                .push(TopicFilter::parse(&"$upgraded/#".into()).expect("the filter is valid"));
        } else if !self.has_archive_at(node) {
            self.faults_that_happen()
                .find(|fault| matches!(fault.kind, FaultKind::AnnotateMessages { .. }))?;
        }
        if self.annotates_messages() {
            options.queue_qos0.push(TopicFilter::parse(&"#".into()).expect("the filter is valid"));
            options.arrival_property = true;
        }
        Some(options)
    }

    /// Whether the scenario lowers a threshold that limits the messages for each round trip.
    pub fn is_throttled(&self) -> bool {
        Threshold::ALL.iter().any(|it| it.limits_throughput() && self.threshold(*it).is_some())
    }

    /// The smallest limit on a Raft append that can carry the workloads. With one entry in each, the appends in
    /// flight carry only a few thousand entries a second.
    pub fn append_bytes_min(&self) -> u64 {
        let mut workloads = self.clients.iter().filter_map(|client| client.workload.as_ref());
        if workloads.any(|load| load.pause_ms.max == 0) { 2_000 } else { 0 }
    }

    /// The node's settings for storing queued messages on disk. As in a configuration file, the default queue
    /// limits apply only when disk space is low, but lowered limits always apply.
    pub fn backlog_options(&self, node: &NodeSpec) -> BacklogOptions {
        let mut options =
            BacklogOptions::new(node.segment_bytes, u16::try_from(self.shards()).unwrap_or(u16::MAX));
        let queue_limits = |limits: &Limits| (limits.queue_messages_max, limits.queue_bytes_max);
        options.policy.is_unlimited = BacklogOptions::is_unlimited_by_default(&node.limits);
        // By default, a queue is limited to the size of 16 WAL segments, and only while less than that much
        // disk space is free. Use the same policy if the scenario has a small disk and sets a queue limit of
        // 16 of its own WAL segments.
        if queue_limits(&node.limits) == (Limits::default().queue_messages_max, 16 * node.segment_bytes)
            && self.faults.iter().any(|fault| matches!(fault.kind, FaultKind::SmallDisk { .. }))
        {
            (options.policy.is_unlimited, options.margin_bytes) = (true, node.limits.queue_bytes_max);
        }
        if node.segment_bytes < WalOptions::SEGMENT_BYTES {
            let bytes = SEGMENT_BYTES[(self.seed % SEGMENT_BYTES.len() as u64) as usize];
            (options.policy.segment_bytes, options.policy.memory_bytes) = (bytes, 2 * bytes);
        }
        if let Some(bytes) = self.threshold(Threshold::MessageSegmentBytes) {
            let bytes = bytes.min(options.policy.segment_bytes);
            (options.policy.segment_bytes, options.policy.memory_bytes) = (bytes, 2 * bytes);
        }
        if let Some(bytes) = self.threshold(Threshold::BacklogMarginBytes) {
            (options.policy.is_unlimited, options.margin_bytes) =
                (true, options.margin_bytes.min(bytes.into()));
        }
        options.policy.overflow = self.overflow(node.node);
        options.memory_budget_bytes =
            self.threshold(Threshold::BacklogMemoryBytes).map_or(u64::MAX, u64::from);
        options
    }

    /// The shard key and the placement policy of the new cluster.
    pub fn founding_key(&self) -> FoundingKey {
        FoundingKey { extension: self.extension(), ..self.shard_key() }
    }

    /// The feature level at which the cluster starts to serve. A scenario with upgrades models a cluster that the
    /// oldest of its versions has founded.
    pub fn founding_level(&self) -> FeatureLevel {
        let old_levels = self.faults.iter().filter_map(|fault| fault.kind.upgrades_from());
        old_levels.min().unwrap_or(FeatureLevel::NEWEST)
    }

    /// The topic levels by which the new cluster selects a shard. The whole topic is used if the scenario has
    /// older versions, or if no topic has more levels than the default key covers. Otherwise, or with
    /// [`BrokerOption::ShardKey`], the default key is used, so the simulations cover both.
    fn shard_key(&self) -> FoundingKey {
        if self.has_option(BrokerOption::ShardKey) {
            return FoundingKey::DEFAULT;
        }
        let workloads = self.clients.iter().flat_map(|client| &client.workload).flat_map(|load| &load.topics);
        let steps = self.steps.iter().filter_map(|step| match &step.action {
            Action::Publish(publish) => Some(&publish.topic),
            _ => None,
        });
        let is_deep =
            workloads.chain(steps).any(|topic| topic.split('/').count() > FoundingKey::DEFAULT.levels.into());
        if is_deep && !self.faults.iter().any(|fault| fault.kind.upgrades_from().is_some()) {
            FoundingKey::DEFAULT
        } else {
            FoundingKey::WHOLE_TOPIC
        }
    }

    /// The mapping of topics and sessions to shards.
    pub fn placement(&self) -> ShardMap {
        ShardMap::new(u16::try_from(self.shards().max(1)).unwrap_or(u16::MAX))
            .with_key_levels(self.shard_key().levels)
    }
}
