//! Commits a change of the replicated settings, and validates the strings that go into it.

use crate::admin_api::access::calls::{AwaitRevision, REVISION_TIMEOUT};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use broker_core::TopicFilter;
use broker_core::internal::admin::Settings;
use quorate_common::admin_types::v1::access::SettingsChanged;
use quorate_node::access::{FileUsersAndRules, SettingUpdate};
use quorate_node::node::Node;
use serde_json::json;

/// The response of a route that changes the settings.
pub(super) type ChangeReply = Result<Json<SettingsChanged>, ApiError>;

/// Commits the changes to the replicated settings that `plan` returns, and waits until the connected members
/// have applied them. `plan` can add details to the response, and is called again if the settings change
/// concurrently.
pub(in crate::admin_api::v1::handlers) async fn commit(
    call: &ApiCall,
    plan: impl Fn(&FileUsersAndRules, &Settings, &mut SettingsChanged) -> Result<Vec<SettingUpdate>, ApiError>,
) -> Result<SettingsChanged, ApiError> {
    commit_dyn(call, &plan).await
}

type SettingsUpdateFn<'a> =
    dyn Fn(&FileUsersAndRules, &Settings, &mut SettingsChanged) -> Result<Vec<SettingUpdate>, ApiError> + 'a;

/// The body of [`commit`], compiled once for all routes.
async fn commit_dyn(call: &ApiCall, plan: &SettingsUpdateFn<'_>) -> Result<SettingsChanged, ApiError> {
    let mut changed = Node::update_settings::<_, ApiError>(call.node(), |files, settings| {
        let mut changed = SettingsChanged::default();
        Ok((plan(files, settings, &mut changed)?, changed))
    })
    .await?;
    if call.config().cluster.as_ref().is_some_and(|cluster| cluster.federation().is_some()) {
        let warning = "this architecture does not replicate settings; repeat the change at every node";
        changed.warnings.push(warning.to_owned());
        return Ok(changed);
    }
    changed.warnings.extend(await_members(call).await);
    Ok(changed)
}

/// Waits until the members have this node's settings, and returns a warning for each one that does not confirm it.
pub(in crate::admin_api::v1::handlers) async fn await_members(call: &ApiCall) -> Vec<String> {
    let revision = AwaitRevision(call.node().borrow().settings().revision());
    let responses = call.cluster().call_all_within(&revision, REVISION_TIMEOUT).await;
    let behind = responses.iter().filter(|(_, response)| **response != Ok(true));
    Vec::from_iter(behind.map(|(node, _)| {
        format!("node {node} has not confirmed the change, and applies it when it has caught up")
    }))
}

/// Checks that the value of `field` is not empty, and that a client could send it as an MQTT string.
pub(in crate::admin_api::v1::handlers) fn check_string(field: &str, value: &str) -> Result<(), ApiError> {
    if value.is_empty() || value.len() > usize::from(u16::MAX) || value.contains('\0') {
        return Err(ApiError::bad_request(format!("`{field}` must have 1 to 65535 bytes, and no U+0000")));
    }
    Ok(())
}

/// Parses the field `filter`, and adds it to the audit record.
pub(in crate::admin_api::v1::handlers) fn parse_filter(
    call: &ApiCall,
    text: &str,
) -> Result<TopicFilter, ApiError> {
    let filter = parse_filter_in("filter", text)?;
    call.audit(json!({ "filter": text }));
    Ok(filter)
}

/// Parses the topic filter in `field`.
pub(in crate::admin_api::v1::handlers) fn parse_filter_in(
    field: &str,
    text: &str,
) -> Result<TopicFilter, ApiError> {
    check_string(field, text)?;
    let filter = TopicFilter::parse(&text.into())
        .map_err(|error| ApiError::bad_request(format!("`{field}` is invalid: {error}")))?;
    if filter.share().is_some() {
        let why = format!("`{field}` is a shared subscription; give only its topic filter");
        return Err(ApiError::bad_request(why));
    }
    Ok(filter)
}
