//! Released methods of the node, authentication and storage types that have a new name or error type.

use crate::auth::{Anonymous, Exchange, PasswordGate, Passwords};
use crate::node::Node;
use crate::os::fd_budget::FdBudget;
use crate::storage::data_dir_identity::PendingIdentity;
use crate::storage::dir_lock::{DataDirError, DirLock};
use crate::storage::file_disk::FileDisk;
use crate::transport::admission::{Admission, Permit};
use crate::transport::{OffloadPool, Stream};
use broker_core::auth::Permissions;
use broker_core::ids::NodeId;
use bytes::Bytes;
use quorate_common::address::Address;
use quorate_common::error::Failure;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

#[doc(hidden)]
impl Admission {
    pub fn admit(&self, peer: SocketAddr) -> Result<Permit, String> {
        self.try_acquire(peer).map_err(|error| error.to_string())
    }
}

#[doc(hidden)]
impl Anonymous {
    pub fn where_names_are_proven(self) -> Self {
        self.reserve_user_names()
    }

    pub fn rights(
        &self,
        client_id: &str,
        user: Option<&str>,
        proven: Option<&str>,
    ) -> Option<Arc<Permissions>> {
        self.permissions(client_id, user, proven)
    }
}

#[doc(hidden)]
impl PasswordGate {
    pub fn begin_scram(&self, message: &[u8]) -> Result<(Exchange, Bytes), String> {
        self.start_scram(message).map_err(|error| error.to_string())
    }

    pub fn rights(
        &self,
        client_id: &str,
        user: Option<&str>,
        proven: Option<&str>,
    ) -> Option<Arc<Permissions>> {
        self.permissions(client_id, user, proven)
    }
}

#[doc(hidden)]
impl Passwords {
    pub fn begin_scram(&self, message: &[u8]) -> Result<(Exchange, Bytes), String> {
        self.start_scram(message).map_err(|error| error.to_string())
    }

    pub fn knows(&self, user: &str) -> bool {
        self.contains_user(user)
    }
}

#[doc(hidden)]
impl Exchange {
    pub fn finish(self, message: &[u8]) -> Result<(String, Bytes), &'static str> {
        self.verify_proof(message).map_err(|error| error.summary())
    }
}

#[doc(hidden)]
impl DirLock {
    pub fn look(folder: &Path) -> Result<DirLock, DataDirError> {
        DirLock::lock_existing(folder)
    }

    pub fn sign(&mut self) -> Result<(), DataDirError> {
        self.claim()
    }
}

#[doc(hidden)]
impl FileDisk {
    pub fn look(folder: &Path) -> Result<FileDisk, DataDirError> {
        FileDisk::open_lazily(folder)
    }

    pub fn hold(&mut self) -> Result<(), DataDirError> {
        self.prepare_for_writes()
    }

    pub fn folder(&self) -> &Path {
        self.path()
    }
}

#[doc(hidden)]
impl PendingIdentity {
    pub fn put(&self, disk: &mut FileDisk) -> Result<(), Failure> {
        self.write(disk)
    }
}

#[doc(hidden)]
impl FdBudget {
    pub fn of(files: u64, is_member: bool) -> Self {
        FdBudget::new(files, is_member)
    }
}

#[doc(hidden)]
impl<S: Stream> Node<S> {
    pub fn refuse_at_most(&mut self, count: u32) {
        self.limit_refusal_slots(count);
    }

    pub fn end_audit(&mut self) {
        self.close_audit();
    }

    pub fn reach_members_at(&mut self, addresses: BTreeMap<NodeId, Address>) {
        self.set_member_addresses(addresses);
    }

    pub fn spread_over(&mut self, threads: Box<dyn OffloadPool<S>>) {
        self.set_offload_pool(threads);
    }
}
