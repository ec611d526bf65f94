//! The routes through which a backup reads the access settings, and a restore installs them. The
//! binary bodies are [`SettingsEntries`] in postcard's encoding, and contain password hashes.

use super::commit::commit;
use super::revocations::member_keys;
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use broker_core::internal::backup::SettingsEntries;
use bytes::Bytes;
use hyper::StatusCode;
use quorate_common::admin_types::v1::access::SettingsChanged;
use quorate_common::config::bridge_configs;
use quorate_node::access::definitions::{self, BRIDGE_PREFIX};
use quorate_node::access::{revocations, transfer};
use quorate_node::util::tasks::spawn_blocking;
use serde_json::json;
use std::cell::Cell;

pub(in crate::admin_api::v1) async fn export(call: ApiCall, (): (), (): ()) -> Result<Bytes, ApiError> {
    let mut node = call.node().borrow_mut();
    let mut entries = transfer::export(node.file_access(), &node.settings());
    entries.extend(node.site_id().map(transfer::origin_entry));
    Ok(postcard::to_allocvec(&entries).expect("encoding into memory does not fail").into())
}

pub(in crate::admin_api::v1) async fn import(
    call: ApiCall,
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
    // Plan the import on the blocking pool, because comparing many users would stall the event loop. The plan
    // is recomputed on the event loop only if the settings change meanwhile.
    let (files, settings, own) = {
        let node = call.node().borrow();
        (node.file_access().clone(), node.settings(), node.password_users())
    };
    let revision = settings.revision();
    let planned =
        spawn_blocking(move || (transfer::import(&files, &settings, &own, entries.clone()), entries));
    let (planned, entries) =
        planned.await.map_err(|error| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    let planned = Cell::new(Some(planned));
    let changed = commit(&call, |files, settings, changed| {
        let (change, notes) =
            planned.take().filter(|_| settings.revision() == revision).unwrap_or_else(|| {
                transfer::import(files, settings, &call.node().borrow().password_users(), entries.clone())
            });
        changed.warnings = [notes, skipped.clone()].concat();
        Ok(change)
    });
    let mut changed = changed.await?;
    changed.warnings.extend(bridge_notes(&call, &entries));
    Ok(Json(changed))
}

/// The reasons why this node cannot run the bridges among the imported `entries`.
fn bridge_notes(call: &ApiCall, entries: &[(String, Bytes)]) -> Vec<String> {
    let bridges = Vec::from_iter(entries.iter().filter_map(|(key, _)| key.strip_prefix(BRIDGE_PREFIX)));
    let mut notes = Vec::new();
    let stored = definitions::bridges(&[], &call.node().borrow().settings());
    for bridge in stored.into_iter().filter(|bridge| bridges.contains(&&*bridge.name)) {
        let checked = bridge.options.and_then(|table| {
            bridge_configs(&[table], &call.config().limits).map_err(|error| error.sentence)
        });
        if let Err(why) = checked {
            notes.push(format!("this node cannot run the bridge {} of the backup: {why}", bridge.name));
        }
    }
    notes
}
