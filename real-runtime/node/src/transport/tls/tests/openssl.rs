//! Runs the `openssl` program.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Output};

/// The numbers of OpenSSL's verification errors (`X509_V_ERR_*`), with their texts.
pub(super) type OpensslErrors = BTreeMap<u32, String>;

/// One chain for `openssl verify`, in PEM.
#[derive(Clone)]
pub(super) struct VerifyQuery {
    pub(super) seed: u64,
    pub(super) flags: String,
    pub(super) leaf: String,
    pub(super) untrusted: String,
    /// CA certificates and CRLs.
    pub(super) trusted: String,
}

/// Whether OpenSSL is installed. Otherwise reports that the test is skipped, which CI does not allow.
pub(super) fn is_installed() -> bool {
    let Err(error) = Command::new("openssl").arg("version").output() else { return true };
    assert!(std::env::var_os("CI").is_none(), "openssl: {error}; run ci/install");
    writeln!(std::io::stderr(), "SKIPPED: cannot run openssl: {error}").expect("standard error is open");
    false
}

pub(super) fn pem(label: &str, items: impl IntoIterator<Item = impl AsRef<[u8]>>) -> String {
    let mut text = String::new();
    for der in items {
        let lines: Vec<_> = der.as_ref().chunks(48).map(|line| STANDARD.encode(line)).collect();
        text += &format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"));
    }
    text
}

/// The standard output of a command that must succeed.
pub(super) fn output(folder: &Path, arguments: &str) -> Vec<u8> {
    let output = run(folder, arguments);
    assert!(output.status.success(), "openssl {arguments}: {output:?}");
    output.stdout
}

fn run(folder: &Path, arguments: &str) -> Output {
    let mut command = Command::new("openssl");
    command.args(arguments.split_whitespace()).current_dir(folder).output().expect("openssl runs")
}

/// The errors for each seed; none if OpenSSL admits the chain. Chains with equal flags share one run, in
/// which they cannot affect each other because their names differ.
pub(super) fn verify(folder: &Path, queries: &[VerifyQuery]) -> BTreeMap<u64, OpensslErrors> {
    let mut by_flags: BTreeMap<&str, Vec<&VerifyQuery>> = BTreeMap::new();
    for query in queries {
        by_flags.entry(&query.flags).or_default().push(query);
    }
    let mut verdicts = BTreeMap::new();
    for batch in by_flags.values().flat_map(|queries| queries.chunks(100)) {
        let mut arguments = format!("verify -no-CApath {}", batch[0].flags);
        let trusted: String = batch.iter().map(|query| &*query.trusted).collect();
        let untrusted: String = batch.iter().map(|query| &*query.untrusted).collect();
        for (option, text) in [("CAfile", trusted), ("untrusted", untrusted)] {
            fs::write(folder.join(option), &text).expect("writable");
            if !text.is_empty() {
                arguments += &format!(" -{option} {option}");
            }
        }
        for query in batch {
            fs::write(folder.join(query.seed.to_string()), &query.leaf).expect("writable");
            arguments += &format!(" {}", query.seed);
        }
        let (output, count) = (run(folder, &arguments), verdicts.len());
        parse_verdicts(&String::from_utf8_lossy(&[&*output.stdout, &output.stderr].concat()), &mut verdicts);
        assert_eq!(verdicts.len() - count, batch.len(), "openssl {arguments}: {output:?}");
    }
    verdicts
}

/// Reads `SEED: OK`, `error NUMBER at DEPTH depth lookup: TEXT` and `error SEED: verification failed`.
fn parse_verdicts(output: &str, verdicts: &mut BTreeMap<u64, OpensslErrors>) {
    let mut errors = OpensslErrors::new();
    for line in output.lines() {
        let error = line.strip_prefix("error ").unwrap_or_default();
        if let Some(seed) = line.strip_suffix(": OK") {
            verdicts.insert(seed.parse().expect(line), OpensslErrors::new());
        } else if let Some(seed) = error.strip_suffix(": verification failed") {
            errors = if errors.is_empty() { [(1, "unspecified".to_owned())].into() } else { errors };
            verdicts.insert(seed.parse().expect(line), std::mem::take(&mut errors));
        } else if let Some(((number, _), (_, text))) = error.split_once(" at ").zip(error.split_once(": ")) {
            errors.insert(number.parse().expect(line), text.to_owned());
        }
    }
}
