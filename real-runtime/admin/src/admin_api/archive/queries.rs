//! Runs queries on threads of low priority, and streams their output to this node or to another member.

use crate::admin_api::archive_state::copy::ArchiveLocation;
use crate::admin_api::archive_state::queries::{ChunkBuffer, QueryChunk};
use crate::admin_api::state::ApiServer;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_core::auth::{AclEntry, Action, Permissions};
use broker_core::ids::NodeId;
use broker_core::{TopicFilter, TopicName};
use bytes::Bytes;
use quorate_common::admin_types::archive::{
    ArchiveGaps, ArchiveGapsQuery, ArchivedTopicsQuery, ExportQuery, LATEST_MS, PlotQuery, ReadingSelection,
};
use quorate_node::simulation;
use quorate_node::util::tasks::spawn_background;
use quorate_recorder::archive::{ArchiveError, ArchiveReader, RowRange};
use quorate_recorder::export::{self, ExportRequest};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, SystemTime};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Mutex, mpsc};
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout};

const CHUNK_BYTES: usize = 128 << 10;
/// The number of chunks that a query may be ahead of its client.
const CHUNKS_MAX: usize = 4;
/// How long a query waits for another one to end.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a member's request waits for the next chunk, before the response tells it to ask again.
const POLL_TIMEOUT: Duration = Duration::from_secs(5);
/// A query ends if its client does not read for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// A query with the rights of its user.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::admin_api) struct ArchiveQuery {
    kind: QueryKind,
    /// The rules for subscriptions, each with whether it allows, and the decision without a matching rule.
    rules: (Vec<(TopicFilter, bool)>, bool),
    /// The time from which ages count back.
    now: SystemTime,
}

#[derive(Clone, Serialize, Deserialize)]
pub(in crate::admin_api) enum QueryKind {
    Export(ExportQuery),
    Database(ReadingSelection),
    Plot(PlotQuery),
    Topics(ArchivedTopicsQuery),
    Gaps(ArchiveGapsQuery),
}

/// The reason why a query does not start.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::admin_api) enum QueryFailure {
    /// Too many queries are running.
    Busy(String),
    Unavailable(String),
}

/// A chunk in Base64, or none yet.
pub(super) type EncodedChunk = Option<QueryChunk<String>>;

impl ArchiveQuery {
    pub(in crate::admin_api) fn new(kind: QueryKind, permissions: &Permissions, now: SystemTime) -> Self {
        let rules = permissions.rules.iter().filter(|rule| rule.action == Action::Subscribe);
        ArchiveQuery {
            kind,
            rules: (rules.map(|rule| (rule.filter.clone(), rule.allow)).collect(), permissions.otherwise),
            now,
        }
    }

    /// The validated selection and layout, for the file at `path`.
    ///
    /// # Errors
    /// If a parameter is invalid.
    pub(in crate::admin_api) fn request(&self, path: PathBuf) -> Result<ExportRequest, String> {
        let with = |selection| ExportQuery { selection, ..ExportQuery::default() };
        let query = match &self.kind {
            QueryKind::Export(query) => query.clone(),
            QueryKind::Database(selection) => with(selection.clone()),
            QueryKind::Plot(PlotQuery { since, until, .. })
            | QueryKind::Gaps(ArchiveGapsQuery { since, until }) => with(ReadingSelection {
                since: since.clone(),
                until: until.clone(),
                ..ReadingSelection::default()
            }),
            QueryKind::Topics(_) => ExportQuery::default(),
        };
        ExportRequest::new(path, &query, self.now).map_err(|error| error.to_string())
    }

