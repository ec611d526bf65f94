//! The part of a route that runs on every member, as a [`MemberCall`]. Each member reports its own
//! connections and the shards that it leads, and the handler merges the responses.

pub(super) mod clients;
pub(super) mod history;
pub(super) mod payload;
pub(super) mod search;
pub(super) mod sessions;
pub(super) mod topics;

use crate::admin_api::shard_read::ShardRead;
use crate::admin_api::state::ApiNode;
use crate::node::member_calls::MemberCall;
use broker_core::internal::admin::browse::Browser;
use std::rc::Rc;

/// Registers the calls on `node`, whose ID is `own`, and starts to record its history.
pub(in crate::admin_api) fn start(node: &ApiNode, own: u32) {
    register_read(node, move |call: clients::ListClients, browser| call.run(browser, own));
    register_shard_read(node, move |call: sessions::Lookup, browser| Ok(call.run(browser, own)));
    register_shard_read(node, move |call: sessions::ListSessions, browser| Ok(call.run(browser, own)));
    register_shard_read(node, |call: sessions::QueueSizes, browser| Ok(call.run(browser)));
    register_shard_read(node, |call: topics::ListRetained, browser| call.run(browser));
    register_shard_read(node, |call: topics::CountFilters, browser| Ok(call.run(browser)));
    register(node, async |call: clients::Kick, node| call.run(&node));
    register(node, sessions::DeleteSession::run);
    history::start(node);
}

fn register<C: MemberCall>(
    node: &ApiNode,
    handler: impl AsyncFn(C, ApiNode) -> Result<C::Response, String> + 'static,
) {
    // The node owns its handlers, so a strong reference would form a cycle.
    let weak = Rc::downgrade(node);
    let calls = node.borrow().member_calls();
    calls.register(async move |call| handler(call, weak.upgrade().ok_or("the node has stopped")?).await);
}

fn register_read<C: MemberCall>(
    node: &ApiNode,
    read: impl Fn(C, &Browser<'_>) -> Result<C::Response, String> + 'static,
) {
    register(node, async move |call, node| {
        let node = node.borrow();
        read(call, &node.browse().map_err(|error| error.to_string())?)
    });
}

pub(in crate::admin_api) fn register_shard_read<R: ShardRead>(
    node: &ApiNode,
    read: impl Fn(R, &Browser<'_>) -> Result<R::Output, String> + 'static,
) {
    register_read(node, move |call: R, browser| Ok((browser.led_shards().collect(), read(call, browser)?)));
}
