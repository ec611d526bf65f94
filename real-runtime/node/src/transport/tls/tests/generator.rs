//! Generates a chain from a seed: a valid chain first, to which [`VARIATIONS`] are then applied.

use super::der::{self, AuthorityId, Certificate, Crl, DAY, Name, SigningOptions, flags, sequence, tlv};
use super::keys::{KeyId, TestKeys};
use super::variations::{self, CertificateVariation, VARIATIONS};
use rustls::pki_types::CertificateDer;
use sans_io_sim::Rng;

/// The name in every end-entity certificate.
pub(super) const HOST: &str = "broker.lab.example";

/// The kind of peer that presents the certificate chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PeerRole {
    Client,
    DialledMember,
    RemoteBroker,
}

pub(super) struct CertificateChain {
    pub(super) seed: u64,
    pub(super) peer: PeerRole,
    /// The root comes first, and the end-entity certificate last.
    pub(super) levels: Vec<Certificate>,
    /// A second certificate with the same subject name as one of the chain's CAs.
    pub(super) twin: Option<DuplicateCa>,
    pub(super) variations: Vec<(&'static str, usize)>,
}

pub(super) struct DuplicateCa {
    level: usize,
    certificate: Certificate,
    is_first: bool,
}

/// The encoded form of a [`CertificateChain`].
pub(super) struct EncodedChain {
    /// The peer's own certificate, followed by the CA certificates that it sends.
    pub(super) sent: Vec<CertificateDer<'static>>,
    pub(super) ca_file: Vec<Vec<u8>>,
    pub(super) crls: Vec<Vec<u8>>,
}

impl CertificateChain {
    pub(super) fn generate(seed: u64) -> Self {
        let rng = &mut Rng::from_seed(seed);
        // Two of every three seeds apply the next of the `VARIATIONS` in turn, so a short run covers all.
        let first =
            (!seed.is_multiple_of(3)).then(|| &VARIATIONS[(seed - seed / 3) as usize % VARIATIONS.len()]);
        let peer = match first.is_some_and(|variation| variation.name.contains("CRL")) {
            true => *rng.pick(&[PeerRole::Client, PeerRole::Client, PeerRole::DialledMember]),
            false => *rng.pick(&[
                PeerRole::Client,
                PeerRole::Client,
                PeerRole::Client,
                PeerRole::DialledMember,
                PeerRole::RemoteBroker,
            ]),
        };
        let intermediates_min = first.map_or(0, |variation| variation.target.intermediates_min());
        let last = rng.between(intermediates_min, 3) as usize + 1;
        let levels = (0..=last).map(|level| valid_certificate(seed, level, last, rng)).collect();
        let mut chain = CertificateChain { seed, peer, levels, twin: None, variations: Vec::new() };
        chain.distribute(rng);
        if rng.chance(1, 5) {
            chain.add_twin(rng);
        }
        let second = rng.chance(1, 5).then(|| rng.pick(VARIATIONS));
        for variation in first.into_iter().chain(second) {
            chain.apply(variation, rng);
        }
        chain.complete_crls();
        chain
    }

    /// Decides which CAs are in the CA file, which the peer sends, and which have a CRL.
    fn distribute(&mut self, rng: &mut Rng) {
        let (last, has_crls) = (self.levels.len() - 1, rng.chance(1, 3));
        let (last_in_file, is_arbitrary) = (rng.index(last + 1), rng.chance(1, 6));
        for (level, ca) in self.levels[..last].iter_mut().enumerate() {
            ca.is_in_file = if is_arbitrary { rng.chance(1, 2) } else { level <= last_in_file };
            ca.is_sent = if ca.is_in_file { rng.chance(1, 3) } else { rng.chance(19, 20) };
            ca.crl = (has_crls && rng.chance(3, 4)).then(|| Crl {
                is_version_1: rng.chance(1, 3),
                revoked: (100..100 + rng.below(3) as u8).collect(),
                ..Crl::default()
            });
        }
    }

    /// Adds a renewal of a CA, or another CA with its name. Variations apply to the original only.
    fn add_twin(&mut self, rng: &mut Rng) {
        let level = rng.index(self.levels.len() - 1);
        let mut certificate = Certificate { serial: 50, crl: None, ..self.levels[level].clone() };
        if rng.chance(1, 3) {
            certificate.key = KeyId::SPARE;
            certificate.crl = self.levels[level].crl.clone();
        }
        if rng.chance(1, 4) {
            certificate.validity = [-9 * DAY, -DAY];
        }
        certificate.is_in_file = rng.chance(1, 2);
        certificate.is_sent = !certificate.is_in_file;
        self.twin = Some(DuplicateCa { level, certificate, is_first: rng.chance(1, 2) });
    }

    fn apply(&mut self, variation: &CertificateVariation, rng: &mut Rng) {
        let levels = variation.target.levels(self.levels.len() - 1);
        let level = match &self.twin {
            _ if levels.is_empty() => return,
            Some(twin) if levels.contains(&twin.level) && rng.chance(2, 3) => twin.level,
            _ => levels.start + rng.index(levels.len()),
        };
        (variation.apply)(&mut self.levels, level, rng);
        self.variations.push((variation.name, level));
    }

    /// OpenSSL needs a CRL from every CA or from none. The empty CRL that stands in for a missing one
    /// would be invalid if its CA may not sign CRLs, so such a CA issues a real one.
    fn complete_crls(&mut self) {
        if self.levels.iter().any(|ca| ca.crl.is_some()) {
            let last = self.levels.len() - 1;
            for ca in self.levels[..last].iter_mut().filter(|ca| !variations::may_sign_crls(ca)) {
                ca.crl.get_or_insert_default();
            }
        }
    }

