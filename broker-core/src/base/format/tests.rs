use super::{
    FeatureLevel, FormatError, MARK, PINNED_EXCESS_BYTES_MAX, SCRATCH_BYTES_MAX, UNMARKED, Versions, encode,
    encode_marked, exactly, shared, sharing, split_marked,
};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;

/// Golden files with the encodings introduced at each feature level. The bytes of released levels
/// must never change. The `Debug` text beside them follows the names of types and fields.
const GOLDEN_FILES: [&str; 7] = [
    include_str!("../../../tests/formats/9b8caab.txt"),
    include_str!("../../../tests/formats/level-2.txt"),
    include_str!("../../../tests/formats/level-3.txt"),
    include_str!("../../../tests/formats/level-4.txt"),
    include_str!("../../../tests/formats/level-5.txt"),
    include_str!("../../../tests/formats/level-6.txt"),
    include_str!("../../../tests/formats/level-7.txt"),
];

/// Checks a type against the golden files in `broker-core/tests/formats`: every stored encoding
/// must decode to the same value and re-encode to the same bytes. `new` lists values introduced
/// after feature level 1, which must also appear in the files.
pub(crate) fn hold<T: Debug>(
    kind: &str,
    decode: impl Fn(&[Bytes]) -> Option<T>,
    encode: impl Fn(&T) -> Vec<Bytes>,
    new: &[(&str, T)],
) {
    const CHANGED: &str = "the type has changed; give it a new version, as docs/compatibility.md says";
    let lines = GOLDEN_FILES.iter().flat_map(|file| file.lines());
    let ours = lines.filter_map(|line| line.strip_prefix(kind)?.strip_prefix('\t'));
    let mut checked = 0;
    for line in ours {
        let [variant, hex, text] = line.splitn(3, '\t').collect::<Vec<_>>()[..] else {
            panic!("{kind} {line}")
        };
        let chunks: Vec<Bytes> = hex.split(',').map(bytes_of).collect();
        let value = decode(&chunks).unwrap_or_else(|| panic!("{kind} {variant} cannot be read: {CHANGED}"));
        assert_eq!(hex_of(&encode(&value)), hex, "{kind} {variant} is encoded differently: {CHANGED}");
        let now = format!("{value:?}");
        assert!(
            is_token_subsequence(text, &now),
            "{kind} {variant} was {text}, and is read as {now}: {CHANGED}"
        );
        checked += 1;
    }
    assert!(checked > 0 || !new.is_empty(), "there is no {kind} in broker-core/tests/formats");
    let line = |(name, value): &(&str, T)| format!("{kind}\t{name}\t{}\t{value:?}", hex_of(&encode(value)));
    // The `Debug` text was compared above, where it may have gained fields.
    let key = |line: &str| line.rsplit_once('\t').map(|(key, _)| key.to_owned());
    let is_stored = |line: &String| {
        GOLDEN_FILES[1..].iter().flat_map(|file| file.lines()).any(|stored| key(stored) == key(line))
    };
    let missing: Vec<String> = new.iter().map(line).filter(|line| !is_stored(line)).collect();
    assert!(
        missing.is_empty(),
        "broker-core/tests/formats lacks these lines. Level 6 is released, so they belong in level-7.txt. \
         If there are others of the same name, {CHANGED}:\n{}",
        missing.join("\n")
    );
}

/// Checks a type that is encoded as a single buffer against its stored encodings in the golden
/// files. See [`hold`].
pub(crate) fn check_golden_bytes<T: Debug>(
    kind: &str,
    decode: impl Fn(&Bytes) -> Option<T>,
    encode: impl Fn(&T) -> Bytes,
    new: &[(&str, T)],
) {
    hold(kind, |chunks| decode(&chunks[0]), |value| vec![encode(value)], new);
}

/// Checks a type that only occurs nested in other types against its stored encodings in the golden
/// files. See [`hold`].
pub(crate) fn check_golden_nested<T: Debug + Serialize + DeserializeOwned>(kind: &str, new: &[(&str, T)]) {
    check_golden_bytes(kind, |bytes| exactly(bytes), |value| encode_marked(UNMARKED, value), new);
}