    /// Writes the response to `output`, and returns the warnings.
    fn run(
        &self,
        path: &Path,
        scratch: &ScratchFile,
        output: &mut QueryOutput,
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
        let view = || ArchiveReader::open(path);
        let result = match &self.kind {
            QueryKind::Export(query) => {
                let warnings = export::run_in_node(&request, &is_visible, &mut output, query.terminal);
                Ok(warnings.map_err(|error| error.to_string())?)
            }
            QueryKind::Database(_) => {
                let is_selected = |it: &str| {
                    is_visible(it) && name(it).map_or(request.filters.is_empty(), |it| request.selects(&it))
                };
                let (since_ms, until_ms) =
                    (request.range.since_ms.max(0), request.range.until_ms.min(LATEST_MS + 1));
                let range = RowRange { since_ms, until_ms, after: None };
                let limits = (scratch.bytes_max(), &is_wanted as _);
                let copied = view().and_then(|view| view.copy_to(&scratch.path, range, &is_selected, limits));
                let file = copied.and_then(|()| Ok(File::open(&scratch.path)?));
                let removed = fs::remove_file(&scratch.path);
                // A gap that began during the copy must be reported too.
                let warnings =
                    export::selection_warnings(&request, &is_visible).map_err(|it| it.to_string())?;
                file.and_then(|mut file| Ok(removed.and_then(|()| io::copy(&mut file, &mut output))?))
                    .map(|_| warnings)
            }
            QueryKind::Plot(query) if !is_visible(&query.topic) => {
                return Err("the user may not read this topic".to_owned());
            }
            QueryKind::Plot(query) => {
                let plot = view().and_then(|view| export::plot(&view, query, request.range, &is_wanted));
                plot.and_then(|plot| write_json(&mut output, &plot))
            }
            QueryKind::Topics(ArchivedTopicsQuery { search }) => {
                let topics = view().and_then(|view| view.topics(&|it| it.contains(search) && is_visible(it)));
                topics.and_then(|topics| write_json(&mut output, &topics))
            }
            QueryKind::Gaps(_) => {
                let (since_ms, until_ms) = (request.range.since_ms.max(0), request.range.until_ms);
                let gaps = view().and_then(|view| view.gaps_between(since_ms, until_ms));
                gaps.and_then(|gaps| write_json(&mut output, &ArchiveGaps { gaps }))
            }
        };
        result.and_then(|warnings| Ok(output.flush().map(|()| warnings)?)).map_err(|error| match error {
            ArchiveError::OverBudget => {
                "the node lacks the disk space to prepare this SQLite copy; select fewer readings, or download CSV".to_owned()
            }
            error => format!("cannot read the archive: {error}. If the node is repairing its file, try again later"),
        })
    }
}

fn write_json(output: &mut impl Write, value: &impl Serialize) -> Result<Vec<String>, ArchiveError> {
    Ok(serde_json::to_writer(output, value).map(|()| Vec::new()).map_err(io::Error::from)?)
}

/// The temporary file of one query.
struct ScratchFile {
    path: PathBuf,
    location: ArchiveLocation,
    queries_max: u16,
}

impl ScratchFile {
    fn bytes_max(&self) -> u64 {
        self.location.temporary_bytes_max(self.queries_max)
    }
}

/// The sending end of a query, on its thread.
struct QueryOutput(mpsc::Sender<QueryChunk>);

impl QueryOutput {
    /// Waits until the client has room for `chunk`. A stalled client must not keep its slot for ever.
    fn send(&self, mut chunk: QueryChunk) -> io::Result<()> {
        let mut waited = Duration::ZERO;
        loop {
            match self.0.try_send(chunk) {
                Ok(()) => return Ok(()),
                Err(TrySendError::Full(unsent)) if waited < STALL_TIMEOUT => chunk = unsent,
                Err(_) => return Err(io::ErrorKind::BrokenPipe.into()),
            }
            let delay = (waited / 8).max(Duration::from_micros(200)).min(Duration::from_millis(100));
            std::thread::sleep(delay);
            waited += delay;
        }
    }
}