    /// All certificates with their depths in the chain, from the root down.
    pub(super) fn certificates(&self) -> Vec<(usize, &Certificate)> {
        let mut all: Vec<_> = self.levels.iter().enumerate().collect();
        if let Some(twin) = &self.twin {
            all.insert(twin.level + usize::from(!twin.is_first), (twin.level, &twin.certificate));
        }
        all
    }

    /// The depth of the chain's lowest CA in the CA file, if some CA in that file lacks its issuer there.
    /// OpenSSL then needs `-partial_chain`.
    pub(super) fn partial_chain_anchor(&self) -> Option<usize> {
        let in_file: Vec<_> = self.certificates().into_iter().filter(|(_, ca)| ca.is_in_file).collect();
        let lacks_issuer = |level: usize| level > 0 && in_file.iter().all(|(other, _)| *other != level - 1);
        let on_path = in_file.iter().filter(|(level, ca)| ca.key == self.levels[*level].key);
        let lowest = on_path.map(|(level, _)| *level).max();
        lowest.filter(|_| in_file.iter().any(|(level, _)| lacks_issuer(*level)))
    }

    /// Whether the file has two certificates with one name.
    pub(super) fn has_namesakes_in_file(&self) -> bool {
        let in_file: Vec<_> = self.certificates().into_iter().filter(|(_, ca)| ca.is_in_file).collect();
        in_file.windows(2).any(|pair| pair[0].1.subject == pair[1].1.subject)
    }

    pub(super) fn encode(&self, keys: &TestKeys, now: i64) -> EncodedChain {
        let mut encoded = EncodedChain { sent: Vec::new(), ca_file: Vec::new(), crls: Vec::new() };
        for (level, certificate) in self.certificates() {
            let issuer = level.checked_sub(1).map_or(certificate, |above| &self.levels[above]);
            let der = certificate.encode(issuer, &self.levels[level.saturating_sub(2)].subject, keys, now);
            encoded.ca_file.extend(certificate.is_in_file.then(|| der.clone()));
            encoded.sent.extend(certificate.is_sent.then(|| der.into()));
            encoded.crls.extend(certificate.crl.as_ref().map(|crl| crl.encode(certificate, keys, now)));
        }
        encoded.sent.reverse();
        encoded
    }

    pub(super) fn describe(&self) -> String {
        let describe = |(level, certificate): (usize, &Certificate)| {
            let notes = [
                (certificate.serial == 50, " twin"),
                (certificate.key == KeyId::SPARE, " with another key"),
                (certificate.version == 1, " v1"),
                (certificate.validity[1] <= 0, " expired"),
                (certificate.is_in_file, " in file"),
                (certificate.is_sent, " sent"),
                (certificate.crl.is_some(), " CRL"),
            ];
            let notes: String = notes.iter().filter(|(applies, _)| *applies).map(|(_, note)| *note).collect();
            format!("{level}:{notes}")
        };
        let certificates: Vec<_> = self.certificates().into_iter().map(describe).collect();
        format!("seed {}, {:?}, [{}], {:?}", self.seed, self.peer, certificates.join("; "), self.variations)
    }
}

/// A certificate for `level` in a chain that ends at the level `last`.
fn valid_certificate(seed: u64, level: usize, last: usize, rng: &mut Rng) -> Certificate {
    let is_ca = level < last;
    let mut certificate = Certificate {
        version: if (level == 0 || !is_ca) && rng.chance(1, 8) { 1 } else { 3 },
        serial: 1 + level as u8,
        subject: Name {
            organization: format!("lab {seed}"),
            common_name: if is_ca { format!("authority {level}") } else { HOST.to_owned() },
            email: None,
            string_type: *rng.pick(&[der::UTF8_STRING, der::PRINTABLE_STRING]),
        },
        key: match rng.chance(1, 8) {
            true => *rng.pick(&[KeyId::P384, KeyId::ED25519, KeyId::RSA_2048]),
            false => KeyId(level as u8),
        },
        validity: [*rng.pick(&[0, -DAY, -900 * DAY]), *rng.pick(&[1, DAY, 15_000 * DAY])],
        extensions: Vec::new(),
        has_key_id: rng.chance(3, 4),
        authority_id: *rng.pick(&[AuthorityId::Absent, AuthorityId::Key, AuthorityId::KeyAndSerial]),
        signing: SigningOptions::default(),
        is_in_file: false,
        is_sent: true,
        crl: None,
    };
    if is_ca {
        let path_length = rng.chance(1, 3).then(|| last - level - 1 + rng.index(2));
        certificate.set(der::BASIC_CONSTRAINTS, rng.chance(3, 4), variations::ca_constraints(path_length));
    } else {
        certificate.set(der::ALT_NAME, false, sequence(&[tlv(0x82, HOST.as_bytes())]));
        if rng.chance(1, 2) {
            certificate.set(der::BASIC_CONSTRAINTS, false, sequence(&[]));
        }
    }
    if rng.chance(1, 2) {
        let usage = if is_ca { variations::CERT_SIGN | variations::CRL_SIGN } else { variations::SIGNATURE };
        certificate.set(der::KEY_USAGE, rng.chance(1, 2), flags(usage));
    }
    if rng.chance(1, 4) {
        certificate.set(der::EXTENDED_KEY_USAGE, rng.chance(1, 4), variations::purposes(&[1, 2]));
    }
    certificate
}
