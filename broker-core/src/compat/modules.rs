//! Released top-level modules that have been renamed or moved.

pub mod cluster {
    pub use crate::membership::{
        Assignment, Change, Directory, FeatureLevels as Levels, FilterShards, IdentityMismatch as Stranger,
        Introduction, META, Member, MemberState as Standing, Placement, Refusal, Ring, RingParams as Stand,
        Weight,
    };

    pub mod directory {
        pub use crate::membership::directory::{
            Assignment, Change, Directory, META, Member, MemberState as Standing, Refusal,
        };
    }

    pub mod placement {
        pub use crate::membership::topic_sharding::{FilterShards, Placement};
    }

    pub mod ring {
        pub use crate::membership::ring::{Ring, RingParams as Stand, Weight};
    }
}

pub mod face {
    pub use crate::api::{
        Availability as Service, Broker, ClusterSetup, Connected, DiskSpace as Room, Durability, Federation,
        Forward, GroupLimits, Input, MemoryPressure as Memory, Output, PartitionPolicy as WhileApart,
        RateLimits as Rates, Record, Recovered, RoutingPolicy as Policy, SHARDS_MAX, Setup, Snapshot,
        TimerKind,
    };
}

pub mod level {
    pub use crate::base::feature_level::FeatureLevel as Level;
}

pub mod rng {
    pub use crate::base::rng::{Rng, mix};
}

pub mod routing {
    pub use crate::architecture::Architecture;

    pub mod centralized {
        pub use crate::architecture::centralized::{Centralized, StandaloneState as LoneNode};
        pub use crate::compat::aliases::Opened;
    }

    pub mod federated {
        pub use crate::architecture::federated::Federated;
        pub use crate::compat::frames::describe_federated_frame as told;
    }

    pub mod ownership {
        pub use crate::architecture::ownership::{MemberOpenError, MemberSetup, Ownership};
        pub use crate::compat::aliases::OpenError;
        pub use crate::compat::frames::describe_ownership_frame as told;
    }
}

pub mod session {
    pub use crate::gateway::{Gateway, Intent, LeaderTotals as Led, PacketIdRanges as Parts};

    pub mod alias {
        pub use crate::gateway::topic_alias::{Incoming, OutOfRange, Outgoing, TopicEncoding as Naming};
    }

    pub mod attach {
        pub use crate::gateway::connect::session_takeover::{Attached, ResumeFrom};
    }

    pub mod confirm {
        pub use crate::gateway::inbound::Answer;
    }

    pub mod feed {
        pub use crate::gateway::outbound::delivery_cursor::{
            INFLIGHT_CEILING as INFLIGHT_MOST, PacketIdRanges as Parts,
        };
    }

    pub mod hub {
        pub use crate::gateway::hub::{DeliveryPath as Way, Hub, HubSubscription as Heard, Route};
    }

    pub mod intent {
        pub use crate::gateway::intent::Intent;
    }

    pub mod link {
        pub use crate::gateway::connected_client::{ClientLimits, ConnectedClient as Link, Delivery};
    }

    pub mod mirror {
        pub use crate::gateway::outbound::queue_cache::{PushRequest as Wanted, Pushed};
    }

    pub mod outbound {
        pub use crate::gateway::outbound::deliver::{drop_event, limit_for_drop as limit_behind};
    }

    pub mod outbox {
        pub use crate::gateway::outbound::send_buffer::{SHARE_PAYLOAD_BYTES, SendBuffer as Outbox};
    }

    pub mod window {
        pub use crate::gateway::outbound::window::{PacketIdRange as Part, PubRec, Window};
    }
}

pub mod storage {
    pub use crate::wal::{
        Backlog, DataId, DiskSpace as Room, Record, Recovered, RecoveryReport, ScannedWal as Found, Snapshot,
        SnapshotJob, TornTail, UnreadableSnapshot, Wal, WalError, WalOptions,
    };

    pub mod conformance {
        pub use crate::wal::conformance::check;
    }

    pub mod disk {
        pub use crate::wal::disk::{Disk, DiskError, DiskErrorKind};
    }
}
