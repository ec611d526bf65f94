//! Adds a core's inputs, its events and the outputs of its archive to the trace of the run.

use crate::context::SimContext;
use broker_core::Input;
use broker_core::event::Event;
use broker_core::internal::archive::{ArchiveInput, ArchiveOutput, ReadJob, StoreJob, WriteJob};

pub(super) fn trace_event(context: &mut SimContext, index: u64, event: &Event) {
    match event {
        // Avoids `Debug` formatting for `Durable`, which is frequent, and `Dropped`, which is long.
        Event::Durable { write } => context.trace("durable", &[index, write.0], b""),
        Event::Dropped { reason, payload, .. } => context.trace("dropped", &[index, *reason as u64], payload),
        Event::Locked { payload, .. } => context.trace("locked", &[index], payload),
        event => context.trace("event", &[index], format!("{event:?}").as_bytes()),
    }
}

pub(super) fn trace_input(context: &mut SimContext, index: u64, input: &Input) {
    match input {
        Input::Wake => context.trace("wake", &[index], b""),
        Input::ClientOpened { conn, .. } => context.trace("opened", &[index, conn.0], b""),
        Input::ClientBytes { conn, bytes } => context.trace("bytes", &[index, conn.0], bytes),
        Input::ClientSent { conn, bytes } => context.trace("sent", &[index, conn.0, *bytes as u64], b""),
        Input::ClientClosed { conn } => context.trace("closed", &[index, conn.0], b""),
        Input::Authenticated { conn, .. } => context.trace("authenticated", &[index, conn.0], b""),
        Input::PeerUp { peer } => context.trace("peer up", &[index, peer.0.into()], b""),
        Input::PeerFrame { peer, frame } => context.trace("frame", &[index, peer.0.into()], frame),
        Input::PeerDown { peer } => context.trace("peer down", &[index, peer.0.into()], b""),
        Input::Persisted { write } => context.trace("persisted", &[index, write.0], b""),
        Input::SnapshotStored { upto } => context.trace("snapshot stored", &[index, upto.0], b""),
        Input::ChangeMembers { request, .. } => context.trace("change members", &[index, *request], b""),
        Input::Shutdown => context.trace("shutdown", &[index], b""),
        Input::Archive(input) => match &**input {
            ArchiveInput::Start(_) => context.trace("archive start", &[index], b""),
            ArchiveInput::JobDone(id, result) => {
                context.trace("archive job done", &[index, *id, result.is_ok().into()], b"");
            }
            ArchiveInput::Request(number, _) => context.trace("archive request", &[index, *number], b""),
            ArchiveInput::CancelQuery(number) => context.trace("archive cancel", &[index, *number], b""),
        },
    }
}

pub(super) fn trace_archive_output(context: &mut SimContext, index: u64, output: &ArchiveOutput) {
    match output {
        ArchiveOutput::Job(id, job) => {
            let (kind, rows) = match job {
                StoreJob::Open(_) => ("archive open", 0),
                StoreJob::Write(WriteJob::Append { rows, .. }) => ("archive append", rows.len()),
                StoreJob::Write(WriteJob::Insert { rows, .. }) => ("archive insert", rows.len()),
                StoreJob::Write(WriteJob::Purge { .. }) => ("archive purge", 0),
                StoreJob::Write(_) => ("archive write", 0),
                StoreJob::Read(ReadJob::Verify(_)) => ("archive verify", 0),
                StoreJob::Read(_) => ("archive read", 0),
            };
            context.trace(kind, &[index, *id, rows as u64], b"");
        }
        ArchiveOutput::Response(number, result) => {
            context.trace("archive response", &[index, *number, result.is_ok().into()], b"");
        }
        ArchiveOutput::EraseLog => context.trace("archive erase log", &[index], b""),
        ArchiveOutput::QueueDeleted { holder, messages } => {
            context.trace("archive queue deleted", &[index, holder.0.into(), *messages], b"");
        }
    }
}
