//! Foundation types: identifiers, time, deterministic randomness, limits, format versions and
//! collections. Independent of MQTT packets.

pub mod backlog_policy;
pub mod boxed_map;
pub mod collect;
pub(crate) mod column;
pub mod feature_level;
pub mod format;
pub mod ids;
pub(crate) mod incremental;
pub(crate) mod interner;
pub mod lazy_box;
pub mod limits;
pub(crate) mod name_index;
pub mod password;
pub mod rng;
#[doc(hidden)]
pub mod shared_map;
pub(crate) mod shared_queue;
pub(crate) mod snapshot_reader;
pub mod text;
pub mod time;
pub mod timers;
