//! Turns one command of the operator into requests, as the commands of `quorate` do.

use super::file::{ArchiveFile, reading};
use super::query;
use crate::history::{ArchiveAnswer, ArchiveExport};
use crate::scenario::ArchiveCommand;
use broker_core::TopicFilter;
use broker_core::ids::NodeId;
use broker_core::internal::archive::{
    ArchiveError, ArchiveInventory, ArchiveRequest, ArchiveResponse, ArrivalPeriod, CopyId, Deletion,
    DeletionSelector, ImportCoverageRequest, LATEST_MS, QueryOutput, Row, RowRange, can_record,
};
use std::collections::VecDeque;
use std::ops::Range;

/// A page of an import has this many rows, unless the import then needs more than `PAGES_MAX` of them.
const PAGE_ROWS: usize = 3;
const PAGES_MAX: usize = 10;

/// The circumstances in which a command is issued.
pub(super) struct Submission {
    pub(super) id: u32,
    /// The number of its first request.
    pub(super) request: u64,
    pub(super) wall_ms: i64,
    /// The ID in the policy that its node has.
    pub(super) data_set: Option<String>,
}

/// The state of a command between two requests.
pub(super) enum CommandState {
    /// The command is a single request.
    Change,
    Export {
        query: u64,
        period: Range<i64>,
        output: Vec<u8>,
        sources: Vec<NodeId>,
    },
    Import {
        pages: VecDeque<Vec<Row>>,
        copies: Option<Vec<CopyId>>,
        end: ImportCoverageRequest,
    },
    /// A backup of this data set awaits the inventory.
    Inventory(String),
    /// A backup awaits a page of the first range.
    Fetch {
        copy: CopyId,
        inventory: ArchiveInventory,
        ranges: VecDeque<RowRange>,
    },
}

pub(super) enum Progress {
    Request(ArchiveRequest),
    Done(ArchiveAnswer),
}

impl Submission {
    /// The new rows that `command` imports.
    pub(super) fn imported_rows(&self, command: &ArchiveCommand) -> Vec<Row> {
        let ArchiveCommand::Import { topic, readings, age_s } = command else { return Vec::new() };
        let first_ms = self.since_ms(Some(u64::from(*age_s) * 1_000));
        let row = |index: i64| Row {
            topic: topic.as_str().into(),
            arrived_ms: first_ms + index * 1_000,
            id: -1 - (i64::from(self.id) << 16) - index,
            qos: 1,
            retain: false,
            properties: None,
            payload: format!("import {} reading {index}", self.id).into(),
        };
        (0..i64::from(*readings)).map(row).collect()
    }

    /// The state of `command`, and its first request.
    pub(super) fn start(
        &self,
        command: &ArchiveCommand,
        backup: Option<&ArchiveFile>,
    ) -> Result<(CommandState, ArchiveRequest), String> {
        let data_set = || self.data_set.clone().ok_or_else(|| ArchiveError::NoArchive.to_string());
        let change = match command {
            ArchiveCommand::AddFilter { keep_s: Some(0), .. } => return Err("the retention is 0".to_owned()),
            ArchiveCommand::AddFilter { filter, keep_s } => {
                ArchiveRequest::AddFilter { filter: recordable(filter)?, keep_s: *keep_s, dry_run: false }
            }
            ArchiveCommand::RemoveFilter(filter) => ArchiveRequest::RemoveFilter(recordable(filter)?),
            ArchiveCommand::Delete { filter, age_max_ms } => {
                let (filter, since_ms) = (recordable(filter)?, self.since_ms(*age_max_ms));
                let deletion = Deletion {
                    filter,
                    since_ms,
                    until_ms: self.wall_ms + 1,
                    requested_ms: 0,
                    arrival_time: Some(true),
                };
                ArchiveRequest::Delete { deletion, dry_run: false }
            }
            ArchiveCommand::Undelete(filter) => {
                ArchiveRequest::Undelete(DeletionSelector { filter: recordable(filter)?, id: None })
            }
            ArchiveCommand::Export { partial, age_max_ms } => {
                let period = self.since_ms(*age_max_ms)..LATEST_MS + 1;
                let request = query::request(self.id, &period);
                let first = ArchiveRequest::Query { period: period.clone(), request, is_partial: *partial };
                let query = self.request;
                return Ok((
                    CommandState::Export { query, period, output: Vec::new(), sources: Vec::new() },
                    first,
                ));
            }
            ArchiveCommand::Import { .. } => {
                return Ok(import(&self.imported_rows(command), None, &data_set()?));
            }
            ArchiveCommand::Watch { .. } => unreachable!("a rule is a change of the settings"),
            ArchiveCommand::Backup => {
                return Ok((CommandState::Inventory(data_set()?), ArchiveRequest::Inventory));
            }
            ArchiveCommand::Restore => {
                let file = backup.ok_or("there is no backup")?;
                let rows = Vec::from_iter(file.rows().map(|(row, _)| row.clone()));
                return Ok(import(&rows, Some(file), &data_set()?));
            }
        };
        Ok((CommandState::Change, change))
    }

    fn since_ms(&self, age_max_ms: Option<u64>) -> i64 {
        age_max_ms.map_or(0, |age_ms| self.wall_ms.saturating_sub_unsigned(age_ms).max(0))
    }
}

