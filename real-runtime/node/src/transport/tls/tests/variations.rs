//! The changes that the generator makes to a valid chain. Most of them invalidate it, but only OpenSSL's
//! verdict says which.

use super::der::{self, AuthorityId, Certificate, Crl, DAY, Extension, flags, oid, sequence, tlv};
use super::generator::HOST;
use super::keys::KeyId;
use VariationTarget::{Any, Ca, Intermediate, Issued, Leaf, UpperCa};
use sans_io_sim::Rng;
use std::ops::Range;

pub(super) const SIGNATURE: u8 = 0x80;
pub(super) const CERT_SIGN: u8 = 0x04;
pub(super) const CRL_SIGN: u8 = 0x02;

// The tags of `GeneralName`.
const EMAIL: u8 = 0x81;
const DNS: u8 = 0x82;
const DIRECTORY: u8 = 0xA4;
const URI: u8 = 0x86;
const IP: u8 = 0x87;
// The tags of the two lists in `NameConstraints`.
const PERMITTED: u8 = 0xA0;
const EXCLUDED: u8 = 0xA1;

pub(super) struct CertificateVariation {
    pub(super) name: &'static str,
    pub(super) target: VariationTarget,
    /// Changes the chain at the given level.
    pub(super) apply: VariationFn,
}

type VariationFn = fn(&mut [Certificate], usize, &mut Rng);

/// The certificates to which a variation can apply.
#[derive(Clone, Copy)]
pub(super) enum VariationTarget {
    Any,
    Ca,
    /// A CA that has issued another CA.
    UpperCa,
    Intermediate,
    /// Any certificate but the root.
    Issued,
    Leaf,
}

impl VariationTarget {
    pub(super) fn levels(self, last: usize) -> Range<usize> {
        match self {
            Any => 0..last + 1,
            Ca => 0..last,
            UpperCa => 0..last - 1,
            Intermediate => 1..last,
            Issued => 1..last + 1,
            Leaf => last..last + 1,
        }
    }

    pub(super) fn intermediates_min(self) -> u64 {
        matches!(self, UpperCa | Intermediate).into()
    }
}

const fn vary(name: &'static str, target: VariationTarget, apply: VariationFn) -> CertificateVariation {
    CertificateVariation { name, target, apply }
}