/// Whether the tokens of the stored `Debug` output `then` are a subsequence of the tokens of the
/// current output `now`. This allows fields to be added to a type.
fn is_token_subsequence(then: &str, now: &str) -> bool {
    const ENDS: [char; 8] = [' ', '(', ')', ',', '{', '}', '[', ']'];
    let mut now = now.split_inclusive(ENDS);
    then.split_inclusive(ENDS).all(|word| now.any(|other| other == word))
}

fn bytes_of(hex: &str) -> Bytes {
    let digit = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("two hexadecimal digits");
    (0..hex.len()).step_by(2).map(digit).collect()
}

fn hex_of(chunks: &[Bytes]) -> String {
    let hex = |chunk: &Bytes| chunk.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    chunks.iter().map(hex).collect::<Vec<_>>().join(",")
}

#[test]
fn released_levels_get_no_new_formats() {
    let is_value = |line: &&str| !line.is_empty() && !line.starts_with('#');
    let counts = GOLDEN_FILES.map(|file| file.lines().filter(is_value).count());
    assert_eq!(counts[..6], [296, 33, 71, 22, 23, 7], "a new format needs a new feature level");
    assert_eq!(counts.len(), usize::from(FeatureLevel::NEWEST.number()), "each level has a golden file");
}

const VERSIONS: Versions = Versions(&[(3, FeatureLevel::FIRST), (7, FeatureLevel::new(3))]);

#[test]
fn value_uses_oldest_sufficient_version() {
    assert_eq!([1, 2, 3, 4].map(|level| VERSIONS.of(FeatureLevel::new(level))), [3, 3, 7, 7]);
    assert!(
        VERSIONS.is_readable_by(FeatureLevel::new(2), 3) && VERSIONS.is_readable_by(FeatureLevel::new(3), 3)
    );
    assert!(
        !VERSIONS.is_readable_by(FeatureLevel::new(2), 7)
            && !VERSIONS.is_readable_by(FeatureLevel::new(9), 8)
    );
}

#[test]
fn no_varint_starts_with_version_marker() {
    for number in [0_u64, 1, 127, 128, 256, 1 << 14, u64::MAX] {
        let bytes = encode_marked(UNMARKED, &number);
        assert_eq!(split_marked(&bytes), Ok((UNMARKED, &bytes[..])));
        let marked = encode_marked(4, &number);
        assert_eq!(split_marked(&marked), Ok((4, &bytes[..])));
    }
    assert_eq!(split_marked(&MARK), Err(FormatError::Malformed));
}

#[test]
fn trailing_bytes_are_rejected() {
    assert_eq!(exactly::<u8>(&[7]), Some(7));
    assert_eq!(exactly::<u8>(&[7, 0]), None);
}

#[test]
fn zero_copy_decoding_is_opt_in() {
    #[derive(Serialize, Deserialize)]
    struct Value(#[serde(deserialize_with = "shared")] Bytes);

    let source = encode(1, &Value(Bytes::from_static(b"data")));
    let read = || exactly::<Value>(&source[1..]).expect("the value was just encoded").0;
    let (part, copy) = (sharing(&source, read), read());
    assert_eq!((&part[..], &copy[..]), (&b"data"[..], &b"data"[..]));
    assert!(source.as_ptr_range().contains(&part.as_ptr()));
    assert!(!source.as_ptr_range().contains(&copy.as_ptr()));
}

#[test]
fn small_field_does_not_pin_large_buffer() {
    #[derive(Serialize, Deserialize)]
    struct Value(#[serde(deserialize_with = "shared")] Bytes);

    let source = encode(1, &[Value(vec![1; 10].into()), Value(vec![2; 2 * PINNED_EXCESS_BYTES_MAX].into())]);
    let [small, large] = sharing(&source, || exactly::<[Value; 2]>(&source[1..]).expect("just written"));
    assert_eq!((&small.0[..], large.0.len()), (&[1; 10][..], 2 * PINNED_EXCESS_BYTES_MAX));
    assert!(!source.as_ptr_range().contains(&small.0.as_ptr()), "a small field is copied");
    assert!(
        source.as_ptr_range().contains(&large.0.as_ptr()),
        "a field that fills most of its source is shared"
    );
}

#[test]
fn large_values_are_written_like_small_ones() {
    for size in [0, 1, SCRATCH_BYTES_MAX, 3 * SCRATCH_BYTES_MAX, 2] {
        let value = "x".repeat(size);
        assert_eq!(exactly::<String>(&encode(1, &value)[1..]), Some(value));
    }
}
