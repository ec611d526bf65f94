//! The routes for revoked certificates.

use super::commit::{ChangeReply, commit};
use crate::admin_api::access::calls::GetKeyFingerprint;
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use hyper::StatusCode;
use quorate_common::admin_types::v1::access::{NewRevocation, Revocation, RevocationQuery};
use quorate_common::admin_types::v1::{List, PageQuery};
use quorate_node::access::revocations;
use quorate_node::queries::page::Pager;
use quorate_node::queries::search::SearchTerm;
use quorate_node::transport::tls::certificate;
use quorate_node::util::clock;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::json;
use std::collections::BTreeMap;

pub(in crate::admin_api::v1) async fn list(
    call: ApiCall,
    query: PageQuery,
    (): (),
) -> Result<Json<List<Revocation>>, ApiError> {
    let pager = Pager::new(query.limit, query.cursor.as_deref())?;
    let search = SearchTerm::parse(query.search)?.into_matcher();
    let settings = call.node().borrow().settings();
    let all = revocations::all(&settings).map(|(fingerprint, stored)| Revocation {
        fingerprint: fingerprint.to_owned(),
        subject: stored.subject,
        time_ms: stored.time_ms,
    });
    let found = all.filter(|revocation| search.includes([&*revocation.subject, &revocation.fingerprint]));
    Ok(Json(pager.page(found.collect(), |revocation| revocation.fingerprint.clone())))
}

pub(in crate::admin_api::v1) async fn add(
    call: ApiCall,
    (): (),
    Json(request): Json<NewRevocation>,
) -> ChangeReply {
    let (fingerprint, subject) = identify(&request.certificate)?;
    call.audit(json!({ "fingerprint": fingerprint, "subject": subject }));
    if let Some(node) = member_keys(&call).await.get(&fingerprint) {
        let message = format!(
            "node {node} uses this key, and would be cut off; install a new key there (`quorate certs --new-key`), \
             or stop or remove that node first"
        );
        return Err(ApiError::new(StatusCode::CONFLICT, message));
    }
    let revocation = revocations::Revocation { subject, time_ms: clock::wall().as_millis() };
    let changed = commit(&call, |_, _, changed| {
        changed.id = Some(fingerprint.clone());
        Ok(vec![revocations::set(&fingerprint, Some(&revocation))])
    });
    changed.await.map(Json)
}

pub(in crate::admin_api::v1) async fn remove(call: ApiCall, query: RevocationQuery, (): ()) -> ChangeReply {
    let fingerprint = query.fingerprint.to_ascii_lowercase();
    if fingerprint.len() != 64 || !fingerprint.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(ApiError::bad_request(
            "`fingerprint` must have 64 hexadecimal digits; see `quorate revocations list`",
        ));
    }
    call.audit(json!({ "fingerprint": fingerprint }));
    let changed = commit(&call, |_, settings, _| {
        match revocations::all(settings).any(|(other, _)| other == fingerprint) {
            true => Ok(vec![revocations::set(&fingerprint, None)]),
            false => Err(ApiError::not_found("this key is not revoked; see `quorate revocations list`")),
        }
    });
    changed.await.map(Json)
}

/// The fingerprint of the certificate key of each reachable member.
pub(super) async fn member_keys(call: &ApiCall) -> BTreeMap<String, NodeId> {
    let responses = call.cluster().call_all(&GetKeyFingerprint).await;
    responses.into_iter().filter_map(|(node, key)| Some((key.ok()??, node))).collect_btree()
}

/// The key's fingerprint and the subject of the first certificate in `pem`.
fn identify(pem: &str) -> Result<(String, String), ApiError> {
    let invalid = || ApiError::bad_request("`certificate` is not an X.509 certificate in PEM format");
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|_| invalid())?;
    let parsed = certificate::parse(&der).map_err(|_| invalid())?;
    if parsed.is_ca() {
        return Err(ApiError::bad_request(
            "this is a CA certificate; give the certificate of a device or member, or remove the CA from the \
             nodes' CA files",
        ));
    }
    Ok((certificate::key_fingerprint(&parsed), parsed.subject().to_string()))
}
