//! Carries out the operator's requests, except queries. Each is a task that ends with its response.

mod add_filter;
mod count;
mod delete;
mod remove_filter;
mod report;
mod transfer;

use super::context::{ArchiveContext, Task, check_supported};
use super::settings::PolicyUpdate;
use crate::archive::api::{ArchiveRequest, ArchiveResponse, ArchiveResult};
use crate::archive::error::ArchiveError;
use std::task::Poll;

pub(super) type Operation = Box<dyn Task<ArchiveResponse, ArchiveError>>;

/// Starts the task for `request`.
pub(super) fn start(cx: &mut ArchiveContext<'_>, request: ArchiveRequest) -> Result<Operation, ArchiveError> {
    check_supported(cx.routing)?;
    Ok(match request {
        ArchiveRequest::Report { is_exact } => Box::new(report::Report::new(cx, is_exact)),
        ArchiveRequest::AddFilter { filter, keep_s, dry_run } => {
            Box::new(add_filter::AddFilter::new(cx, filter, keep_s, dry_run))
        }
        ArchiveRequest::RemoveFilter(filter) => Box::new(remove_filter::RemoveFilter::new(cx, filter)),
        ArchiveRequest::Undelete(name) => {
            Box::new(PolicyUpdate::of_existing(move |it| it.withdraw_deletion(&name)))
        }
        _ if cx.policy.is_none() => return Err(ArchiveError::NoArchive),
        ArchiveRequest::Delete { deletion, dry_run } => Box::new(delete::Delete::new(cx, deletion, dry_run)?),
        ArchiveRequest::Inventory => Box::new(transfer::FetchInventory::new(cx)),
        ArchiveRequest::Page(copy, range) => Box::new(transfer::FetchPage::new(cx, copy, range)),
        ArchiveRequest::Import(rows) => Box::new(transfer::ImportPage::new(cx, rows)?),
        ArchiveRequest::FinishImport(request) => Box::new(transfer::FinishImport::new(cx, request)?),
        ArchiveRequest::Query { .. } | ArchiveRequest::NextOutput(_) => {
            unreachable!("a query is no operation")
        }
    })
}

impl Task<ArchiveResponse, ArchiveError> for PolicyUpdate {
    fn poll(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<ArchiveResult> {
        PolicyUpdate::poll(self, cx).map_ok(|()| ArchiveResponse::Done)
    }
}
