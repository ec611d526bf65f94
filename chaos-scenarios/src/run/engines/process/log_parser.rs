//! Parses a node's JSON log back into the events that the core emitted.
//!
//! A line appears a moment after the event that it reports. Lines about links are written at most
//! once a second for each member.

use broker_core::event::{DropReason, Event, SessionEnd};
use broker_core::ids::{ConnId, Lsn, NodeId, ShardId};
use broker_core::membership::IdentityMismatch;
use bytes::Bytes;
use bytestring::ByteString;
use serde_json::Value;
use sim::history::EventKind;

/// A line that is not a log record, such as a panic message.
#[derive(Debug)]
pub(super) struct NotALogRecord;

/// Parses a line of `node`'s JSON log. Returns `None` if the history has no use for the line.
pub(super) fn read(node: NodeId, line: &str) -> Result<Option<EventKind>, NotALogRecord> {
    let value: Value = serde_json::from_str(line).map_err(|_| NotALogRecord)?;
    Ok(LogFields(&value).kind(node))
}

struct LogFields<'a>(&'a Value);

impl LogFields<'_> {
    fn kind(&self, node: NodeId) -> Option<EventKind> {
        let message = self.text("message")?;
        if message == "linked with a member" {
            return Some(EventKind::PeerUp { node, peer: self.node("peer")? });
        }
        if message.starts_with("lost the link with a member") {
            return Some(EventKind::PeerDown { node, peer: self.node("peer")? });
        }
        self.event(message).map(|event| EventKind::Broker { node, event })
    }

    fn event(&self, message: &str) -> Option<Event> {
        Some(match message {
            "recovered the state from the write-ahead log" => Event::Recovered {
                entries: self.number("entries")?,
                last: Lsn(self.number("last")?),
                sessions: self.number("sessions")?,
                messages: self.number("messages")?,
            },
            "client connected" => Event::Connected {
                conn: ConnId(self.number("conn")?),
                client_id: self.text("client")?.into(),
                protocol: u8::try_from(self.number("protocol")?).ok()?,
                session_present: self.0.get("session_present")?.as_bool()?,
            },
            "message dropped" => Event::Dropped {
                client_id: Some(ByteString::from(self.text("client")?)).filter(|client| !client.is_empty()),
                topic: self.text("topic")?.into(),
                // A payload begins with the tag that identifies the message, so the logged prefix is enough.
                payload: Bytes::copy_from_slice(self.text("begins")?.as_bytes()),
                reason: drop_reason(self.text("reason")?)?,
            },
            "session ended" => Event::SessionEnded {
                client_id: self.text("client")?.into(),
                why: session_end(self.text("why")?)?,
            },
            "will message published" => Event::WillSent { client_id: self.text("client")?.into() },
            "late will superseded by a newer retained message" => Event::WillSuperseded {
                client_id: self.text("client")?.into(),
                topic: self.text("topic")?.into(),
                payload: Bytes::copy_from_slice(self.text("begins")?.as_bytes()),
            },
            "became the shard leader" => Event::Leading { shard: self.shard()?, term: self.number("term")? },
            "transferring shard leadership" => {
                Event::HandingOver { shard: self.shard()?, to: self.node("to")? }
            }
            "added a shard replica to this node" => Event::ReplicaBegun { shard: self.shard()? },
            "the disk has free space again; writes are accepted" => Event::DiskSpaceRecovered,
            full if full.starts_with("the disk is full") => Event::DiskFull,
            "removed a shard replica from this node" => Event::ReplicaGivenUp { shard: self.shard()? },
            "installed a shard snapshot from the leader" => {
                Event::StateTaken { shard: self.shard()?, from: self.node("from")? }
            }
            "starting a snapshot" => Event::Snapshot { upto: Lsn(self.number("upto")?) },
            dropped if dropped.starts_with("gateway dropped") => {
                Event::GatewayDropped { shard: self.shard()?, node: self.node("gateway")? }
            }
            refused if refused.starts_with("refused the node that claims to be member") => {
                let all = [IdentityMismatch::OtherFolder, IdentityMismatch::OlderFolder];
                let why = all.into_iter().find(|why| refused.contains(&why.to_string()))?;
                Event::PeerIdentityRefused { peer: self.node("peer")?, why }
            }
            _ => return None,
        })
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str()
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.0.get(name)?.as_u64()
    }

    fn node(&self, name: &str) -> Option<NodeId> {
        self.number(name).and_then(|number| u32::try_from(number).ok()).map(NodeId)
    }

    fn shard(&self) -> Option<ShardId> {
        self.number("shard").and_then(|number| u16::try_from(number).ok()).map(ShardId)
    }
}

