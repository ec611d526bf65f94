//! Formats the readings that a query selects, and passes the output to the event loop in chunks.

use super::value_preview::preview;
use broker_core::auth::{AclEntry, Action, Permissions};
use broker_core::internal::archive::{QueryChunk, StoreError};
use broker_core::internal::values::{ActiveRule, ValueRule};
use broker_core::view::ListQuery;
use broker_core::{TopicFilter, TopicName};
use bytes::Bytes;
use quorate_common::admin_types::archive::{
    ArchiveGaps, ArchiveGapsQuery, ArchivedTopicsQuery, ExportQuery, PlotQuery, ReadingSelection,
};
use quorate_node::simulation;
use quorate_recorder::archive::{ArchiveDirectory, ArchiveReader, FileError, StoreExecutor};
use quorate_recorder::export::{self, ExportRequest};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

const CHUNK_BYTES: usize = 128 << 10;
/// The number of chunks that a query may be ahead of its client.
const CHUNKS_MAX: usize = 4;

/// The output of a query. Dropping it ends the query.
pub(super) type ChunkReceiver = mpsc::Receiver<Result<QueryChunk, StoreError>>;

/// A query with the rights of its user.
#[derive(Serialize, Deserialize)]
pub(in crate::admin_api) struct ArchiveQuery {
    kind: QueryKind,
    /// The rules for subscriptions, each with whether it allows, and the decision without a matching rule.
    rules: (Vec<(TopicFilter, bool)>, bool),
    /// The time from which ages count back.
    now: SystemTime,
}

#[derive(Serialize, Deserialize)]
pub(in crate::admin_api) enum QueryKind {
    Export(ExportQuery),
    Database(ReadingSelection),
    Plot(PlotQuery),
    Topics(ArchivedTopicsQuery),
    Gaps(ArchiveGapsQuery),
    Values(ValueRule),
}

impl ArchiveQuery {
    pub(in crate::admin_api) fn new(kind: QueryKind, permissions: &Permissions, now: SystemTime) -> Self {
        let rules = permissions.rules.iter().filter(|rule| rule.action == Action::Subscribe);
        ArchiveQuery {
            kind,
            rules: (rules.map(|rule| (rule.filter.clone(), rule.allow)).collect(), permissions.otherwise),
            now,
        }
    }

    /// The request that the core passes to a copy, which may be at another member.
    pub(in crate::admin_api) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("a query is representable as JSON").into()
    }

    /// The validated selection and layout, for the file at `path`.
    ///
    /// # Errors
    /// If a parameter is invalid.
    pub(in crate::admin_api) fn request(&self, path: PathBuf) -> Result<ExportRequest, String> {
        let with = |selection| ExportQuery { selection, ..ExportQuery::default() };
        let between = |since: &Option<String>, until: &Option<String>, arrival_time| {
            let (since, until) = (since.clone(), until.clone());
            with(ReadingSelection { since, until, arrival_time, ..ReadingSelection::default() })
        };
        let query = match &self.kind {
            QueryKind::Export(query) => query.clone(),
            QueryKind::Database(selection) => with(selection.clone()),
            QueryKind::Plot(query) => between(&query.since, &query.until, query.arrival_time),
            QueryKind::Gaps(query) => between(&query.since, &query.until, true),
            QueryKind::Topics(_) | QueryKind::Values(_) => ExportQuery::default(),
        };
        ExportRequest::new(path, &query, self.now).map_err(|error| error.to_string())
    }

    /// Writes the response to `output`, and returns the warnings.
    fn run(
        &self,
        path: &Path,
        scratch: &ScratchFile,
        output: &mut ChunkSender,
    ) -> Result<Vec<String>, String> {
        let rule = |(filter, allow): &(TopicFilter, bool)| AclEntry {
            allow: *allow,
            action: Action::Subscribe,
            filter: filter.clone(),
        };
        let permissions =
            Permissions { rules: self.rules.0.iter().map(rule).collect(), otherwise: self.rules.1 };
        let request = self.request(path.to_owned())?;
        let name = |topic: &str| TopicName::parse(topic.into()).ok();
        // An imported topic can be invalid. No rule matches it.
        let is_visible = |topic: &str| {
            name(topic).map_or(permissions.otherwise, |it| permissions.allows(Action::Subscribe, &it))
        };
        let sender = output.0.clone();
        let is_wanted = || !sender.is_closed();
        let mut output = BufWriter::with_capacity(CHUNK_BYTES, output);
        let view = || ArchiveReader::open_own(path);
        let result = match &self.kind {
            QueryKind::Export(query) => {
                let warnings = export::run_in_node(&request, &is_visible, &mut output, query.terminal);
                Ok(warnings.map_err(|error| error.to_string())?)
            }
            QueryKind::Database(_) => {
                let limits = (scratch.bytes_max(), &is_wanted as _);
                let warnings = export::copy_archive(&request, (true, &is_visible), &scratch.path, limits);
                let (file, removed) = (File::open(&scratch.path), fs::remove_file(&scratch.path));
                let warnings = warnings.map_err(|error| error.to_string())?;
                removed
                    .and_then(|()| io::copy(&mut file?, &mut output))
                    .map(|_| warnings)
                    .map_err(FileError::from)
            }
            QueryKind::Plot(query) if !is_visible(&query.topic) => {
                return Err("the user may not read this topic".to_owned());
            }
            QueryKind::Plot(query) => {
                let plot = export::plot(&request, query, &is_wanted).map_err(|error| error.to_string())?;
                write_json(&mut output, &plot)
            }
            QueryKind::Topics(ArchivedTopicsQuery { search }) => {
                let (text, filter) = (
                    ListQuery { search: search.clone(), limit: 0 },
                    TopicFilter::parse(&search.as_str().into()),
                );
                let matches = |topic: &str| {
                    text.includes([topic])
                        || filter.as_ref().is_ok_and(|it| name(topic).is_some_and(|name| it.matches(&name)))
                };
                let topics = view().and_then(|view| view.topics(&|it| matches(it) && is_visible(it)));
                topics.and_then(|topics| write_json(&mut output, &topics))
            }
            QueryKind::Values(rule) => {
                let rule = ActiveRule::new(rule.clone(), 0).map_err(|error| error.to_string())?;
                let now_ms =
                    self.now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
                let values = view().and_then(|view| preview(&view, &rule, &is_visible, now_ms));
                values.and_then(|values| write_json(&mut output, &values))
            }
            QueryKind::Gaps(_) => {
                let (since_ms, until_ms) = (request.range.since_ms.max(0), request.range.until_ms);
                let gaps = view().and_then(|view| view.gaps_between(since_ms, until_ms));
                gaps.and_then(|gaps| write_json(&mut output, &ArchiveGaps { gaps }))
            }
        };
        result.and_then(|warnings| Ok(output.flush().map(|()| warnings)?)).map_err(|error| {
            format!("cannot read the archive: {error}. If the node is repairing its file, try again later")
        })
    }
}

