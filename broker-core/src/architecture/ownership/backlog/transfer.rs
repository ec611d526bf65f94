//! Fetches segments from other replicas: for a received snapshot, and to replace damaged files.
//!
//! Each shard has one request in flight, so a transfer delays neither the link nor the disk for long.

use super::BacklogStorage;
use crate::architecture::ownership::OwnershipNode;
use crate::architecture::ownership::peer::frame::{Frame, Frames, OutgoingFrame, SegmentFrame};
use crate::base::collect::CollectBTree as _;
use crate::base::ids::{LogIndex, NodeId, ShardId};
use crate::base::time::{Duration, Instant};
use crate::raft::RaftRole;
use crate::shard::ShardSet;
use crate::wal::message_files::SegmentId;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The time after which a segment is requested from another peer. A late response is still used.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after all peers have failed to supply a segment.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number and total size of the segment files that one shard requests at a time.
const WINDOW_FILES: usize = 16;
const WINDOW_BYTES: u64 = 1 << 20;

#[derive(Default)]
pub(crate) struct SegmentTransfers {
    downloads: BTreeMap<ShardId, Download>,
    /// The peers that wait for a file to be read.
    uploads: BTreeMap<SegmentId, BTreeSet<NodeId>>,
}

#[derive(Default)]
struct Download {
    /// The index of the snapshot whose segments are `wanted`. `None` during a repair.
    snapshot: Option<LogIndex>,
    wanted: BTreeSet<SegmentId>,
    obsolete: BTreeSet<SegmentId>,
    /// The segments that a new leader lacks. If no other peer supplies them, the snapshot is installed
    /// without them, and they are repaired afterwards, if still needed.
    postponed: BTreeSet<SegmentId>,
    /// The peer that is being asked for the `postponed` segments.
    fallback: Option<NodeId>,
    /// The peers that have been asked for the `postponed` segments.
    asked: BTreeSet<NodeId>,
    /// The requests in flight.
    in_flight: BTreeSet<SegmentId>,
    /// The peer that has received these requests, and the time limit for its next response.
    source: Option<(NodeId, Instant)>,
    /// The number of failed requests, which selects the next peer and segment.
    failures: usize,
    /// The last seen pair of assignment epoch and damaged file count, and the value of `failures` when that
    /// pair last changed.
    unrepaired: ((u64, usize), usize),
    /// The earliest time of the next request.
    next_at: Instant,
}

impl SegmentTransfers {
    pub(super) fn has_downloads(&self) -> bool {
        !self.downloads.is_empty()
    }

    /// Whether a peer with a newer state has reported that the segment is no longer needed.
    pub(super) fn is_obsolete(&self, id: SegmentId) -> bool {
        self.downloads.get(&id.shard).is_some_and(|download| download.obsolete.contains(&id))
    }

    pub(super) fn on_file_read(&mut self, id: SegmentId, bytes: Option<&Bytes>, out: &mut Frames) {
        for to in self.uploads.remove(&id).into_iter().flatten() {
            let frame = bytes.map_or_else(|| damaged_copy(id), |bytes| SegmentFrame::File(id, bytes.clone()));
            send(to, frame, out);
        }
    }
}

impl BacklogStorage {
    /// Extends the timeout of all downloads from `from`, because a part of a file has arrived from that peer.
    /// The peer sends files one after another, so the other responses wait behind this file.
    pub(crate) fn extend_deadlines(&mut self, from: NodeId, now: Instant) {
        let sources = self.transfers.downloads.values_mut().filter_map(|download| download.source.as_mut());
        sources.filter(|(peer, _)| *peer == from).for_each(|(_, until)| *until = now + FETCH_TIMEOUT);
    }
}

