//! Former names of items whose modules still exist. Each such module re-exports its namesake from this file.

pub(crate) mod auth {
    pub use crate::auth::AuthProvider as Gatekeeper;
}

pub(crate) mod base {

    pub mod level {
        pub use crate::base::feature_level::FeatureLevel as Level;
    }

    pub mod seldom {
        pub use crate::base::lazy_box::{Empty as Nothing, LazyBox as Seldom};
    }
}

pub(crate) mod base_format {
    pub use crate::base::format::FormatError as Unreadable;
}

pub(crate) mod event {
    pub use crate::event::{ClientIdentity as Who, IncidentKind as Trouble};
}

pub(crate) mod message {
    /// Whether `subscriber` is a peer node to which the built-in routing strategies do not forward the
    /// messages of `publisher`.
    pub fn is_second_hop(subscriber: &str, publisher: &str) -> bool {
        let is_mesh_peer = |client_id: &str| client_id.starts_with("\0node");
        (subscriber == publisher && crate::message::is_node(subscriber))
            || (is_mesh_peer(subscriber) && is_mesh_peer(publisher))
    }
}

pub(crate) mod replication {
    pub use crate::raft::{Commit, GroupSetup, ProposeError, RaftGroup, Reader, Role, StepError};
    pub use crate::replication::{ResponseKind as Owed, SnapshotMeta as Base};

    pub mod raft {
        pub use crate::raft::{Commit, GroupSetup, ProposeError, RaftGroup, Reader, Role, StepError, TICK};
    }
}

pub(crate) mod replication_configuration {
    pub use crate::compat::aliases::Step;
}

pub(crate) mod replication_local {
    pub use crate::compat::aliases::Commit;
}

pub(crate) mod replication_receipt {
    pub use crate::replication::receipt::ResponseKind as Owed;
}

pub(crate) mod replication_replica {
    pub use crate::replication::replica::SnapshotMeta as Base;
}

pub(crate) mod shard {
    pub use crate::compat::aliases::Hub;
    pub use crate::shard::{
        CachedResponse as Answered, DeliveryStep as Step, MigrationChunk as Moved,
        ShardSnapshotEncoder as FrozenMachine, ShardState as Machine, UnloggedPublishId as Passage,
    };

    pub mod machine {
        pub use crate::shard::state::ShardState as Machine;

        pub mod read {
            pub use crate::shard::state::read::Pending;
        }
    }
}

pub(crate) mod shard_entry {
    pub use crate::shard::entry::DeliveryStep as Step;
}

pub(crate) mod shard_hub {
    pub use crate::compat::aliases::Hub;
}

pub(crate) mod shard_participant {
    pub use crate::shard::participant::BoundConnection as Bound;
}

pub(crate) mod topic {
    pub use crate::compat::retained_store::RetainedStore;

    pub mod retained {
        pub use crate::compat::retained_store::RetainedStore;
    }
}

pub(crate) mod view {
    pub use crate::view::{
        ListPage as Found, ListQuery as Wanted, ShardStats as ShardHeld, TraceBatch as Traced,
        TraceFilter as TraceOf, payload_preview as beginning,
    };
}
