//! Tells the shards whether this node's copy is stopped, so that they refuse the readings that nobody else takes.

use super::TICK;
use crate::admin_api::state::ApiServer;
use broker_core::internal::admin::AdminError;
use quorate_node::access::archive;
use quorate_node::node::Node;
use std::rc::Rc;

pub(super) async fn run(server: Rc<ApiServer>) {
    let (node, own) = (server.cluster.node(), server.cluster.own_id());
    loop {
        let is_stopped = server.archive.copy.state().is_stopped;
        let is_listed = archive::is_stopped(&node.borrow().settings(), own);
        if let Some(is_stopped) = is_stopped.filter(|is_stopped| *is_stopped != is_listed) {
            let change = || vec![archive::stopped_entry(own, is_stopped)];
            // The next round repeats a failed change.
            _ = Node::update_settings(node, |_, _| Ok::<_, AdminError>((change(), ()))).await;
        }
        server.archive.wait(TICK).await;
    }
}
