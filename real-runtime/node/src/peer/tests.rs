use bytes::Bytes;

/// Golden encodings that every version must be able to read. Their bytes must never change.
const GOLDEN: &str = include_str!("../../../../broker-core/tests/formats/9b8caab.txt");

/// Checks that the golden encodings of type `kind` in `GOLDEN` round-trip to identical bytes.
/// `reencode` decodes a value and re-encodes it.
pub(super) fn assert_golden_round_trip(kind: &str, reencode: impl Fn(&Bytes) -> Option<Bytes>) {
    let mut checked = 0;
    for line in GOLDEN.lines().filter_map(|line| line.strip_prefix(kind)?.strip_prefix('\t')) {
        let hex = line.split('\t').nth(1).expect("the bytes");
        let digits = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16));
        let bytes: Bytes = digits.collect::<Result<Vec<u8>, _>>().expect("hexadecimal digits").into();
        let why = "the type has changed; give it a new version, as docs/compatibility.md says";
        assert_eq!(reencode(&bytes).as_ref(), Some(&bytes), "{kind} {line}: {why}");
        checked += 1;
    }
    assert!(checked > 0, "the golden file has no {kind}");
}
