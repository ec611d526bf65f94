//! The routes that read the archive, with the rights of the caller.

use super::{describe_lack, unexpected_response};
use crate::admin_api::archive::queries::{ArchiveQuery, QueryKind};
use crate::admin_api::archive::{now_ms, policy};
use crate::admin_api::v1::body::{FileDownload, Json};
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use crate::admin_api::v1::repeated::MultiValueQuery;
use broker_core::TopicName;
use broker_core::auth::Action;
use broker_core::internal::archive::{ArchiveError, ArchiveRequest, ArchiveResponse, QueryOutput};
use broker_core::internal::values::RuleSet;
use futures_util::stream;
use http_body_util::StreamBody;
use hyper::StatusCode;
use hyper::body::Frame;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use quorate_common::admin_types::archive::{
    ArchiveGaps, ArchiveGapsQuery, ArchivedTopics, ArchivedTopicsQuery, ArrivalPeriod, ExportFormat,
    ExportQuery, Plot, PlotLimit, PlotQuery, ReadingSelection, WARNINGS_TRAILER,
};
use quorate_common::admin_types::to_json;
use quorate_common::escape::plain;
use quorate_node::node::Node;
use quorate_node::node::archive::QueryGuard;
use quorate_node::production::ProductionNode;
use serde::de::DeserializeOwned;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

/// The size of the warnings that fit into a trailer, which clients limit to 16 KiB.
const WARNING_BYTES_MAX: usize = 14 << 10;

pub(in crate::admin_api::v1) async fn export(
    call: ApiCall,
    MultiValueQuery(mut query): MultiValueQuery<ExportQuery>,
    (): (),
) -> Result<FileDownload, ApiError> {
    repair_filters(&mut query.selection)?;
    let media_type = match query.format {
        ExportFormat::Csv => "text/csv; charset=utf-8",
        ExportFormat::Json => "application/json",
        ExportFormat::Jsonl => "application/x-ndjson",
        ExportFormat::Parquet => "application/vnd.apache.parquet",
    };
    let is_partial = query.selection.partial;
    Ok(download(media_type, start(&call, QueryKind::Export(query), is_partial).await?))
}

pub(in crate::admin_api::v1) async fn database(
    call: ApiCall,
    MultiValueQuery(mut selection): MultiValueQuery<ReadingSelection>,
    (): (),
) -> Result<FileDownload, ApiError> {
    repair_filters(&mut selection)?;
    let is_partial = selection.partial;
    Ok(download("application/vnd.sqlite3", start(&call, QueryKind::Database(selection), is_partial).await?))
}

pub(in crate::admin_api::v1) async fn plot(
    call: ApiCall,
    query: PlotQuery,
    (): (),
) -> Result<Json<Plot>, ApiError> {
    let topic = TopicName::parse(query.topic.as_str().into())
        .map_err(|error| ApiError::bad_request(format!("`topic` is invalid: {error}")))?;
    if !call.permissions.allows(Action::Subscribe, &topic) {
        let why = "the access rules do not allow this user to subscribe to the topic";
        return Err(ApiError::new(StatusCode::FORBIDDEN, why));
    }
    let (stream, lack) = start(&call, QueryKind::Plot(query.clone()), true).await?;
    let mut plot: Plot = collect(stream).await?;
    plot.warnings.extend(lack);
    plot.limits = limits(&call, &query, &plot);
    let range = ArrivalPeriod { from_ms: plot.since_ms, to_ms: plot.until_ms.min(now_ms()) };
    let unarchived = policy(call.node()).unwrap_or_default().unarchived(&topic);
    let held = ArrivalPeriod { from_ms: plot.first_state_ms, to_ms: plot.since_ms };
    plot.first_state.take_if(|_| unarchived.iter().any(|it| it.intersection(held).is_some()));
    plot.unarchived = unarchived.into_iter().filter_map(|period| period.intersection(range)).collect();
    Ok(Json(plot))
}

pub(in crate::admin_api::v1) async fn topics(
    call: ApiCall,
    query: ArchivedTopicsQuery,
    (): (),
) -> Result<Json<ArchivedTopics>, ApiError> {
    collect(start(&call, QueryKind::Topics(query), true).await?.0).await.map(Json)
}

pub(in crate::admin_api::v1) async fn gaps(
    call: ApiCall,
    query: ArchiveGapsQuery,
    (): (),
) -> Result<Json<ArchiveGaps>, ApiError> {
    // An empty list must mean that nothing is missing.
    match start(&call, QueryKind::Gaps(query), true).await? {
        (stream, None) => collect(stream).await.map(Json),
        (_, Some(lack)) => Err(ApiError::unavailable(format!("{lack}; try again later"))),
    }
}

