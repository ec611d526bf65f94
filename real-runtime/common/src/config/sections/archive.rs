//! The `[archive]` section: this node's copy of the archive.

use crate::config::invalid_option::{InvalidOption, check_range, invalid};
use crate::config::schema::section;
use broker_core::TopicFilter;
use broker_core::internal::archive::can_record;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

section! {
    name = "archive";

    /// This node's copy of the archive. `quorate archive add` chooses the topics, for all nodes.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct ArchiveSection {
        /// The directory of the copy, which may be on a disk of its own. A relative path starts at `data`.
        pub directory: PathBuf = PathBuf::from("archive"),
        /// A size limit, in MiB. Beyond it, the copy discards new readings, and publishers do not notice. With 0,
        /// the copy records until its disk is nearly full.
        pub size_max_mib: u32 = 0,
        /// The number of exports and plots that this copy serves at once.
        pub queries_max: u16 = 4,
        /// The filters with which the archive starts, if the cluster has never had one.
        #[example = "[\"lab/#\"]"]
        pub initial_filters: Vec<String> = Vec::new(),
    }
}

pub(in crate::config) fn check(archive: &ArchiveSection) -> Result<(), InvalidOption> {
    check_range("archive.queries_max", archive.queries_max.into(), 1..=64)?;
    let is_valid = |text: &str| TopicFilter::parse(&text.into()).is_ok_and(|filter| can_record(&filter));
    match archive.initial_filters.iter().find(|text| !is_valid(text)) {
        Some(text) => Err(invalid(
            "archive.initial_filters",
            format!(
                "`archive.initial_filters` has {text:?}, which cannot be archived; write a filter such as \"lab/#\""
            ),
        )),
        None => Ok(()),
    }
}
