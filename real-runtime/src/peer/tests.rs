use bytes::Bytes;

/// Golden encodings that every version must be able to read. The file must never change.
const KEPT: &str = include_str!("../../../broker-core/tests/formats/9b8caab.txt");

/// Checks that the golden encodings of type `kind` in `KEPT` round-trip to identical bytes. `again`
/// decodes a value and re-encodes it.
pub(super) fn hold(kind: &str, again: impl Fn(&Bytes) -> Option<Bytes>) {
    let mut held = 0;
    for line in KEPT.lines().filter_map(|line| line.strip_prefix(kind)?.strip_prefix('\t')) {
        let hex = line.split('\t').nth(1).expect("the bytes");
        let digits = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16));
        let bytes: Bytes = digits.collect::<Result<Vec<u8>, _>>().expect("hexadecimal digits").into();
        let why = "the type has changed; give it a new version, as docs/compatibility.md says";
        assert_eq!(again(&bytes).as_ref(), Some(&bytes), "{kind} {line}: {why}");
        held += 1;
    }
    assert!(held > 0, "there is no {kind} among what is kept");
}