/// Undoes or reports the damage that a URL does to wildcards that were not encoded.
fn repair_filters(selection: &mut ReadingSelection) -> Result<(), ApiError> {
    for filter in selection.filter.iter_mut().chain(&mut selection.except).filter(|_| !selection.verbatim) {
        if filter.is_empty() || filter.ends_with('/') {
            return Err(ApiError::bad_request("a filter seems to be cut off; in a URL, write # as %23"));
        }
        *filter =
            Vec::from_iter(filter.split('/').map(|level| if level == " " { "+" } else { level })).join("/");
    }
    Ok(())
}

/// The output of a query. Dropping it ends the query.
pub(super) struct QueryStream {
    node: ProductionNode,
    guard: QueryGuard,
    /// The first output, until it is taken.
    first: Option<QueryOutput>,
}

impl QueryStream {
    /// The next output. Only data is followed by another one.
    async fn next(&mut self) -> Result<QueryOutput, ArchiveError> {
        if let Some(first) = self.first.take() {
            return Ok(first);
        }
        let response = Node::request_archive(&self.node, self.guard.next_output()).await?;
        let ArchiveResponse::Output(output, _) = response else { unexpected_response() };
        Ok(output)
    }
}

/// Starts a query, and waits for its first output, so that an early failure gets its status and message. Also returns
/// the readings that the answer may lack, which requires that it `is_partial`.
pub(super) async fn start(
    call: &ApiCall,
    kind: QueryKind,
    is_partial: bool,
) -> Result<(QueryStream, Option<String>), ApiError> {
    let query =
        ArchiveQuery::new(kind, &call.permissions, UNIX_EPOCH + Duration::from_millis(now_ms() as u64));
    let range = query.request(PathBuf::new()).map_err(ApiError::bad_request)?.range;
    let request =
        ArchiveRequest::Query { period: range.since_ms..range.until_ms, request: query.encode(), is_partial };
    let (guard, response) = Node::query_archive(call.node(), request).await?;
    match response {
        Ok(ArchiveResponse::Output(first, lack)) => {
            let stream = QueryStream { node: call.node().clone(), guard, first: Some(first) };
            Ok((stream, lack.as_ref().map(describe_lack)))
        }
        Ok(_) => unexpected_response(),
        Err(ArchiveError::Incomplete(lack)) => Err(ApiError::unavailable(format!(
            "{}; try again later, or accept that with `partial=true` (for `quorate export`: --partial)",
            describe_lack(&lack)
        ))),
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn collect<T: DeserializeOwned>(mut stream: QueryStream) -> Result<T, ApiError> {
    let mut json = Vec::new();
    while let QueryOutput::Data(bytes) = stream.next().await? {
        json.extend_from_slice(&bytes);
    }
    serde_json::from_slice(&json).map_err(|error| ApiError::unavailable(error.to_string()))
}

/// Streams the output, and then its warnings in a trailer.
fn download(media_type: &'static str, (stream, lack): (QueryStream, Option<String>)) -> FileDownload {
    let frames = stream::unfold(Some((stream, lack)), async |state| {
        let (mut stream, lack) = state?;
        let output = stream.next().await;
        Some(match output {
            Ok(QueryOutput::Data(bytes)) => (Ok(Frame::data(bytes)), Some((stream, lack))),
            Ok(QueryOutput::End(warnings)) => {
                (Ok(Frame::trailers(trailer(lack.into_iter().chain(warnings).collect()))), None)
            }
            Err(error) => {
                let error = error.to_string();
                tracing::warn!(name: "download_failed", target: "storage", "a download was aborted: {}", plain(&error));
                (Err(io::Error::other(error)), None)
            }
        })
    });
    FileDownload(media_type, Box::pin(StreamBody::new(frames)))
}

fn trailer(mut warnings: Vec<String>) -> HeaderMap {
    const ENCODED: &AsciiSet = &CONTROLS.add(b'%');
    let encode = |json: &serde_json::Value| utf8_percent_encode(&json.to_string(), ENCODED).to_string();
    let (count, mut bytes) = (warnings.len(), 0);
    warnings.retain(|warning| {
        bytes += encode(&warning.as_str().into()).len() + 1;
        bytes <= WARNING_BYTES_MAX
    });
    if warnings.len() < count {
        warnings.push(format!(
            "{} further warnings are omitted; export a shorter period",
            count - warnings.len()
        ));
    }
    let value = HeaderValue::from_str(&encode(&to_json(&warnings))).expect("the text is printable ASCII");
    HeaderMap::from_iter([(HeaderName::from_static(WARNINGS_TRAILER), value)])
}

/// The limits of the rules for the topic and the field of `query`, on the axis of `plot`.
fn limits(call: &ApiCall, query: &PlotQuery, plot: &Plot) -> Vec<PlotLimit> {
    let (rules, mut limits) = (RuleSet::of(&call.node().borrow().settings()).rules, Vec::new());
    for active in
        rules.iter().filter(|it| Some(&it.rule.field) == query.field.as_ref() && it.matches(&query.topic))
    {
        for (label, value) in active.rule.limits_on_axis(&plot.unit, &plot.states) {
            let limit = PlotLimit { value, label };
            limits.extend((!limits.contains(&limit)).then_some(limit));
        }
    }
    limits
}
