//! Sends the readings of a file to the cluster's archive.

use super::connection::{BackupConnection, undecodable};
use crate::commands::admin::api::ApiClient;
use broker_core::internal::archive::{Row, RowPage};
use quorate_common::admin_types::archive::{
    ArchiveStatus, ArrivalPeriod, CopyId, ImportCoverageRequest, ImportResult, ImportedPage,
};
use quorate_common::error::Failure;
use quorate_common::noun::counted;
use quorate_recorder::{ImportSource, ImportedFile};
use serde::Serialize;
use std::path::Path;

/// The result of an import.
#[derive(Default, Serialize)]
pub(in crate::commands) struct ImportReport {
    #[serde(flatten)]
    counts: ImportResult,
    pub(in crate::commands) warnings: Vec<String>,
}

impl ImportReport {
    pub(in crate::commands) fn describe(&self) -> String {
        let ImportResult { added, known, excluded } = self.counts;
        let mut text = format!("added {} to the archive", counted(added, "reading"));
        text.extend((known > 0).then(|| format!("; it already had {known}")));
        text.extend(
            (excluded > 0).then(|| format!("; left out {excluded} that --keep or a deletion excludes")),
        );
        text
    }
}

/// Imports the SQLite file at `path`. It can be repeated after any failure.
pub(in crate::commands) fn run(api: ApiClient, path: &Path) -> Result<ImportReport, Failure> {
    let source = ImportSource::open(path)?;
    send(api, |send| source.read(send))
}

/// Imports the pages that `read` passes to its argument.
pub(in crate::commands) fn send(
    mut api: ApiClient,
    read: impl FnOnce(&mut dyn FnMut(Vec<Row>) -> Result<(), Failure>) -> Result<ImportedFile, Failure>,
) -> Result<ImportReport, Failure> {
    let Some(policy) = api.get::<ArchiveStatus>("/archive")?.policy else {
        return Err(Failure::run("the cluster has no archive; start one with `quorate archive add FILTER`"));
    };
    let (mut connection, mut report) = (BackupConnection::new(api), ImportReport::default());
    let (mut copies, mut period, mut bytes) = (None::<Vec<CopyId>>, None, 0);
    let unfinished =
        |error| Failure::run(format!("the import did not finish: {error}; repeating it adds only the rest"));
    let ImportedFile { warnings, coverage } = read(&mut |rows| {
        let arrivals =
            rows.iter().map(|row| ArrivalPeriod { from_ms: row.arrived_ms, to_ms: row.arrived_ms });
        period = arrivals.chain(period).reduce(ArrivalPeriod::union);
        let page = RowPage { rows, next: None }.encode();
        let response = connection.post("/archive/import", Some(&page)).map_err(unfinished)?;
        let stored: ImportedPage =
            serde_json::from_slice(&response).map_err(|_| Failure::run(undecodable().to_string()))?;
        report.counts += stored.counts;
        copies.get_or_insert_with(|| stored.copies.clone()).retain(|copy| stored.copies.contains(copy));
        bytes += page.len() as u64;
        connection.progress.show("importing the readings", bytes, None);
        Ok(())
    })?;
    report.warnings = warnings;
    let copies = copies.unwrap_or_default();
    let holders = connection.api.get::<ArchiveStatus>("/archive")?.copies;
    let late = holders.iter().filter(|holder| !copies.iter().any(|copy| copy.node == holder.node));
    report
        .warnings
        .extend(late.map(|it| format!("node {} fetches the readings later; see `quorate archive`", it.node)));
    let is_foreign = coverage.as_ref().is_some_and(|(id, _)| *id != policy.id);
    let request = ImportCoverageRequest { copies, period, coverage: coverage.map(|(_, it)| it), is_foreign };
    connection.api.post::<()>("/archive/coverage", &request).map_err(unfinished)?;
    Ok(report)
}
