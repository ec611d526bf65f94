//! Reads a page of each member's alert history.

use quorate_common::admin_types::v1::monitoring::AlertRecord;
use quorate_node::node::member_calls::MemberCall;
use quorate_node::observability::alert_source::AlertMetricsSource as _;
use quorate_node::production::ProductionNode;
use quorate_node::queries::page::{Pager, PartialPage};
use quorate_node::queries::search::SearchTerm;
use quorate_node::util::clock;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

type SortKey = Reverse<(u64, u32, u64)>;

#[derive(Serialize, Deserialize)]
pub(in crate::admin_api::v1) struct ListAlertRecords {
    pub(in crate::admin_api::v1) pager: Pager<SortKey>,
    pub(in crate::admin_api::v1) search: SearchTerm,
}

impl MemberCall for ListAlertRecords {
    const NAME: &'static str = "list_alert_records";
    type Response = PartialPage<AlertRecord>;
}

impl ListAlertRecords {
    pub(super) fn run(self, node: &ProductionNode) -> PartialPage<AlertRecord> {
        let (search, mut node) = (self.search.into_matcher(), node.borrow_mut());
        let matches = |AlertRecord { alert, .. }: &AlertRecord| {
            search.includes([&*alert.alert, &alert.about, &alert.text])
        };
        self.pager.partial(
            node.alert_history().records_as_of(clock::wall().as_millis()).filter(matches),
            newest_first,
        )
    }
}

pub(in crate::admin_api::v1) fn newest_first(record: &AlertRecord) -> SortKey {
    Reverse((record.time_ms, record.node, record.sequence))
}
