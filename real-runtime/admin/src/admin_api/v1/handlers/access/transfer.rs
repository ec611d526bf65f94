//! The routes through which a backup reads the access settings, and a restore installs them. The
//! binary bodies are [`SettingsEntries`] in postcard's encoding, and contain password hashes.

use super::commit::commit;
use super::revocations::member_keys;
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::Call;
use crate::admin_api::v1::error::ApiError;
use broker_core::internal::backup::SettingsEntries;
use bytes::Bytes;
use quorate_common::admin_types::v1::access::SettingsChanged;
use quorate_node::access::{revocations, transfer};
use serde_json::json;

pub(in crate::admin_api::v1) async fn export(call: Call, (): (), (): ()) -> Result<Bytes, ApiError> {
    let node = call.node().borrow();
    let entries = transfer::export(node.file_access(), &node.settings());
    Ok(postcard::to_allocvec(&entries).expect("encoding into memory does not fail").into())
}

pub(in crate::admin_api::v1) async fn import(
    call: Call,
    (): (),
    body: Bytes,
) -> Result<Json<SettingsChanged>, ApiError> {
    let mut entries: SettingsEntries = postcard::from_bytes(&body).map_err(|_| {
        ApiError::bad_request(
            "the settings cannot be decoded; use the `quorate` binary of this node's version",
        )
    })?;
    call.audit(json!({ "entries": entries.len() }));
    let mut skipped = Vec::new();
    for (fingerprint, node) in member_keys(&call).await {
        let key = revocations::key(&fingerprint);
        skipped.extend(entries.extract_if(.., |(other, _)| *other == key).map(|_| {
            format!("node {node} uses a key that the backup revokes; that revocation was skipped, so replace the key")
        }));
    }
    let changed = commit(&call, |files, settings, changed| {
        let (change, notes) = transfer::import(files, settings, entries.clone());
        changed.warnings = [notes, skipped.clone()].concat();
        Ok(change)
    });
    changed.await.map(Json)
}