impl OwnershipNode {
    pub(crate) fn on_segment_frame(
        &mut self,
        from: NodeId,
        frame: SegmentFrame,
        now: Instant,
        out: &mut Frames,
    ) {
        let id = match frame {
            SegmentFrame::Fetch(id, index) => return self.on_fetch(from, id, index, out),
            SegmentFrame::File(id, _) | SegmentFrame::Obsolete(id) | SegmentFrame::Unavailable(id) => id,
        };
        let fits = self.has_space_for_segment(id);
        let group = self.replicas.get(id.shard).map(|replica| replica.group());
        let is_new_leader = group.is_some_and(|group| group.has_snapshot_before_term_of(from));
        let Some(download) = self.backlog.transfers.downloads.get_mut(&id.shard) else { return };
        let is_awaited =
            download.source.is_some_and(|(peer, _)| peer == from) && download.in_flight.remove(&id);
        if is_awaited {
            download.source = Some((from, now + FETCH_TIMEOUT));
        }
        match frame {
            _ if !download.wanted.contains(&id) => {}
            SegmentFrame::File(_, bytes) if fits && id.whole().matches(&bytes) => {
                marker!(MessageSegmentFetched);
                self.backlog.files.write(id, bytes);
            }
            SegmentFrame::Obsolete(_) => {
                download.wanted.remove(&id);
                download.obsolete.insert(id);
            }
            // A postponed segment may be obsolete, so wait neither for an intact copy nor for disk space.
            _ if download.fallback == Some(from) => {
                download.wanted.remove(&id);
            }
            SegmentFrame::File(_, bytes) if !fits && !bytes.is_empty() => {
                download.next_at = now + RETRY_INTERVAL;
                if download.snapshot.is_some() {
                    self.report_stalled(id.shard);
                }
            }
            // The leader may have deleted the file because of an entry that it no longer knows to be
            // committed. To commit that entry again, it may need this replica, so waiting could deadlock.
            SegmentFrame::Unavailable(_) if is_new_leader && download.fallback.is_none() => {
                download.wanted.remove(&id);
                download.postponed.insert(id);
                download.asked = BTreeSet::from([from]);
            }
            _ if is_awaited => {
                download.in_flight.clear();
                download.failures += 1;
                if download.failures.is_multiple_of(self.peers.up().len()) {
                    download.next_at = now + RETRY_INTERVAL;
                }
            }
            _ => {}
        }
    }

    /// Whether this leader has verified its files of `shard` for the assignment `epoch`, and has repaired
    /// those that a linked member can supply. Until then, a former replica may hold the only intact copy.
    pub(crate) fn has_verified_segments(&mut self, shard: ShardId, epoch: u64) -> bool {
        let Some(replica) = self.replicas.get(shard) else { return false };
        let is_read = self.backlog.files.verify(shard, epoch, replica.state.segments());
        let damaged = self.backlog.files.damaged().filter(|id| id.shard == shard).count();
        let Some(download) = self.backlog.transfers.downloads.get_mut(&shard) else {
            return is_read && damaged == 0;
        };
        // Count failed downloads afresh when the epoch or the number of damaged files changes. Only repeated
        // failures without progress show that no peer can repair the files.
        if download.unrepaired.0 != (epoch, damaged) {
            download.unrepaired = ((epoch, damaged), download.failures);
        }
        is_read
            && (damaged == 0
                || download.failures - download.unrepaired.1 >= self.peers.up().len() * (damaged + 1))
    }

    /// Whether segment `id` fits on the disk. It may use half of the disk's reserve if it replaces a damaged
    /// file, or if the shard needs this replica for a quorum.
    fn has_space_for_segment(&self, id: SegmentId) -> bool {
        let is_urgent =
            self.backlog.files.damaged().any(|damaged| damaged == id) || self.is_needed_for_quorum(id.shard);
        let space = self.disk_quota.space();
        let free_bytes =
            if is_urgent { space.bytes.saturating_sub(space.reserve / 2) } else { space.unreserved() };
        self.backlog.files.can_write(id, free_bytes)
    }

