//! Changes to a history.

use broker_core::ids::ConnId;
use chaos_checkers::model::{Delivery, Model, RecordIndex, SessionLifetime};
use sim::history::{EventKind, History, Packet, Record, SocketTimes};
use std::collections::{BTreeMap, BTreeSet};

/// Removals and insertions, by the indexes of the original records.
#[derive(Default)]
pub(super) struct HistoryEdit {
    removed: BTreeSet<RecordIndex>,
    inserted: BTreeMap<RecordIndex, Vec<EventKind>>,
}

impl HistoryEdit {
    pub(super) fn remove(&mut self, index: RecordIndex) {
        self.removed.insert(index);
    }

    /// Inserts an event before the record `index`, with the time of that record.
    pub(super) fn insert(&mut self, index: RecordIndex, event: EventKind) {
        self.inserted.entry(index).or_default().push(event);
    }

    pub(super) fn replace(&mut self, index: RecordIndex, event: EventKind) {
        self.remove(index);
        self.insert(index, event);
    }

    /// Changes the simulator's record of the node's end of `conn`.
    pub(super) fn change_socket(
        &mut self,
        model: &Model<'_>,
        conn: ConnId,
        change: impl FnOnce(&mut SocketTimes),
    ) {
        let mut records = model.history.records.iter().enumerate().rev();
        let found = records.find_map(|(index, record)| match &record.kind {
            EventKind::Sockets(sockets) => Some((index, sockets.clone())),
            _ => None,
        });
        let (index, mut sockets) = found.expect("the simulator records the sockets");
        change(sockets.entry(conn).or_default());
        self.replace(index, EventKind::Sockets(sockets));
    }

    /// Removes the selected deliveries of a session, and the acknowledgements of their exchanges.
    pub(super) fn remove_deliveries(
        &mut self,
        model: &Model<'_>,
        session: &SessionLifetime<'_>,
        is_selected: impl Fn(&Delivery<'_>) -> bool,
    ) {
        let selected = model.deliveries_of(session.no).iter().filter(|delivery| is_selected(delivery));
        let selected: BTreeSet<RecordIndex> = selected.map(|delivery| delivery.index).collect();
        let Some(first) = selected.first() else { return };
        let indexes = session.conns.iter().flat_map(|conn| &model.conns[conn].indexes);
        let mut indexes: Vec<RecordIndex> = indexes.filter(|index| *index >= first).copied().collect();
        indexes.sort_unstable();
        let mut packet_ids = BTreeSet::new();
        for index in indexes {
            match &model.record(index).kind {
                EventKind::Received { packet: Packet::Publish(publish), .. } if selected.contains(&index) => {
                    packet_ids.insert(publish.id);
                    self.remove(index);
                }
                EventKind::Received { packet: Packet::Publish(publish), .. } => {
                    _ = packet_ids.remove(&publish.id);
                }
                EventKind::Sent {
                    packet: Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubComp(ack),
                    ..
                }
                | EventKind::Received { packet: Packet::PubRel(ack), .. }
                    if packet_ids.contains(&ack.id) =>
                {
                    self.remove(index);
                }
                _ => {}
            }
        }
    }

    pub(super) fn apply(&self, original: &History) -> History {
        let changed: BTreeSet<&RecordIndex> = self.removed.iter().chain(self.inserted.keys()).collect();
        let (mut records, mut next) = (Vec::with_capacity(original.records.len()), 0);
        for &index in changed {
            records.extend_from_slice(&original.records[next..index]);
            let (at, events) = (original.records[index].at, self.inserted.get(&index).into_iter().flatten());
            records.extend(events.map(|kind| Record { at, kind: kind.clone() }));
            next = index + usize::from(self.removed.contains(&index));
        }
        records.extend_from_slice(&original.records[next..]);
        History { records }
    }
}
