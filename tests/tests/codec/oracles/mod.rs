//! Differential test of our codec against two others, on valid packets and their mutants. Every difference
//! must be a known one, and every known difference must still occur.

mod known;

use broker_core::codec::{DecodeError, Frame, Packet, PacketType, Version, answer_version, decode};
use broker_core::internal::base::rng::Rng;
use bytes::Bytes;
use known::{KNOWN, KnownDifference};
use tests::mutate::{PacketParts, corpus, mutant};
use tests::oracle::CodecOracle;
use tests::wire;

/// How many valid packets are compared for each codec and version.
const VALID: usize = 1_500;
/// The number of mutants for each codec and version.
const MUTANTS: usize = 50_000;

#[test]
fn mqttbytes_in_3_1_1() {
    compare(CodecOracle::MqttBytes, Version::V3);
}

#[test]
fn mqttbytes_in_5_0() {
    compare(CodecOracle::MqttBytes, Version::V5);
}

#[test]
fn mqtt_proto_in_3_1_1() {
    compare(CodecOracle::MqttProto, Version::V3);
}

#[test]
fn mqtt_proto_in_5_0() {
    compare(CodecOracle::MqttProto, Version::V5);
}

/// A difference between the two codecs.
#[derive(Debug)]
enum CodecDifference {
    /// Our codec rejects a packet that the oracle accepts.
    Lenient(PacketType, DecodeError),
    /// Our codec accepts a packet that the oracle rejects with this error.
    Strict(PacketType, String),
    /// The oracle decodes or encodes a different packet.
    Other(Box<Packet>),
}

fn compare(oracle: CodecOracle, version: Version) {
    let valid = corpus(version, 1, VALID);
    let mut rng = Rng::from_seed(1).fork("mutants");
    let mut unknown = Vec::new();
    let mut agreed = 0;
    let mut look_at = |bytes: &Bytes| match differ(oracle, version, bytes) {
        None => agreed += 1,
        Some(difference) if is_known(oracle, version, &difference) => {}
        Some(difference) => unknown.push(format!("{}: {difference:?}", hex(bytes))),
    };
    for packet in &valid {
        let bytes = Bytes::from(packet.bytes());
        assert!(read(version, &bytes).is_ok(), "our codec rejects a valid packet: {}", hex(&bytes));
        look_at(&bytes);
    }
    for _ in 0..MUTANTS {
        look_at(&mutant(version, &valid, &mut rng).into());
    }
    assert!(
        unknown.is_empty(),
        "{oracle:?} in {version:?} has {} unknown differences: {:#?}",
        unknown.len(),
        shortest(unknown)
    );
    assert!(agreed > MUTANTS / 2, "too few mutants are valid: the codecs agree on only {agreed}");
}

fn is_known(oracle: CodecOracle, version: Version, difference: &CodecDifference) -> bool {
    KNOWN.iter().any(|known| known.explains(oracle, version, difference))
}

fn shortest(mut texts: Vec<String>) -> Vec<String> {
    texts.sort_by_key(|text| (text.len(), text.clone()));
    texts.dedup();
    texts.truncate(20);
    texts
}

#[test]
fn each_known_difference_has_an_example_that_still_shows_it() {
    let stale: Vec<_> = KNOWN.iter().filter(|known| !is_shown(known)).collect();
    let stale: Vec<_> = stale.iter().map(|known| (known.oracle, known.example, known.reason)).collect();
    assert!(stale.is_empty(), "{stale:#?}");
}

fn is_shown(known: &KnownDifference) -> bool {
    let bytes = Bytes::from(wire::bytes(known.example));
    differ(known.oracle, known.versions[0], &bytes)
        .is_some_and(|difference| known.explains(known.oracle, known.versions[0], &difference))
}

/// How the oracle's result for `bytes` differs from our codec's, if it does.
fn differ(oracle: CodecOracle, version: Version, bytes: &Bytes) -> Option<CodecDifference> {
    // Framing is not compared, because mqtt-proto would allocate an oversized Remaining Length. The other
    // rules of the fixed header are compared.
    if PacketParts::of(bytes).is_none() || !comparable(oracle, version, bytes) {
        return None;
    }
    let packet_type = PacketType::new(bytes[0] >> 4)?;
    match (read(version, bytes), oracle.ask(version, bytes)) {
        (Err(_), Err(_)) => None,
        (Err(error), Ok(_)) => Some(CodecDifference::Lenient(packet_type, error)),
        (Ok(_), Err(error)) => Some(CodecDifference::Strict(packet_type, error)),
        (Ok(packet), Ok(written)) if read(version, &written).as_ref() == Ok(&packet) => {
            assert_eq!(read(version, &wire::encoded(version, &packet)).as_ref(), Ok(&packet));
            None
        }
        (Ok(packet), Ok(_)) => Some(CodecDifference::Other(Box::new(packet))),
    }
}

/// Whether the oracle can be used for this packet.
fn comparable(oracle: CodecOracle, version: Version, bytes: &Bytes) -> bool {
    let packet = bytes[0] >> 4;
    // Skip a CONNECT that names another protocol version: our codec decodes it in the version that it names,
    // but mqttbytes in the version of the module that is called.
    let other_version =
        Frame::whole(bytes).is_ok_and(|frame| answer_version(&frame).is_some_and(|named| named != version));
    // The oracle prints every MQTT 5.0 UNSUBSCRIBE to standard error.
    let noisy = oracle == CodecOracle::MqttBytes && version == Version::V5 && packet == 10;
    !other_version && !noisy
}

fn read(version: Version, bytes: &Bytes) -> Result<Packet, DecodeError> {
    decode(version, Frame::whole(bytes)?)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
