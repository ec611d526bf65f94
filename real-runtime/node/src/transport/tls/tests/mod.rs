//! Verifies generated certificate chains with our verifiers and with OpenSSL, and fails on a chain that
//! only we admit.
//!
//! The reference is `openssl verify -auth_level 2 -purpose sslclient`, or `sslserver`, with the CA file as
//! `-CAfile` and the peer's other certificates as `-untrusted`: the check of mosquitto on Debian. Each
//! departure from that follows from a released, documented rule:
//!
//! | our rule | OpenSSL's equivalent |
//! |---|---|
//! | CRLs apply at every level | `-crl_check_all`, if there is a CRL |
//! | a CA without a CRL has revoked nothing | that CA gets an empty CRL |
//! | an outdated CRL still applies | the same CRL with current dates |
//! | a bridge checks no CRLs | no CRLs |
//! | the configured CA can be an intermediate | `-partial_chain`, only if the file lacks a CA's issuer |
//! | the old and the new CA can share the file | either order of a file with two CAs of one name |
//!
//! `QUORATE_CHAINS=FIRST..END` selects other seeds. With `--nocapture`, the test prints its counts and the
//! chains that only OpenSSL admits.

mod der;
mod generator;
mod keys;
mod openssl;
mod variations;

use super::anchors::TrustAnchors;
use super::crl::{Crl, Revocations};
use super::pem::certificates;
use super::server_verifier::ServerVerifier;
use super::verifier::ClientVerifier;
use generator::{CertificateChain, EncodedChain, HOST, PeerRole};
use keys::TestKeys;
use openssl::{OpensslErrors, VerifyQuery, pem};
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::UnixTime;
use std::collections::BTreeMap;
use std::error::Error;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs};

const CERTIFICATE: &str = "CERTIFICATE";
const CRL: &str = "X509 CRL";
const SEEDS_MIN: u64 = 300;
const UNABLE_TO_GET_CRL: u32 = 3;

/// The OpenSSL errors that must each occur at least once per [`SEEDS_MIN`] seeds, to show coverage.
const REASONS: &[(u32, &str)] = &[
    (7, "certificate signature"),
    (8, "CRL signature"),
    (9, "not yet valid"),
    (10, "expired"),
    (11, "CRL not yet valid"),
    (20, "unknown issuer"),
    (23, "revoked"),
    (25, "path length"),
    (26, "purpose"),
    (34, "critical extension"),
    (35, "no cRLSign"),
    (36, "critical CRL extension"),
    (47, "name not permitted"),
    (48, "name excluded"),
    (67, "weak CA key"),
    (68, "weak digest"),
    (79, "not a CA"),
];

#[test]
fn no_chain_is_admitted_that_openssl_refuses() {
    if !openssl::is_installed() {
        return;
    }
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (folder, now) = (folder.path(), UnixTime::now().as_secs().cast_signed());
    let keys = TestKeys::generate(folder);
    let chains: Vec<_> = seeds().map(CertificateChain::generate).collect();
    let encoded: Vec<_> = chains.iter().map(|chain| chain.encode(&keys, now)).collect();
    let reference = openssl_verdicts(folder, &chains, &encoded, &keys, now);

    let (mut counts, mut wrongly_admitted) = (BTreeMap::<String, u64>::new(), Vec::new());
    let mut count = |outcome: &str| *counts.entry(outcome.to_owned()).or_default() += 1;
    for (chain, encoded) in chains.iter().zip(&encoded) {
        let errors = &reference[&chain.seed];
        match (our_verdict(folder, chain.peer, encoded, now), errors.is_empty()) {
            (Ok(()), true) => {
                count("both admit");
                count(&format!("both admit: {:?}", chain.peer));
                count(&format!("both admit: {} intermediates", chain.levels.len() - 2));
                chain.partial_chain_anchor().inspect(|_| count("both admit: with -partial_chain"));
            }
            (Ok(()), false) => wrongly_admitted.push(format!("{}: {errors:?}", chain.describe())),
            (Err(error), true) => {
                count("only OpenSSL admits");
                let error: String = error.to_string().chars().take(90).collect();
                println!("only OpenSSL admits {}: {error}", chain.describe());
                assert!(!is_ordinary(chain), "refused the valid chain of {}: {error}", chain.describe());
            }
            (Err(_), false) => {
                count("both refuse");
                errors.keys().for_each(|number| count(&format!("both refuse: error {number}")));
            }
        }
    }
    println!("{counts:#?}");
    assert!(
        wrongly_admitted.is_empty(),
        "admitted {} chains that OpenSSL refuses:\n{}",
        wrongly_admitted.len(),
        wrongly_admitted.join("\n")
    );
    assert_coverage(&counts, chains.len() as u64 / SEEDS_MIN);
}

fn seeds() -> Range<u64> {
    if let Ok(range) = env::var("QUORATE_CHAINS") {
        let bounds = range.split_once("..").and_then(|(first, end)| first.parse().ok().zip(end.parse().ok()));
        let (first, end) = bounds.expect("QUORATE_CHAINS is a range, such as 17..18");
        return first..end;
    }
    0..if env::var_os("QUORATE_CAMPAIGN").is_some_and(|length| length == "full") { 1000 } else { SEEDS_MIN }
}

/// Whether our verifier must accept the chain if OpenSSL does. Members cannot use X.509 version 1.
fn is_ordinary(chain: &CertificateChain) -> bool {
    let is_version_1 = chain.levels.last().is_some_and(|leaf| leaf.version == 1);
    chain.variations.is_empty()
        && chain.twin.is_none()
        && !(is_version_1 && chain.peer == PeerRole::DialledMember)
}

