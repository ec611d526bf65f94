//! Every valid packet survives encoding and decoding unchanged.

use broker_core::codec::{
    Frame, Framer, Packet, PublishHead, Version, decode, decode_connect, encode, encoded_len,
};
use bytes::BytesMut;
use proptest::prelude::{ProptestConfig, Strategy, prop_assert, prop_assert_eq, prop_oneof, proptest};
use proptest::test_runner::RngSeed;
use tests::packets::{packet, publish};
use tests::wire::encoded;

fn any_version() -> impl Strategy<Value = (Version, Packet)> {
    prop_oneof![
        packet(Version::V3).prop_map(|packet| (Version::V3, packet)),
        packet(Version::V5).prop_map(|packet| (Version::V5, packet)),
    ]
}

/// The seed is fixed. `ci/fuzz` explores new cases.
fn config() -> ProptestConfig {
    ProptestConfig {
        cases: 5_000,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn a_packet_survives_a_round_trip((version, packet) in any_version()) {
        let bytes = encoded(version, &packet);
        prop_assert_eq!(bytes.len(), encoded_len(version, &packet));
        let frame = Frame::whole(&bytes).expect("a whole frame");
        prop_assert_eq!(frame.packet_type(), packet.packet_type());
        if let Packet::Connect(connect) = &packet {
            prop_assert_eq!(decode_connect(frame.clone()), Ok((**connect).clone()));
        }
        prop_assert_eq!(decode(version, frame), Ok(packet));
    }

    #[test]
    fn a_truncated_packet_is_never_accepted((version, packet) in any_version(), at in 0..1_000_usize) {
        let bytes = encoded(version, &packet);
        let cut = bytes.len() * at / 1_000;
        let part = bytes.slice(..cut);
        prop_assert!(Frame::whole(&part).is_err());
        let mut framer = Framer::new(u32::MAX);
        framer.push(part);
        prop_assert_eq!(framer.next_frame(), Ok(None));
        framer.push(bytes.slice(cut..));
        let frame = framer.next_frame().expect("well formed").expect("complete");
        prop_assert_eq!(decode(version, frame), Ok(packet));
    }

    #[test]
    fn a_separately_encoded_header_and_payload_equal_the_packet(publish in publish(Version::V5)) {
        let mut out = BytesMut::new();
        PublishHead::of(&publish).encode(Version::V5, &mut out);
        out.extend_from_slice(&publish.payload);
        prop_assert_eq!(out.freeze(), encoded(Version::V5, &Packet::Publish(publish)));
    }

    #[test]
    fn a_stream_of_packets_is_the_same_in_chunks_of_any_size(
        packets in proptest::collection::vec(packet(Version::V5), 1..6),
        sizes in proptest::collection::vec(1..500_usize, 1..20),
    ) {
        let mut stream = BytesMut::new();
        packets.iter().for_each(|packet| encode(Version::V5, packet, &mut stream));
        let mut stream = stream.freeze();
        let mut framer = Framer::new(u32::MAX);
        let mut read = Vec::new();
        for size in sizes.iter().cycle() {
            framer.push(stream.split_to((*size).min(stream.len())));
            while let Some(frame) = framer.next_frame().expect("well formed") {
                read.push(decode(Version::V5, frame).expect("a packet"));
            }
            if stream.is_empty() {
                break;
            }
        }
        prop_assert_eq!(framer.held_bytes(), 0);
        prop_assert_eq!(read, packets);
    }
}
