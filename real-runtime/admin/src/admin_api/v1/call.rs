//! The context that a handler receives.

use crate::admin_api::access_control::Peer;
use crate::admin_api::cluster::ClusterApi;
use crate::admin_api::payload_access::PayloadAccess;
use crate::admin_api::state::ApiServer;
use broker_core::auth::Permissions;
use quorate_common::admin_types::v1::Role;
use quorate_common::config::Config;
use quorate_node::production::{ProductionNet, ProductionNode};
use serde_json::{Map, Value};
use std::cell::RefCell;
use std::rc::Rc;

/// The context of one authorized API request, as passed to its handler.
#[derive(Clone)]
pub(super) struct ApiCall {
    pub(super) server: Rc<ApiServer>,
    pub(super) role: Role,
    pub(super) peer: Peer,
    /// The topics whose history the caller may read. None, except on a route for readers.
    pub(super) permissions: Rc<Permissions>,
    audit_details: Rc<RefCell<Map<String, Value>>>,
}

impl ApiCall {
    pub(super) fn new(
        server: Rc<ApiServer>,
        role: Role,
        peer: Peer,
        permissions: Option<Permissions>,
    ) -> Self {
        let permissions = Rc::new(permissions.unwrap_or_else(Permissions::none));
        ApiCall { server, role, peer, permissions, audit_details: Rc::default() }
    }

    /// The topics whose live and retained payloads the caller may read.
    pub(super) fn payload_access(&self) -> PayloadAccess {
        PayloadAccess::of(&self.server, self.role, self.peer)
    }

    /// The local node. Do not hold a borrow of it across an `await`.
    pub(super) fn node(&self) -> &ProductionNode {
        self.server.cluster.node()
    }

    /// The handle for running requests on all members.
    pub(super) fn cluster(&self) -> &ClusterApi<ProductionNet> {
        &self.server.cluster
    }

    /// The configuration with which the node started.
    pub(super) fn config(&self) -> &Config {
        &self.server.config
    }

    /// Adds the fields of the object `details` to the request's record in the audit log and the
    /// node's log. The record has the route, the client and the outcome, but neither the query nor
    /// the body. Never pass passwords, tokens or payloads.
    pub(super) fn audit(&self, details: Value) {
        if let Value::Object(details) = details {
            self.audit_details.borrow_mut().extend(details.into_iter().filter(|(_, value)| !value.is_null()));
        }
    }

    pub(super) fn take_audit_details(&self) -> Map<String, Value> {
        self.audit_details.take()
    }
}