pub(super) const VARIATIONS: &[CertificateVariation] = &[
    // Versions and validity.
    vary("version 1", Intermediate, |chain, at, _| chain[at].version = 1),
    vary("version 2", Any, |chain, at, _| chain[at].version = 2),
    vary("expired", Any, |chain, at, _| chain[at].validity = [-9 * DAY, -DAY]),
    vary("expired CA", Ca, |chain, at, _| chain[at].validity = [-9 * DAY, -1]),
    vary("expires now", Any, |chain, at, _| chain[at].validity = [-DAY, 0]),
    vary("not yet valid", Any, |chain, at, rng| chain[at].validity = [*rng.pick(&[1, DAY]), 9 * DAY]),
    // Basic constraints and usages.
    vary("not a CA", Ca, |chain, at, _| chain[at].set(der::BASIC_CONSTRAINTS, true, sequence(&[]))),
    vary("no basic constraints", Ca, |chain, at, _| chain[at].remove(der::BASIC_CONSTRAINTS)),
    vary("CA flag", Leaf, |chain, at, _| chain[at].set(der::BASIC_CONSTRAINTS, true, ca_constraints(None))),
    vary("path too long", UpperCa, |chain, at, _| {
        let value = ca_constraints(Some(chain.len() - at - 3));
        chain[at].set(der::BASIC_CONSTRAINTS, true, value);
    }),
    vary("no keyCertSign", Ca, |chain, at, _| {
        chain[at].set(der::KEY_USAGE, true, flags(SIGNATURE | CRL_SIGN));
    }),
    vary("no cRLSign", Ca, |chain, at, _| chain[at].set(der::KEY_USAGE, true, flags(CERT_SIGN))),
    vary("one key usage", Leaf, |chain, at, rng| {
        chain[at].set(der::KEY_USAGE, true, flags(0x80 >> rng.below(7)));
    }),
    vary("one purpose", Any, |chain, at, rng| {
        chain[at].set(der::EXTENDED_KEY_USAGE, false, purposes(&[*rng.pick(&[1, 2])]));
    }),
    vary("other purpose", Any, |chain, at, rng| {
        let values = [purposes(&[3]), sequence(&[oid(b"\x55\x1d\x25\x00")])];
        chain[at].set(der::EXTENDED_KEY_USAGE, false, rng.pick(&values).clone());
    }),
    vary("Netscape type", Leaf, |chain, at, rng| {
        chain[at].set(der::NETSCAPE_TYPE, false, flags(0x80 >> rng.below(3)));
    }),
    // Other extensions.
    vary("unknown extension", Any, |chain, at, _| chain[at].set(der::UNKNOWN, false, vec![5, 0])),
    vary("unknown critical extension", Any, |chain, at, _| chain[at].set(der::UNKNOWN, true, vec![5, 0])),
    vary("policy", Any, |chain, at, rng| {
        chain[at].set(der::POLICIES, rng.chance(1, 2), sequence(&[sequence(&[oid(der::UNKNOWN)])]));
    }),
    vary("proxy", Any, |chain, at, _| {
        chain[at].set(der::PROXY, false, sequence(&[sequence(&[oid(b"\x2b\x06\x01\x05\x05\x07\x15\x01")])]));
    }),
    vary("malformed extension", Any, |chain, at, rng| {
        let kinds = [der::KEY_USAGE, der::EXTENDED_KEY_USAGE, der::ALT_NAME, der::NAME_CONSTRAINTS];
        chain[at].set(kinds[rng.index(kinds.len())], false, sequence(&[vec![5, 0]]));
    }),
    vary("duplicate extension", Any, |chain, at, _| {
        chain[at].has_key_id = true;
        chain[at].set(der::SUBJECT_KEY_ID, false, tlv(0x04, b"second"));
    }),
    // Name constraints.
    vary("DNS name permitted", Ca, |chain, at, rng| {
        let bases = ["lab.example", ".LAB.example", HOST, "b.example", "other.example"];
        constrain(&mut chain[at], PERMITTED, DNS, rng.pick(&bases).as_bytes());
    }),
    vary("DNS name excluded", Ca, |chain, at, rng| {
        constrain(
            &mut chain[at],
            EXCLUDED,
            DNS,
            rng.pick(&["example", ".lab.example", HOST, "b.example"]).as_bytes(),
        );
    }),
    vary("only a common name to constrain", Ca, |chain, at, rng| {
        leaf(chain).remove(der::ALT_NAME);
        let base = rng.pick(&["lab.example", "other.example"]);
        constrain(&mut chain[at], *rng.pick(&[PERMITTED, EXCLUDED]), DNS, base.as_bytes());
    }),
    vary("IP address constrained", Ca, |chain, at, rng| {
        add_name(leaf(chain), IP, &[192, 0, 2, 1]);
        let base = [192, 0, *rng.pick(&[2, 3]), 0, 255, 255, 255, 0];
        constrain(&mut chain[at], *rng.pick(&[PERMITTED, EXCLUDED]), IP, &base);
    }),
    vary("e-mail address constrained", Ca, |chain, at, rng| {
        match rng.chance(1, 2) {
            true => leaf(chain).subject.email = Some("ann@lab.example"),
            false => add_name(leaf(chain), EMAIL, b"ann@lab.example"),
        }
        let bases = ["lab.example", ".example", "example", "ann@LAB.example", "Ann@lab.example"];
        constrain(&mut chain[at], *rng.pick(&[PERMITTED, EXCLUDED]), EMAIL, rng.pick(&bases).as_bytes());
    }),
    vary("URI constrained", Ca, |chain, at, rng| {
        add_name(leaf(chain), URI, b"spiffe://lab.example/sensor");
        let base = rng.pick(&["lab.example", ".example", "example"]);
        constrain(&mut chain[at], *rng.pick(&[PERMITTED, EXCLUDED]), URI, base.as_bytes());
    }),
    vary("subject constrained", Ca, |chain, at, rng| {
        let own = chain[at].subject.organization.to_uppercase();
        let organization = if rng.chance(1, 2) { &own } else { "other" };
        let base = sequence(&[der::attribute(b"\x55\x04\x0a", der::UTF8_STRING, organization)]);
        constrain(&mut chain[at], *rng.pick(&[PERMITTED, EXCLUDED]), DIRECTORY, &base);
    }),
    vary("intermediate's name excluded", UpperCa, |chain, at, _| {
        chain[at + 1].set(der::ALT_NAME, false, sequence(&[tlv(DNS, b"ca.other.example")]));
        constrain(&mut chain[at], EXCLUDED, DNS, b"other.example");
    }),
    // Issuers, keys and signatures.
    vary("forged", Any, |chain, at, _| chain[at].signing.is_forged = true),
    vary("SHA-1", Any, |chain, at, _| chain[at].signing.digest = Some("-sha1")),
    vary("SHA-512", Any, |chain, at, _| chain[at].signing.digest = Some("-sha512")),
    vary("weak key", Any, |chain, at, rng| chain[at].key = *rng.pick(&[KeyId::RSA_1024, KeyId::P192])),
    vary("P-521", UpperCa, |chain, at, rng| {
        chain[at].key = KeyId::P521;
        chain[at].validity = *rng.pick(&[[-DAY, DAY], [-9 * DAY, -DAY]]);
    }),
    vary("wrong authority identifier", Issued, |chain, at, rng| {
        chain[at].authority_id = *rng.pick(&[AuthorityId::WrongKey, AuthorityId::WrongSerial]);
    }),
    vary("issuer's name reencoded", Issued, |chain, at, rng| {
        chain[at].signing.reencodes_issuer = true;
        chain[at - 1].validity = *rng.pick(&[[-DAY, DAY], [-9 * DAY, -DAY]]);
    }),
    vary("issuer's name as subject", Issued, |chain, at, _| {
        chain[at].subject = chain[at - 1].subject.clone();
    }),
    vary("CA not supplied", Ca, |chain, at, _| (chain[at].is_in_file, chain[at].is_sent) = (false, false)),
    // Revocation.
    vary("on a CRL", Any, |chain, at, _| revoke(chain, at)),
    vary("intermediate on a CRL", Intermediate, |chain, at, _| revoke(chain, at)),
    vary("on an outdated CRL", Issued, |chain, at, _| {
        revoke(chain, at);
        crl(&mut chain[at - 1]).time_offset = -5 * DAY;
    }),
    vary("on a CRL whose issuer is reencoded", Issued, |chain, at, _| {
        revoke(chain, at);
        crl(&mut chain[at - 1]).signing.reencodes_issuer = true;
    }),
    vary("on a CRL with a reason", Issued, |chain, at, rng| {
        revoke(chain, at);
        let reason = tlv(0x0A, &[*rng.pick(&[1, 6, 8])]);
        crl(&mut chain[at - 1]).entry_extensions = vec![Extension::new(b"\x55\x1d\x15", false, reason)];
    }),
    vary("outdated CRL", Ca, |chain, at, _| crl(&mut chain[at]).time_offset = -5 * DAY),
    vary("future CRL", Ca, |chain, at, _| crl(&mut chain[at]).time_offset = 5 * DAY),
    vary("forged CRL", Ca, |chain, at, _| crl(&mut chain[at]).signing.is_forged = true),
    vary("CRL without cRLSign", Ca, |chain, at, _| {
        chain[at].set(der::KEY_USAGE, true, flags(CERT_SIGN));
        crl(&mut chain[at]);
    }),
    vary("CRL with an unknown critical extension", Ca, |chain, at, rng| {
        let crl = crl(&mut chain[at]);
        crl.is_version_1 = false;
        crl.revoked.push(110);
        let list = if rng.chance(1, 2) { &mut crl.extensions } else { &mut crl.entry_extensions };
        list.push(Extension::new(der::UNKNOWN, true, vec![5, 0]));
    }),
];

