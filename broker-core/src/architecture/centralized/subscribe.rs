//! SUBSCRIBE and UNSUBSCRIBE on a standalone node.

use super::{Centralized, SubscribeTarget, Ticket};
use crate::architecture::effects;
use crate::architecture::ticket::UnsubscribeTarget;
use crate::codec::ReasonCode;
use crate::codec::packet::SubscriptionOptions;
use crate::gateway::Gateway;
use crate::replication::Receipt;
use crate::shard::{Attachment, Op};
use crate::topic::TopicFilter;

impl Centralized {
    pub(super) fn on_subscribe(
        &mut self,
        session: Attachment,
        durable: bool,
        receipt: Receipt,
        subscription_id: Option<u32>,
        filters: Vec<Result<(TopicFilter, SubscriptionOptions), ReasonCode>>,
        gateway: &mut Gateway,
    ) {
        let mut for_shard = Vec::new();
        let targets = filters.into_iter().map(|filter| match filter {
            Err(reason) => SubscribeTarget::Refused(reason),
            Ok((filter, options)) if durable || filter.share().is_some() => {
                for_shard.push((filter, options));
                SubscribeTarget::Shard
            }
            Ok((filter, options)) => SubscribeTarget::Hub(filter, options),
        });
        let mut targets: Vec<SubscribeTarget> = targets.collect();
        self.refuse_filters(session, &mut for_shard, &mut targets, gateway);
        if for_shard.is_empty() {
            let committed = self.group.at_once();
            let targets = effects::SubscribeRequest { subscription_id, filters: targets };
            effects::confirm_subscribe(&self.state, receipt, committed, targets, Vec::new(), gateway);
        } else {
            let op = Op::Subscribe { session, subscription_id, filters: for_shard };
            gateway.add_uncommitted(receipt.conn());
            self.pending_subscribes += 1;
            let ticket = Ticket::Subscribe { receipt, subscription_id, filters: targets };
            self.propose(gateway, op, ticket, true);
        }
    }

    pub(super) fn on_unsubscribe(
        &mut self,
        session: Attachment,
        durable: bool,
        receipt: Receipt,
        filters: Vec<Result<TopicFilter, ReasonCode>>,
        gateway: &mut Gateway,
    ) {
        let mut for_shard = Vec::new();
        let targets = filters.into_iter().map(|filter| match filter {
            Err(reason) => UnsubscribeTarget::Refused(reason),
            Ok(filter) if durable || filter.share().is_some() => {
                for_shard.push(filter);
                UnsubscribeTarget::Shard
            }
            Ok(filter) => UnsubscribeTarget::Hub(filter),
        });
        let targets: Vec<UnsubscribeTarget> = targets.collect();
        if for_shard.is_empty() {
            effects::confirm_unsubscribe(receipt, self.group.at_once(), targets, Vec::new(), gateway);
        } else {
            let op = Op::Unsubscribe { session, filters: for_shard };
            gateway.add_uncommitted(receipt.conn());
            self.propose(gateway, op, Ticket::Unsubscribe { receipt, filters: targets }, true);
        }
    }
}
