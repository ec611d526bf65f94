//! Topic names, topic filters, and the indexes that match them against each other.

#[doc(hidden)]
pub mod characters;
pub mod filter;
pub mod filter_sets;
pub(crate) mod level_tree;
pub mod name;
pub mod retained_topics;
pub mod trie;

pub use filter::TopicFilter;
pub use name::TopicName;
pub use retained_topics::RetainedTopics;
pub use trie::SubscriptionTrie;
