//! The routes for bans.

use super::commit::{ChangeReply, check_string, commit};
use crate::admin_api::activity::cluster_time_ms;
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use quorate_common::admin_types::to_json;
use quorate_common::admin_types::v1::access::{Ban, BanTarget, NewBan};
use quorate_common::admin_types::v1::{List, PageQuery};
use quorate_node::access::bans::{self, BannedClients};
use quorate_node::queries::page::Pager;
use quorate_node::queries::search::SearchTerm;
use serde_json::json;
use std::net::IpAddr;

const REASON_BYTES_MAX: usize = 1_000;

pub(in crate::admin_api::v1) async fn list(
    call: ApiCall,
    query: PageQuery,
    (): (),
) -> Result<Json<List<Ban>>, ApiError> {
    let pager = Pager::new(query.limit, query.cursor.as_deref())?;
    let search = SearchTerm::parse(query.search)?.into_matcher();
    let now_ms = cluster_time_ms(call.node());
    let settings = call.node().borrow().settings();
    let active = bans::all(&settings).filter(|(_, ban)| ban.is_active(now_ms));
    let bans = active.map(|(target, bans::Ban { until_ms, reason })| {
        let ban = Ban { client: None, user: None, address: None, until_ms, reason };
        match target {
            BannedClients::Client(client) => Ban { client: Some(client), ..ban },
            BannedClients::User(user) => Ban { user: Some(user), ..ban },
            BannedClients::Address(network) => Ban { address: Some(network.to_string()), ..ban },
        }
    });
    let bans = bans.filter(|ban| {
        search.includes(
            [&ban.client, &ban.user, &ban.address, &ban.reason].into_iter().filter_map(Option::as_deref),
        )
    });
    Ok(Json(pager.page(bans.collect(), |ban| (ban.address.clone(), ban.user.clone(), ban.client.clone()))))
}

pub(in crate::admin_api::v1) async fn add(call: ApiCall, (): (), Json(request): Json<NewBan>) -> ChangeReply {
    let NewBan { client, user, address, duration_s, reason } = request;
    let target = parse(&call, &BanTarget { client, user, address })?;
    if duration_s == Some(0) {
        return Err(ApiError::bad_request("`duration_s` must be at least 1; omit it for a permanent ban"));
    }
    if reason.as_ref().is_some_and(|reason| reason.len() > REASON_BYTES_MAX) {
        return Err(ApiError::bad_request(format!("`reason` must have at most {REASON_BYTES_MAX} bytes")));
    }
    call.audit(json!({ "duration_s": duration_s, "reason": reason }));
    let now_ms = cluster_time_ms(call.node());
    let ban = bans::Ban { until_ms: duration_s.map(|seconds| now_ms + u64::from(seconds) * 1_000), reason };
    commit(&call, |_, settings, _| Ok(bans::set(settings, &target, Some(&ban), now_ms))).await.map(Json)
}

pub(in crate::admin_api::v1) async fn remove(call: ApiCall, query: BanTarget, (): ()) -> ChangeReply {
    let (target, now_ms) = (parse(&call, &query)?, cluster_time_ms(call.node()));
    let changed = commit(&call, |_, settings, _| {
        match bans::all(settings).any(|(other, ban)| other == target && ban.is_active(now_ms)) {
            true => Ok(bans::set(settings, &target, None, now_ms)),
            false => Err(ApiError::not_found("there is no such ban; see `quorate bans list`")),
        }
    });
    changed.await.map(Json)
}

fn parse(call: &ApiCall, fields: &BanTarget) -> Result<BannedClients, ApiError> {
    let target = match (&fields.client, &fields.user, &fields.address) {
        (Some(client), None, None) => {
            check_string("client", client).map(|()| BannedClients::Client(client.clone()))
        }
        (None, Some(user), None) => check_string("user", user).map(|()| BannedClients::User(user.clone())),
        (None, None, Some(address)) => {
            // Clients are matched by their canonical address, so `::ffff:192.0.2.1` must be converted.
            let canonical = address.parse::<IpAddr>().map(|ip| ip.to_canonical().to_string());
            let network = canonical.as_ref().unwrap_or(address).parse();
            network
                .map(BannedClients::Address)
                .map_err(|error| ApiError::bad_request(format!("`address` is {error}")))
        }
        _ => Err(ApiError::bad_request("give exactly one of `client`, `user` and `address`")),
    }?;
    call.audit(to_json(fields));
    Ok(target)
}