    fn on_fetch(&mut self, from: NodeId, id: SegmentId, index: LogIndex, out: &mut Frames) {
        let replica = self.replicas.get(id.shard).filter(|_| self.recovery.is_none());
        let Some(replica) = replica else { return send(from, SegmentFrame::Unavailable(id), out) };
        let segments = replica.state.segments();
        if segments.get(id).is_none() && replica.group().has_reached(index) {
            send(from, SegmentFrame::Obsolete(id), out);
        } else if let Some(bytes) = segments.read_unwritten(id.whole()) {
            send(from, SegmentFrame::File(id, bytes), out);
        } else if self.backlog.files.has(id) {
            self.backlog.transfers.uploads.entry(id).or_default().insert(from);
            self.backlog.files.read(id.whole());
        } else if self.backlog.files.is_unreadable(id) {
            send(from, damaged_copy(id), out);
        } else {
            self.on_fetch_of_missing_file(from, id, out);
        }
    }

    /// Answers `Unavailable`, except for a file that this leader has lost. The follower must wait for that
    /// file, as for a [damaged one](damaged_copy).
    fn on_fetch_of_missing_file(&mut self, from: NodeId, id: SegmentId, out: &mut Frames) {
        let is_lost =
            self.replicas.get_mut_untracked(id.shard).is_some_and(|replica| replica.is_segment_live(id));
        if is_lost {
            // The failed read answers the follower, and raises the alert.
            self.backlog.transfers.uploads.entry(id).or_default().insert(from);
            self.backlog.files.read(id.whole());
        } else {
            send(from, SegmentFrame::Unavailable(id), out);
        }
    }

    /// Starts, continues and finishes downloads. Returns true if a Raft group has work.
    pub(super) fn advance_transfers(&mut self, is_sweep: bool, now: Instant, out: &mut Frames) -> bool {
        let downloads = &mut self.backlog.transfers.downloads;
        if is_sweep {
            let deferred =
                self.replicas.iter().filter(|(_, replica)| replica.group().deferred_snapshot().is_some());
            let damaged = self.backlog.files.damaged().map(|id| id.shard);
            for shard in deferred.map(|(shard, _)| shard).chain(damaged) {
                downloads.entry(shard).or_default();
            }
        }
        if downloads.is_empty() {
            return false;
        }
        downloads.retain(|shard, _| self.replicas.contains(*shard));
        let shards: ShardSet = downloads.keys().copied().collect();
        shards
            .iter()
            .fold(false, |has_work, shard| self.advance_download(shard, is_sweep, now, out) | has_work)
    }

    fn advance_download(&mut self, shard: ShardId, is_sweep: bool, now: Instant, out: &mut Frames) -> bool {
        let Some(mut download) = self.backlog.transfers.downloads.remove(&shard) else { return false };
        self.update_wanted(shard, &mut download, is_sweep);
        self.request_segments(shard, &mut download, now, out);
        let has_snapshot = download.snapshot.is_some();
        let is_complete = download.wanted.is_empty() && download.fallback.is_none();
        if has_snapshot || self.backlog.files.damaged().any(|id| id.shard == shard) {
            self.backlog.transfers.downloads.insert(shard, download);
        }
        if has_snapshot && is_complete && !self.deferred_snapshot_fits(shard) {
            // The leader sends a new snapshot when the transfer times out.
            self.replicas
                .get_mut(shard)
                .into_iter()
                .for_each(|replica| replica.group_mut().discard_deferred_snapshot());
            self.report_stalled(shard);
            return false;
        }
        let bytes = self.replicas.get(shard).map_or(0, |replica| replica.group().deferred_snapshot_bytes());
        let installs = has_snapshot && is_complete && self.take_disk_space(bytes);
        let has_work = installs || (has_snapshot && is_sweep);
        if has_work && let Some(replica) = self.replicas.get_mut(shard) {
            let group = replica.group_mut();
            if installs { group.install_deferred_snapshot() } else { group.extend_snapshot_transfer() }
        }
        has_work
    }