/// Fails if the generator has missed a kind of chain. The run had `scale` times [`SEEDS_MIN`] seeds.
fn assert_coverage(counts: &BTreeMap<String, u64>, scale: u64) {
    let at_least = |minimum: u64, outcome: &str, meaning: &str| {
        let count = counts.get(outcome).copied().unwrap_or_default();
        assert!(count >= minimum * scale, "only {count} chains: {outcome} {meaning}");
    };
    at_least(90, "both admit", "");
    for peer in [PeerRole::Client, PeerRole::DialledMember, PeerRole::RemoteBroker] {
        at_least(10, &format!("both admit: {peer:?}"), "");
    }
    for intermediates in 0..=3 {
        at_least(10, &format!("both admit: {intermediates} intermediates"), "");
    }
    for (number, meaning) in REASONS {
        at_least(1, &format!("both refuse: error {number}"), meaning);
    }
}

/// Loads the CA file as a node does, and verifies the chain. A file that cannot be loaded admits nobody.
fn our_verdict(
    folder: &Path,
    peer: PeerRole,
    encoded: &EncodedChain,
    now: i64,
) -> Result<(), Box<dyn Error>> {
    let path = &folder.join("ca.crt");
    let text = pem(CERTIFICATE, &encoded.ca_file) + &pem(CRL, &encoded.crls);
    fs::write(path, &text).expect("writable");
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now.unsigned_abs()));
    let verifier = || -> Result<_, Box<dyn Error>> {
        let revocations = Arc::new(Revocations::of(&Crl::all_in(&text, path)?, &certificates(path)?)?);
        Ok(ClientVerifier::new(TrustAnchors::load(path, &revocations)?, revocations, true))
    };
    let server_verifier = match peer {
        PeerRole::Client => return Ok(verifier()?.accepting_version_1().verify(&encoded.sent, now)?),
        PeerRole::DialledMember => verifier()?.for_dialling(),
        PeerRole::RemoteBroker => ServerVerifier::for_bridge(&certificates(path)?, path)?,
    };
    server_verifier.verify_server_cert(&encoded.sent[0], &encoded.sent[1..], &HOST.try_into()?, &[], now)?;
    Ok(())
}

/// OpenSSL's errors for each seed, under the mapping in this module's documentation.
fn openssl_verdicts(
    folder: &Path,
    chains: &[CertificateChain],
    encoded: &[EncodedChain],
    keys: &TestKeys,
    now: i64,
) -> BTreeMap<u64, OpensslErrors> {
    let verify = |selected: &[(&CertificateChain, &EncodedChain)], is_reversed: bool| {
        let (mut paths, mut revocations) = (Vec::new(), Vec::new());
        for (chain, encoded) in selected {
            let query = path_query(chain, encoded, is_reversed, now);
            if chain.peer != PeerRole::RemoteBroker && !encoded.crls.is_empty() {
                let trusted = query.trusted.clone() + &pem(CRL, reference_crls(chain, keys, now));
                revocations.push(VerifyQuery {
                    flags: query.flags.clone() + " -crl_check_all",
                    trusted,
                    ..query.clone()
                });
            }
            paths.push(query);
        }
        // A separate run checks the CRLs, because OpenSSL ends a partial chain's verification when it finds
        // no CRL for the anchor, whose issuer is not configured. All lower levels have passed by then.
        let (mut verdicts, mut by_crls) =
            (openssl::verify(folder, &paths), openssl::verify(folder, &revocations));
        for (chain, _) in selected {
            let mut errors = by_crls.remove(&chain.seed).unwrap_or_default();
            errors.retain(|number, _| *number != UNABLE_TO_GET_CRL || chain.partial_chain_anchor().is_none());
            verdicts.get_mut(&chain.seed).expect("a verdict for each chain").extend(errors);
        }
        verdicts
    };
    let mut selected: Vec<_> = chains.iter().zip(encoded).collect();
    let mut verdicts = verify(&selected, false);
    selected.retain(|(chain, _)| chain.has_namesakes_in_file() && !verdicts[&chain.seed].is_empty());
    verdicts.extend(verify(&selected, true).into_iter().filter(|(_, errors)| errors.is_empty()));
    verdicts
}

fn path_query(chain: &CertificateChain, encoded: &EncodedChain, is_reversed: bool, now: i64) -> VerifyQuery {
    let purpose = if chain.peer == PeerRole::Client { "sslclient" } else { "sslserver" };
    let partial = if chain.partial_chain_anchor().is_some() { "-partial_chain" } else { "" };
    let mut ca_file: Vec<_> = encoded.ca_file.iter().collect();
    if is_reversed {
        ca_file.reverse();
    }
    VerifyQuery {
        seed: chain.seed,
        flags: format!("-auth_level 2 -purpose {purpose} -attime {now} {partial}"),
        leaf: pem(CERTIFICATE, &encoded.sent[..1]),
        untrusted: pem(CERTIFICATE, &encoded.sent[1..]),
        trusted: pem(CERTIFICATE, ca_file),
    }
}

/// The CRLs from the anchor down, none of them outdated. A CA of the chain without one gets an empty CRL.
fn reference_crls(chain: &CertificateChain, keys: &TestKeys, now: i64) -> Vec<Vec<u8>> {
    let levels = chain.partial_chain_anchor().unwrap_or(0)..chain.levels.len() - 1;
    let encode = |(level, ca): (usize, &der::Certificate)| {
        let mut crl =
            ca.crl.clone().or_else(|| std::ptr::eq(ca, &chain.levels[level]).then(der::Crl::default))?;
        crl.time_offset = crl.time_offset.max(0);
        Some(crl.encode(ca, keys, now))
    };
    chain.certificates().into_iter().filter(|(level, _)| levels.contains(level)).filter_map(encode).collect()
}
