//! Carries the messages of the alerts between the members.

use super::cluster::ClusterApi;
use super::member_handlers::register;
use crate::alerts::{AlertDriver, MemberTransport, SaveLock};
use broker_core::ids::NodeId;
use broker_core::internal::alerts::AlertMessage;
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::config::Config;
use quorate_common::secret::Secret;
use quorate_node::node::member_calls::MemberCall;
use quorate_node::production::{ProductionNet, ProductionNode};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;

const SEND_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
struct ExchangeAlerts {
    from: NodeId,
    message: AlertMessage,
}

impl MemberCall for ExchangeAlerts {
    const NAME: &'static str = "alerts";
    type Response = ();
}

struct AlertCalls {
    /// Has connections of its own, so that no query delays a message.
    cluster: ClusterApi<ProductionNet>,
    /// The members with a call in progress, each with its next message. A message supersedes the previous one.
    queued: RefCell<BTreeMap<NodeId, Option<AlertMessage>>>,
}

/// Starts the alerts of a node. `damaged_snapshots` are those that its startup has skipped. The caller must hold the
/// lock on the data directory.
pub fn start_alerts(
    node: &ProductionNode,
    net: &ProductionNet,
    config: &Config,
    secret: Secret,
    damaged_snapshots: Vec<String>,
) -> SaveLock {
    let cluster = ClusterApi::new(node.clone(), net, config.cluster.as_ref(), secret);
    let (own, calls) = (cluster.own_id(), Rc::new(AlertCalls { cluster, queued: RefCell::default() }));
    let (driver, lock) = AlertDriver::start(own, node, config, net.keys().clone(), damaged_snapshots, calls);
    register(node, async move |ExchangeAlerts { from, message }, _| {
        driver.on_message(from, message);
        Ok(())
    });
    lock
}

impl MemberTransport for AlertCalls {
    fn members(&self) -> BTreeSet<NodeId> {
        self.cluster.members().collect_btree()
    }

    fn send(self: Rc<Self>, to: NodeId, message: AlertMessage) {
        if self.queued.borrow_mut().insert(to, Some(message)).is_some() {
            return;
        }
        spawn_local(async move {
            let next = || self.queued.borrow_mut().get_mut(&to)?.take();
            while let Some(message) = next() {
                let call = ExchangeAlerts { from: self.cluster.own_id(), message };
                // The state machine notices a member that misses its messages, and repeats their content.
                _ = self.cluster.call_one(to, &call, SEND_TIMEOUT).await;
            }
            self.queued.borrow_mut().remove(&to);
        });
    }
}