    fn update_wanted(&self, shard: ShardId, download: &mut Download, is_sweep: bool) {
        let Some(replica) = self.replicas.get(shard) else { return };
        let (files, deferred) = (&self.backlog.files, replica.group().deferred_snapshot());
        let Download { snapshot, wanted, obsolete, postponed, fallback, asked, in_flight, .. } = download;
        while wanted.first().is_some_and(|id| files.has(*id)) {
            wanted.pop_first();
        }
        let index = deferred.map(|(index, _)| index);
        if *snapshot != index {
            postponed.clear();
        }
        // Check all segments again before installing the snapshot: files may have been lost meanwhile.
        if std::mem::replace(snapshot, index) != index || wanted.is_empty() || (is_sweep && index.is_none()) {
            *wanted = match deferred {
                Some((_, segments)) => segments.iter().copied().filter(|id| !files.has(*id)).collect_btree(),
                None => {
                    files.damaged().filter(|id| replica.state.segments().get(*id).is_some()).collect_btree()
                }
            };
            wanted.retain(|id| !obsolete.contains(id) && !postponed.contains(id));
            *fallback = None;
        }
        // The leader may just have lost its copy, so ask each other peer once before installing the snapshot.
        if wanted.is_empty() {
            postponed.retain(|id| !files.has(*id) && !obsolete.contains(id));
            if !postponed.is_empty()
                && let Some(&peer) = self.peers.up().iter().find(|peer| !asked.contains(*peer))
            {
                asked.insert(peer);
                *fallback = Some(peer);
                wanted.clone_from(postponed);
                in_flight.clear();
            }
        }
    }

    fn request_segments(&self, shard: ShardId, download: &mut Download, now: Instant, out: &mut Frames) {
        let has_failed = download.source.is_some_and(|(peer, until)| now >= until || !self.peers.is_up(peer));
        if has_failed && !std::mem::take(&mut download.in_flight).is_empty() {
            download.failures += 1;
            if download.fallback.is_some() {
                // Give up on this peer. `update_wanted` selects the next one.
                download.wanted.clear();
            }
        }
        let Some(replica) = self.replicas.get(shard).filter(|_| now >= download.next_at) else { return };
        let (files, group) = (&self.backlog.files, replica.group());
        let leader = if let RaftRole::Follower { leader, .. } = group.role() { leader } else { None };
        let mut peers: Vec<NodeId> = self.peers.up().iter().copied().collect();
        peers.sort_by_key(|peer| Some(*peer) != leader);
        let Some(round) = download.failures.checked_div(peers.len()) else { return };
        // Each round skips one more segment, so a segment without any intact copy does not block the others.
        let missing = download.wanted.iter().filter(|id| !files.has(**id) && !files.is_writing(**id));
        let next = missing
            .cycle()
            .skip(round % download.wanted.len().max(1))
            .take(threshold!(FetchFiles, WINDOW_FILES));
        if download.in_flight.is_empty() {
            let peer = download.fallback.unwrap_or(peers[download.failures % peers.len()]);
            download.source = Some((peer, now + FETCH_TIMEOUT));
        }
        // Request segments even without disk space: the peer may reply that they are no longer needed.
        let Some((to, _)) = download.source.filter(|_| !files.is_busy()) else { return };
        for &id in next {
            let bytes: u64 = download.in_flight.iter().map(|id| u64::from(id.len)).sum();
            if download.in_flight.len() >= threshold!(FetchFiles, WINDOW_FILES) || bytes >= WINDOW_BYTES {
                return;
            }
            if download.in_flight.insert(id) {
                send(to, SegmentFrame::Fetch(id, download.snapshot.unwrap_or(group.applied())), out);
            }
        }
    }
}

/// The response for a file that cannot be read. It fails the requester's checksum, in every version.
///
/// `Unavailable` would let a new leader's follower install its snapshot without the file. The two could then
/// commit and compact past a third replica, whose log may be the last source of the segment.
fn damaged_copy(id: SegmentId) -> SegmentFrame {
    SegmentFrame::File(id, Bytes::new())
}

fn send(to: NodeId, frame: SegmentFrame, out: &mut Frames) {
    out.push(OutgoingFrame { to, frame: Frame::Segment(Box::new(frame)) });
}
