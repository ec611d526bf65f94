//! Topic names, topic filters, and the indexes that match them against each other.

pub mod filter;
mod level_tree;
pub mod name;
pub mod retained;
pub mod retained_topics;
pub mod trie;

pub use filter::TopicFilter;
pub use name::TopicName;
#[expect(deprecated, reason = "released programs may use the former name")]
pub use retained::RetainedStore;
pub use retained_topics::RetainedTopics;
pub use trie::SubscriptionTrie;