pub(super) fn ca_constraints(path_length: Option<usize>) -> Vec<u8> {
    sequence(&[tlv(0x01, &[0xFF]), path_length.map(|length| tlv(0x02, &[length as u8])).unwrap_or_default()])
}

/// An extended key usage: 1 is `serverAuth`, 2 `clientAuth` and 3 `codeSigning`.
pub(super) fn purposes(numbers: &[u8]) -> Vec<u8> {
    sequence(&numbers.iter().map(|number| oid(&[43, 6, 1, 5, 5, 7, 3, *number])).collect::<Vec<_>>())
}

pub(super) fn may_sign_crls(ca: &Certificate) -> bool {
    !ca.extensions.iter().any(|usage| usage.oid == der::KEY_USAGE && usage.value == flags(CERT_SIGN))
}

fn leaf(chain: &mut [Certificate]) -> &mut Certificate {
    chain.last_mut().expect("a chain has two or more certificates")
}

fn add_name(leaf: &mut Certificate, kind: u8, name: &[u8]) {
    leaf.set(der::ALT_NAME, false, sequence(&[tlv(DNS, HOST.as_bytes()), tlv(kind, name)]));
}

fn constrain(ca: &mut Certificate, list: u8, kind: u8, base: &[u8]) {
    ca.set(der::NAME_CONSTRAINTS, true, sequence(&[tlv(list, &sequence(&[tlv(kind, base)]))]));
}

fn crl(ca: &mut Certificate) -> &mut Crl {
    ca.crl.get_or_insert_default()
}

fn revoke(chain: &mut [Certificate], level: usize) {
    let serial = chain[level].serial;
    crl(&mut chain[level.saturating_sub(1)]).revoked.push(serial);
}
