//! Registers the handlers with which a node answers the calls of other members.

use broker_core::internal::admin::browse::NodeBrowser;
use quorate_node::node::Node;
use quorate_node::node::member_calls::{MemberCall, ShardRead};
use quorate_node::production::ProductionNode;
use std::rc::Rc;

pub(crate) fn register<C: MemberCall>(
    node: &ProductionNode,
    handler: impl AsyncFn(C, ProductionNode) -> Result<C::Response, String> + 'static,
) {
    // The node owns this handler, so a strong reference from the handler to the node would form a cycle.
    let weak = Rc::downgrade(node);
    let calls = node.borrow().member_calls();
    calls.register(async move |call| handler(call, weak.upgrade().ok_or("the node has stopped")?).await);
}

pub(super) fn register_read<C: MemberCall>(
    node: &ProductionNode,
    read: impl Fn(C, &NodeBrowser<'_>) -> Result<C::Response, String> + 'static,
) {
    register(node, async move |call, node| {
        let node = node.borrow();
        read(call, &node.browse().map_err(|error| error.to_string())?)
    });
}

pub(super) fn register_shard_read<R: ShardRead>(
    node: &ProductionNode,
    read: impl Fn(R, &NodeBrowser<'_>) -> Result<R::Output, String> + 'static,
) {
    register(node, async move |call: R, node| {
        Node::await_read_barrier(&node).await;
        let node = node.borrow();
        let browser = node.browse().map_err(|error| error.to_string())?;
        Ok((browser.led_shards().collect(), read(call, &browser)?))
    });
}