fn drop_reason(name: &str) -> Option<DropReason> {
    DropReason::ALL.into_iter().find(|reason| format!("{reason:?}") == name)
}

fn session_end(name: &str) -> Option<SessionEnd> {
    let all =
        [SessionEnd::Expired, SessionEnd::CleanStart, SessionEnd::ConnectionClosed, SessionEnd::Deleted];
    all.into_iter().find(|why| format!("{why:?}") == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_core::time::Instant;
    use quorate_node::observability::log::EventLog;
    use std::io::{self, Write};
    use std::sync::{Arc, Mutex};

    /// An in-memory log writer.
    #[derive(Clone, Default)]
    struct CapturedLog(Arc<Mutex<Vec<u8>>>);

    impl Write for CapturedLog {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().expect("the lock is not poisoned").write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn logged_events_round_trip() {
        let (shard, node) = (ShardId(3), NodeId(2));
        let dropped = |client_id: Option<&str>, reason| Event::Dropped {
            client_id: client_id.map(Into::into),
            topic: "a/\"b\"".into(),
            payload: Bytes::from_static(b"p3.17|xx"),
            reason,
        };
        let events = [
            Event::Recovered { entries: 1, last: Lsn(2), sessions: 3, messages: 4 },
            Event::Connected { conn: ConnId(7), client_id: "c".into(), protocol: 5, session_present: true },
            dropped(Some("c"), DropReason::QueueFull),
            dropped(None, DropReason::RetainedFull),
            Event::SessionEnded { client_id: "c".into(), why: SessionEnd::Expired },
            Event::WillSent { client_id: "c".into() },
            Event::WillSuperseded { client_id: "c".into(), topic: "t".into(), payload: "p3.17|xx".into() },
            Event::Leading { shard, term: 9 },
            Event::HandingOver { shard, to: node },
            Event::GatewayDropped { shard, node },
            Event::ReplicaBegun { shard },
            Event::ReplicaGivenUp { shard },
            Event::StateTaken { shard, from: node },
            Event::Snapshot { upto: Lsn(5) },
            Event::PeerIdentityRefused { peer: node, why: IdentityMismatch::OlderFolder },
            Event::DiskFull,
            Event::DiskSpaceRecovered,
        ];
        let captured = CapturedLog::default();
        let writer = captured.clone();
        let log = tracing_subscriber::fmt().with_max_level(tracing::Level::DEBUG).json().flatten_event(true);
        let log = log.with_writer(move || writer.clone()).finish();
        tracing::subscriber::with_default(log, || {
            let mut log = EventLog::default();
            events.iter().for_each(|event| log.write(Instant::ZERO, event));
        });
        let text =
            String::from_utf8(captured.0.lock().expect("the lock is not poisoned").clone()).expect("JSON");
        let parsed = text.lines().map(|line| match read(node, line) {
            Ok(Some(EventKind::Broker { event, .. })) => event,
            other => panic!("{line} is {other:?}"),
        });
        assert_eq!(parsed.collect::<Vec<_>>(), events);
    }

    #[test]
    fn panic_output_is_not_a_log_record() {
        assert!(matches!(read(NodeId(1), "thread 'main' panicked at src/x.rs:1:1:"), Err(NotALogRecord)));
        assert!(matches!(read(NodeId(1), r#"{"message":"stopping","signal":"SIGTERM"}"#), Ok(None)));
    }
}