impl Write for QueryOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part = &bytes[..bytes.len().min(CHUNK_BYTES)];
        self.send(QueryChunk::Data(Bytes::copy_from_slice(part))).map(|()| part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts `query` on this node's copy.
async fn start(server: &ApiServer, query: ArchiveQuery) -> Result<mpsc::Receiver<QueryChunk>, QueryFailure> {
    let (queries, location) = (&server.archive.queries, server.archive.copy.location.clone());
    let queries_max = server.config.archive.queries_max;
    let policy = server
        .archive_policy()
        .ok_or_else(|| QueryFailure::Unavailable("the node has no archive".to_owned()))?;
    let Ok(Ok(slot)) = timeout(QUEUE_TIMEOUT, queries.slots.clone().acquire_owned()).await else {
        return Err(QueryFailure::Busy(format!(
            "the archive at node {} is busy with {queries_max} queries; try again later, or raise \
             `archive.queries_max`",
            server.cluster.own_id()
        )));
    };
    let number = queries.started.replace_with(|number| *number + 1);
    let path = location.path(&policy);
    let scratch = ScratchFile { path: location.download_path(number), location, queries_max };
    // A simulation has one thread, which must not block.
    let (sender, chunks) = mpsc::channel(if simulation::is_active() { 1 << 20 } else { CHUNKS_MAX });
    let work = move || {
        let mut output = QueryOutput(sender);
        let end = query.run(&path, &scratch, &mut output).map_or_else(QueryChunk::Failed, QueryChunk::End);
        drop(slot);
        // The client may have gone.
        _ = output.send(end);
    };
    let spawned = spawn_background("archive-query", work);
    spawned
        .map(|()| chunks)
        .map_err(|error| QueryFailure::Unavailable(format!("cannot start a thread: {error}")))
}

async fn receive(server: &ApiServer, chunks: &mut mpsc::Receiver<QueryChunk>) -> QueryChunk {
    let ended = || {
        QueryChunk::Failed("the client has paused for too long, or the query's thread has failed".to_owned())
    };
    let chunk = chunks.recv().await.unwrap_or_else(ended);
    if matches!(chunk, QueryChunk::Failed(_)) {
        server.archive.copy.is_suspect.set(true);
    }
    chunk
}

#[derive(Serialize, Deserialize)]
pub(super) struct StartQuery(u64, ArchiveQuery);

impl StartQuery {
    pub(super) async fn run(self, server: &ApiServer) -> Result<Result<(), QueryFailure>, String> {
        Ok(start(server, self.1).await.map(|chunks| {
            let forwarded = Rc::new(Mutex::new(ChunkBuffer { chunks, last: None }));
            server.archive.queries.forwarded.borrow_mut().insert(self.0, (Instant::now(), forwarded));
        }))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct ReadQuery {
    id: u64,
    number: u64,
}

impl ReadQuery {
    pub(super) async fn run(self, server: &ApiServer) -> Result<EncodedChunk, String> {
        let found =
            server.archive.queries.forwarded.borrow_mut().get_mut(&self.id).map(|(read_at, forwarded)| {
                *read_at = Instant::now();
                forwarded.clone()
            });
        let found = found
            .ok_or("the query has ended, because its node restarted or its client paused for too long")?;
        let mut forwarded = found.lock().await;
        if forwarded.last.as_ref().map_or(0, |(number, _)| number + 1) == self.number {
            let Ok(chunk) = timeout(POLL_TIMEOUT, receive(server, &mut forwarded.chunks)).await else {
                return Ok(None);
            };
            forwarded.last = Some((self.number, chunk));
        }
        match forwarded
            .last
            .clone()
            .filter(|(number, _)| *number == self.number)
            .ok_or("a chunk was skipped")?
            .1
        {
            QueryChunk::Data(bytes) => Ok(Some(QueryChunk::Data(STANDARD.encode(bytes)))),
            QueryChunk::End(warnings) => Ok(Some(QueryChunk::End(warnings))),
            QueryChunk::Failed(error) => Ok(Some(QueryChunk::Failed(error))),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct CancelQuery(u64);

impl CancelQuery {
    pub(super) async fn run(self, server: &ApiServer) -> Result<(), String> {
        server.archive.queries.forwarded.borrow_mut().remove(&self.0);
        Ok(())
    }
}

/// The output of a query at any member. Dropping it ends the query.
pub(super) struct QueryStream {
    server: Rc<ApiServer>,
    source: QuerySource,
}

enum QuerySource {
    Own(mpsc::Receiver<QueryChunk>),
    Member(NodeId, ReadQuery),
}

impl QueryStream {
    pub(super) async fn start(
        server: Rc<ApiServer>,
        node: NodeId,
        query: ArchiveQuery,
    ) -> Result<Self, QueryFailure> {
        if node == server.cluster.own_id() {
            return Ok(QueryStream { source: QuerySource::Own(start(&server, query).await?), server });
        }
        let unavailable = |error| QueryFailure::Unavailable(format!("node {node} cannot answer: {error}"));
        let id = super::random_u64().map_err(unavailable)?;
        server.cluster.call_one(node, &StartQuery(id, query), CALL_TIMEOUT).await.map_err(unavailable)??;
        Ok(QueryStream { source: QuerySource::Member(node, ReadQuery { id, number: 0 }), server })
    }

    /// The next chunk. Only data is followed by another one.
    pub(super) async fn next(&mut self) -> QueryChunk {
        let (node, read) = match &mut self.source {
            QuerySource::Own(chunks) => return receive(&self.server, chunks).await,
            QuerySource::Member(node, read) => (*node, read),
        };
        loop {
            let chunk = match self.server.cluster.call_one(node, &*read, CALL_TIMEOUT).await {
                Ok(None) => continue,
                Ok(Some(QueryChunk::Data(text))) => {
                    STANDARD.decode(text).map(|it| QueryChunk::Data(it.into())).map_err(|it| it.to_string())
                }
                Ok(Some(QueryChunk::End(warnings))) => Ok(QueryChunk::End(warnings)),
                Ok(Some(QueryChunk::Failed(error))) | Err(error) => Err(error),
            };
            read.number += 1;
            return chunk.unwrap_or_else(|error| QueryChunk::Failed(format!("node {node}: {error}")));
        }
    }
}

impl Drop for QueryStream {
    fn drop(&mut self) {
        if let QuerySource::Member(node, ReadQuery { id, .. }) = self.source {
            // No task can be spawned here, because the runtime may be shutting down.
            self.server.archive.queries.abandoned.borrow_mut().push((node, id));
            self.server.archive.changed.notify_waiters();
        }
    }
}

/// Tells the members of the forwarded queries that have ended here.
pub(super) async fn cancel_abandoned(server: Rc<ApiServer>) {
    loop {
        for (node, id) in server.archive.queries.abandoned.take() {
            let server = server.clone();
            spawn_local(async move { server.cluster.call_one(node, &CancelQuery(id), CALL_TIMEOUT).await });
        }
        server.archive.wait(super::TICK).await;
    }
}