/// Returns the blocking work of the query with this `number`, whose `request` is an encoded [`ArchiveQuery`], and the
/// receiver of its output.
pub(super) fn prepare(
    executor: &StoreExecutor,
    number: u64,
    request: Bytes,
    queries_max: u16,
) -> Result<(impl FnOnce() + Send + use<>, ChunkReceiver), StoreError> {
    let (file, directory) = (executor.open_file()?, executor.directory().clone());
    let scratch = ScratchFile { path: directory.download_path(number), directory, queries_max };
    // A simulation has one thread, which must not block.
    let (sender, chunks) = mpsc::channel(if simulation::is_active() { 1 << 20 } else { CHUNKS_MAX });
    let work = move || {
        let mut output = ChunkSender(sender);
        let end = match serde_json::from_slice::<ArchiveQuery>(&request) {
            Ok(query) => file
                .read(|path| query.run(path, &scratch, &mut output))
                .map(|result| result.map_or_else(QueryChunk::Failed, QueryChunk::End)),
            Err(_) => Err(StoreError::Other("the query cannot be decoded; finish the upgrade".to_owned())),
        };
        // The client may have gone.
        _ = output.send(end);
    };
    Ok((work, chunks))
}

fn write_json(output: &mut impl Write, value: &impl Serialize) -> Result<Vec<String>, FileError> {
    Ok(serde_json::to_writer(output, value).map(|()| Vec::new()).map_err(io::Error::from)?)
}

/// The temporary file of one query.
struct ScratchFile {
    path: PathBuf,
    directory: ArchiveDirectory,
    queries_max: u16,
}

impl ScratchFile {
    /// The files of all queries together leave half of the free space to the copy.
    fn bytes_max(&self) -> u64 {
        self.directory.disk().above_stop() / 2 / u64::from(self.queries_max)
    }
}

/// The sending end of a query, on its thread.
struct ChunkSender(mpsc::Sender<Result<QueryChunk, StoreError>>);

impl ChunkSender {
    /// Waits until the client has room for `chunk`, or the core has ended the query.
    fn send(&self, chunk: Result<QueryChunk, StoreError>) -> io::Result<()> {
        // A simulation runs this inside the runtime, where `blocking_send` panics. Its channel is never full.
        let is_sent = match self.0.try_send(chunk) {
            Err(TrySendError::Full(chunk)) => self.0.blocking_send(chunk).is_ok(),
            result => result.is_ok(),
        };
        if is_sent { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
    }
}

impl Write for ChunkSender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part = &bytes[..bytes.len().min(CHUNK_BYTES)];
        self.send(Ok(QueryChunk::Data(Bytes::copy_from_slice(part)))).map(|()| part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
