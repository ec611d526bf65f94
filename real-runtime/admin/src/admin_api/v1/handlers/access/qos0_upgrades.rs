//! The routes for the topics whose QoS 0 messages are upgraded to QoS 1.

use super::commit::{ChangeReply, commit, parse_filter};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::messages::Qos0Upgrade;
use quorate_node::access::qos0_upgrades::{entry, filters};

/// Each QoS 0 message is compared with every filter.
const FILTERS_MAX: usize = 64;

pub(in crate::admin_api::v1) async fn list(
    call: ApiCall,
    (): (),
    (): (),
) -> Result<Json<List<Qos0Upgrade>>, ApiError> {
    let filters = filters(&call.node().borrow().settings());
    let items: Vec<_> =
        filters.iter().map(|filter| Qos0Upgrade { filter: filter.as_str().to_owned() }).collect();
    Ok(Json(List { total: items.len() as u64, items, next_cursor: None, is_complete: true }))
}

pub(in crate::admin_api::v1) async fn add(
    call: ApiCall,
    (): (),
    Json(upgrade): Json<Qos0Upgrade>,
) -> ChangeReply {
    let filter = parse_filter(&call, &upgrade.filter)?;
    let changed = commit(&call, |_, settings, _| {
        let filters = filters(settings);
        if filters.len() >= FILTERS_MAX && !filters.contains(&filter) {
            let why =
                format!("QoS 0 is upgraded for {FILTERS_MAX} filters already; combine some with wildcards");
            return Err(ApiError::bad_request(why));
        }
        Ok(vec![entry(&filter, true)])
    });
    changed.await.map(Json)
}

pub(in crate::admin_api::v1) async fn remove(call: ApiCall, upgrade: Qos0Upgrade, (): ()) -> ChangeReply {
    let filter = parse_filter(&call, &upgrade.filter)?;
    let changed = commit(&call, |_, settings, _| match filters(settings).contains(&filter) {
        true => Ok(vec![entry(&filter, false)]),
        false => Err(ApiError::not_found(
            "`quorate topics upgrade-qos0` does not list this filter; if it is in `messages.upgrade_qos0`, \
             edit the configuration files",
        )),
    });
    changed.await.map(Json)
}
