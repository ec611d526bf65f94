use super::{Bytes, Frame, FrameReassembly, Instant, LinkFrame, LinkLane, LinkSender, ShardId};
use crate::architecture::ownership::peer::frame::tests::check_golden_frames;
use crate::base::feature_level::FeatureLevel;
use crate::base::rng::Rng;
use crate::membership::ShardMap;
use std::collections::{BTreeMap, VecDeque};

const LANES: [LinkLane; 4] = [
    LinkLane::Log(ShardId(0)),
    LinkLane::ToLeader(ShardId(0)),
    LinkLane::FromLeader(ShardId(0)),
    LinkLane::Files,
];

/// A sender and its peer. The first byte of a test frame is the index of its lane, which no version byte is.
#[derive(Default)]
struct LinkPair {
    sender: LinkSender,
    wire: VecDeque<Bytes>,
    reassembly: FrameReassembly,
    received: Vec<Bytes>,
}

impl LinkPair {
    fn send(&mut self, frame: &Bytes, is_unique: bool) {
        let out = &mut |bytes| self.wire.push_back(bytes);
        self.sender.send(LANES[usize::from(frame[0])], frame.clone(), is_unique, Instant::ZERO, out);
    }

    fn deliver(&mut self, count: usize) {
        for _ in 0..count {
            let Some(bytes) = self.wire.pop_front() else { return };
            match Frame::decode(FeatureLevel::NEWEST, &bytes) {
                Ok(Frame::Link(LinkFrame::Chunk { lane, is_last, bytes })) => {
                    self.received.extend(self.reassembly.add(lane, bytes, is_last).expect("a valid chunk"));
                }
                Ok(Frame::Link(LinkFrame::AckRequest(offset))) => {
                    assert!(
                        self.sender.on_ack(offset, Instant::ZERO, &mut |bytes| self.wire.push_back(bytes))
                    );
                }
                _ => self.received.push(bytes),
            }
        }
    }
}

fn frame(lane: u8, bytes: usize) -> Bytes {
    std::iter::once(lane).chain((1..bytes).map(|index| (index % 251) as u8)).collect()
}

#[test]
fn frames_arrive_whole_and_in_the_order_of_their_lane() {
    let by_lane = |frames: &[Bytes]| {
        let mut lanes: BTreeMap<u8, Vec<Bytes>> = BTreeMap::new();
        frames.iter().for_each(|frame| lanes.entry(frame[0]).or_default().push(frame.clone()));
        lanes
    };
    for seed in 0..20 {
        let (mut rng, mut pair, mut sent) = (Rng::from_seed(seed), LinkPair::default(), Vec::new());
        for _ in 0..40 {
            let bytes_max = *rng.pick(&[10, 20_000, 200_000]);
            sent.push(frame(rng.below(3) as u8, rng.between(1, bytes_max) as usize));
            pair.send(&sent[sent.len() - 1], false);
            pair.deliver(rng.below(3) as usize);
        }
        pair.deliver(usize::MAX);
        assert!(by_lane(&pair.received) == by_lane(&sent), "seed {seed}");
        assert_eq!(pair.sender.lanes_in_transit(Instant::from_millis(1)).count(), 0, "seed {seed}");
    }
}

#[test]
fn small_frame_overtakes_only_the_bulk_data_of_other_lanes() {
    let (mut pair, frames) = (LinkPair::default(), [frame(0, 1 << 20), frame(0, 10), frame(1, 10)]);
    frames.iter().for_each(|frame| pair.send(frame, false));
    assert!(pair.wire.iter().map(Bytes::len).sum::<usize>() < 65 << 10);
    assert!(pair.sender.was_in_transit(LANES[0], Instant::from_millis(1)));
    pair.deliver(usize::MAX);
    assert!(pair.received.iter().eq([&frames[2], &frames[0], &frames[1]]));
}

#[test]
fn repeated_frame_is_dropped_only_while_its_original_is_queued() {
    let (mut pair, file) = (LinkPair::default(), frame(3, 1 << 20));
    for round in 1..=2 {
        pair.send(&file, true);
        pair.send(&file, true);
        pair.deliver(usize::MAX);
        assert_eq!(pair.received.len(), round);
    }
}

#[test]
fn excessive_backlog_goes_to_the_driver() {
    let (mut sender, frame, mut sent) = (LinkSender::default(), frame(0, 16 << 10), 0);
    for _ in 0..(256 << 6) + 4 {
        sender.send(LANES[0], frame.clone(), false, Instant::ZERO, &mut |bytes| sent += bytes.len());
    }
    assert!(sent < 65 << 10);
    sender.send(LANES[0], frame, false, Instant::ZERO, &mut |bytes| sent += bytes.len());
    assert!(sent > 256 << 20 && !sender.has_backlog());
}

#[test]
fn oversized_frames_and_unknown_lanes_are_refused() {
    let (mut reassembly, chunk) = (FrameReassembly::default(), frame(0, 1 << 20));
    assert!(reassembly.add(LinkLane::Files, Bytes::new(), false).is_err());
    assert!((0..300).any(|_| reassembly.add(LinkLane::Files, chunk.clone(), false).is_err()));
    assert!(LinkLane::Log(ShardId(3)).is_valid(ShardMap::new(4)));
    assert!(!LinkLane::ToLeader(ShardId(4)).is_valid(ShardMap::new(4)));
}

#[test]
fn encodings_are_stable_and_refused_at_level_3() {
    let chunk = |lane| LinkFrame::Chunk { lane, is_last: true, bytes: Bytes::from_static(b"x") };
    let frames = LANES.map(chunk).into_iter().chain([
        LinkFrame::AckRequest(300),
        LinkFrame::Ack(300),
        LinkFrame::Lagging,
        LinkFrame::Slow(true),
    ]);
    let new: Vec<_> = frames.map(|frame| ("Link", Frame::Link(frame))).collect();
    check_golden_frames(&new);
    assert!(new.iter().all(|(_, frame)| Frame::decode(FeatureLevel::THIRD, &frame.encode()).is_err()));
}