impl CommandState {
    pub(super) fn is_backup(&self) -> bool {
        matches!(self, CommandState::Inventory(_) | CommandState::Fetch { .. })
    }

    /// Handles the response to the latest request. `backup` is the operator's file.
    pub(super) fn advance(
        &mut self,
        response: ArchiveResponse,
        backup: &mut Option<ArchiveFile>,
    ) -> Result<Progress, String> {
        Ok(match (&mut *self, response) {
            (CommandState::Change, ArchiveResponse::Deleted { deletion, .. }) => {
                Progress::Done(ArchiveAnswer::Deleted(deletion))
            }
            (CommandState::Change, _) | (CommandState::Import { .. }, ArchiveResponse::Done) => {
                Progress::Done(ArchiveAnswer::Done)
            }
            (
                CommandState::Export { query, output, .. },
                ArchiveResponse::Output(QueryOutput::Data(data), _),
            ) => {
                output.extend_from_slice(&data);
                Progress::Request(ArchiveRequest::NextOutput(*query))
            }
            (
                CommandState::Export { period, output, sources, .. },
                ArchiveResponse::Output(QueryOutput::End(warnings), lack),
            ) => Progress::Done(ArchiveAnswer::Exported(ArchiveExport {
                period: period.clone(),
                readings: query::decode_readings(output),
                gaps: warnings.iter().filter_map(|warning| query::decode_gap(warning)).collect(),
                is_partial: lack.is_some(),
                sources: std::mem::take(sources),
            })),
            (CommandState::Import { pages, copies, end }, ArchiveResponse::Imported(stored)) => {
                let copies = copies.get_or_insert_with(|| stored.copies.clone());
                copies.retain(|copy| stored.copies.contains(copy));
                end.copies.clone_from(copies);
                Progress::Request(next_import_request(pages, end))
            }
            (CommandState::Inventory(data_set), ArchiveResponse::Inventory(copy, inventory)) => {
                backup.take_if(|file| file.data_set != *data_set);
                let file = backup.get_or_insert_with(|| ArchiveFile::new(data_set.clone()));
                file.state.data_set = Some(data_set.clone());
                let ranges = VecDeque::from(inventory.ranges(|hour, it| file.hours.get(&hour) == Some(&it)));
                let progress = fetch(file, copy, &inventory, ranges.front())?;
                *self = CommandState::Fetch { copy, inventory, ranges };
                progress
            }
            (CommandState::Fetch { copy, inventory, ranges }, ArchiveResponse::Page(page)) => {
                let file = backup.as_mut().expect("the inventory has created the file");
                file.insert(page.rows, false);
                ranges[0].after = page.next;
                if ranges[0].after.is_none() {
                    ranges.pop_front();
                }
                fetch(file, *copy, inventory, ranges.front())?
            }
            (_, response) => panic!("a command of the archive has the response {response:?}"),
        })
    }
}

fn recordable(filter: &str) -> Result<String, String> {
    match TopicFilter::parse(&filter.into()).is_ok_and(|filter| can_record(&filter)) {
        true => Ok(filter.to_owned()),
        false => Err(format!("the archive cannot record '{filter}'")),
    }
}

/// Begins the import of `rows` into `data_set`. They may be those of a `backup`.
fn import(rows: &[Row], backup: Option<&ArchiveFile>, data_set: &str) -> (CommandState, ArchiveRequest) {
    let arrivals = rows.iter().map(|row| ArrivalPeriod { from_ms: row.arrived_ms, to_ms: row.arrived_ms });
    let (source, coverage) = backup.and_then(|file| file.state.coverage()).unzip();
    let is_foreign = source.is_some_and(|source| source != data_set);
    let period = arrivals.reduce(ArrivalPeriod::union);
    let end = ImportCoverageRequest { copies: Vec::new(), period, coverage, is_foreign };
    let mut pages =
        VecDeque::from_iter(rows.chunks(PAGE_ROWS.max(rows.len() / PAGES_MAX)).map(<[Row]>::to_vec));
    let first = next_import_request(&mut pages, &end);
    (CommandState::Import { pages, copies: None, end }, first)
}

fn next_import_request(pages: &mut VecDeque<Vec<Row>>, end: &ImportCoverageRequest) -> ArchiveRequest {
    pages.pop_front().map_or_else(|| ArchiveRequest::FinishImport(end.clone()), ArchiveRequest::Import)
}

/// Continues a backup with `range`, or completes its `file`.
fn fetch(
    file: &mut ArchiveFile,
    copy: CopyId,
    inventory: &ArchiveInventory,
    range: Option<&RowRange>,
) -> Result<Progress, String> {
    if let Some(range) = range {
        return Ok(Progress::Request(ArchiveRequest::Page(copy, range.clone())));
    }
    if file.short_hours(&inventory.hours).next().is_some() {
        return Err("the node's file has lost rows during the backup".to_owned());
    }
    file.state.follow(inventory);
    let mut readings = Vec::from_iter(file.rows().map(|(row, _)| reading(row)));
    readings.sort();
    Ok(Progress::Done(ArchiveAnswer::BackedUp(ArchiveExport {
        period: 0..file.state.synced_ms,
        readings,
        gaps: file.state.gaps.iter().copied().filter(|gap| gap.is_reported()).collect(),
        is_partial: false,
        sources: vec![NodeId(copy.node)],
    })))
}
