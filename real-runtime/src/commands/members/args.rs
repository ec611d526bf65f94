//! The command line of `quorate members`.

use super::last_copy::LoseArchiveFlag;
use super::safe_to_stop;
use crate::commands::admin::api::AdminOptions;
use crate::commands::admin::confirm::ConfirmFlag;
use broker_core::ids::NodeId;
use broker_core::membership::{Member, MemberChange, NodeWeight};
use clap::builder::TypedValueParser;
use clap::{Args, Subcommand, value_parser};
use quorate_common::address::Address;

/// List the members; admit, drain, move, remove or replace one
#[derive(Args)]
pub(crate) struct MembersOptions {
    #[command(flatten)]
    pub(crate) admin: AdminOptions,
    /// Wait until rebalancing has finished, or until the node is safe to stop
    #[arg(long, global = true)]
    pub(crate) wait: bool,
    /// Also show each node's version, commit and uptime
    #[arg(long)]
    pub(super) wide: bool,
    #[command(subcommand)]
    pub(super) action: Option<MembersCommand>,
}

impl MembersOptions {
    /// The membership change to make. `None` lists the members.
    pub(crate) fn change(&self) -> Option<MemberChange> {
        self.action.as_ref()?.change()
    }

    pub(super) fn last_copy(&self) -> LoseArchiveFlag {
        match self.action {
            Some(MembersCommand::Leave { last_copy, .. } | MembersCommand::Replace { last_copy, .. }) => {
                last_copy
            }
            _ => LoseArchiveFlag::default(),
        }
    }

    /// The `--yes` switch, if the change can destroy data.
    pub(super) fn confirmation(&self) -> Option<ConfirmFlag> {
        match self.action {
            Some(
                MembersCommand::Leave { confirmation, .. } | MembersCommand::Replicas { confirmation, .. },
            ) => Some(confirmation),
            _ => None,
        }
    }
}

#[derive(Subcommand)]
pub(super) enum MembersCommand {
    /// Admit a node with `cluster.joins = true`; `quorate join` does this by itself
    Join {
        /// The node's ID, never used by any member before
        #[arg(id = "NODE", value_parser = node_id())]
        node: NodeId,
        /// The node's address for other members, ADDRESS:PORT or NAME:PORT
        #[arg(id = "ADDR")]
        address: Address,
        /// Its share of the replicas, relative to the other members [default: 1]
        #[arg(long, value_name = "W", value_parser = value_parser!(u8).range(1..))]
        weight: Option<u8>,
        /// The node's failure domain, such as a room; replicas are spread across domains
        #[arg(long, value_name = "D")]
        domain: Option<String>,
    },
    /// Move data and clients away from a member, until `members serve`
    Drain {
        /// The member
        #[arg(id = "NODE", value_parser = node_id())]
        node: NodeId,
    },
    SafeToStop(safe_to_stop::SafeToStopOptions),
    /// Return a drained member to service
    Serve {
        /// The member
        #[arg(id = "NODE", value_parser = node_id())]
        node: NodeId,
    },
    /// Remove a member after moving its data and clients away; its ID is never reused
    Leave {
        /// The member
        #[arg(id = "NODE", value_parser = node_id())]
        node: NodeId,
        #[command(flatten)]
        confirmation: ConfirmFlag,
        #[command(flatten)]
        last_copy: LoseArchiveFlag,
    },
    /// Replace a member with a new node, for example after a disk failure
    Replace {
        /// The member to replace
        #[arg(id = "OLD", value_parser = node_id())]
        old: NodeId,
        /// The new node's ID, never used by any member before
        #[arg(id = "NEW", value_parser = node_id())]
        new: NodeId,
        /// The node's address for other members, ADDRESS:PORT or NAME:PORT
        #[arg(id = "ADDR")]
        address: Address,
        #[command(flatten)]
        last_copy: LoseArchiveFlag,
    },
    /// Change a member's address; the member keeps its ID and data
    Address {
        /// The member
        #[arg(id = "NODE", value_parser = node_id())]
        node: NodeId,
        /// The node's address for other members, ADDRESS:PORT or NAME:PORT
        #[arg(id = "ADDR")]
        address: Address,
    },
    /// Change the number of replicas per shard; 5 tolerate two node failures
    Replicas {
        /// The new replica count
        #[arg(value_name = "N", allow_negative_numbers = true, value_parser = value_parser!(u8).range(1..))]
        replicas: u8,
        #[command(flatten)]
        confirmation: ConfirmFlag,
    },
}

impl MembersCommand {
    /// The membership change that this subcommand requests, if any.
    fn change(&self) -> Option<MemberChange> {
        Some(match self {
            MembersCommand::Join { node, address, weight, domain } => {
                let (weight, domain) =
                    (weight.map(NodeWeight).unwrap_or_default(), domain.clone().unwrap_or_default());
                let member = Member { weight, domain, ..Member::plain(*node, address.to_string()) };
                MemberChange::Join { node: *node, member }
            }
            MembersCommand::Drain { node } => MemberChange::Drain(*node),
            MembersCommand::SafeToStop(_) => return None,
            MembersCommand::Serve { node } => MemberChange::Serve(*node),
            MembersCommand::Leave { node, .. } => MemberChange::Leave(*node),
            MembersCommand::Replace { old, new, address, .. } => {
                MemberChange::Replace { old: *old, new: *new, address: address.to_string() }
            }
            MembersCommand::Address { node, address } => {
                MemberChange::Address { node: *node, address: address.to_string() }
            }
            MembersCommand::Replicas { replicas, .. } => MemberChange::Replicas(*replicas),
        })
    }
}

fn node_id() -> impl TypedValueParser<Value = NodeId> {
    value_parser!(u32).range(1..).map(NodeId)
}
