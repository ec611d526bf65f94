//! Encodes certificates and CRLs, including the invalid ones that `rcgen` cannot produce.

use super::keys::{KeyId, TestKeys};
use std::time::Duration;

pub(super) const DAY: i64 = 86_400;
pub(super) const UTF8_STRING: u8 = 0x0C;
pub(super) const PRINTABLE_STRING: u8 = 0x13;

pub(super) const SUBJECT_KEY_ID: &[u8] = b"\x55\x1d\x0e";
pub(super) const KEY_USAGE: &[u8] = b"\x55\x1d\x0f";
pub(super) const ALT_NAME: &[u8] = b"\x55\x1d\x11";
pub(super) const BASIC_CONSTRAINTS: &[u8] = b"\x55\x1d\x13";
pub(super) const NAME_CONSTRAINTS: &[u8] = b"\x55\x1d\x1e";
pub(super) const POLICIES: &[u8] = b"\x55\x1d\x20";
pub(super) const AUTHORITY_KEY_ID: &[u8] = b"\x55\x1d\x23";
pub(super) const EXTENDED_KEY_USAGE: &[u8] = b"\x55\x1d\x25";
pub(super) const NETSCAPE_TYPE: &[u8] = b"\x60\x86\x48\x01\x86\xf8\x42\x01\x01";
pub(super) const PROXY: &[u8] = b"\x2b\x06\x01\x05\x05\x07\x01\x0e";
pub(super) const UNKNOWN: &[u8] = b"\x2a\x03\x04";

#[derive(Clone, PartialEq)]
pub(super) struct Name {
    /// Unique to one chain, so that one run of OpenSSL can verify many chains.
    pub(super) organization: String,
    pub(super) common_name: String,
    pub(super) email: Option<&'static str>,
    pub(super) string_type: u8,
}

#[derive(Clone)]
pub(super) struct Extension {
    pub(super) oid: &'static [u8],
    pub(super) is_critical: bool,
    pub(super) value: Vec<u8>,
}

/// The content of an authority key identifier.
#[derive(Clone, Copy)]
pub(super) enum AuthorityId {
    Absent,
    Key,
    KeyAndSerial,
    WrongKey,
    WrongSerial,
}

#[derive(Clone)]
pub(super) struct Certificate {
    pub(super) version: u8,
    pub(super) serial: u8,
    pub(super) subject: Name,
    pub(super) key: KeyId,
    /// `notBefore` and `notAfter`, in seconds from the time of verification.
    pub(super) validity: [i64; 2],
    pub(super) extensions: Vec<Extension>,
    pub(super) has_key_id: bool,
    pub(super) authority_id: AuthorityId,
    pub(super) signing: SigningOptions,
    pub(super) is_in_file: bool,
    pub(super) is_sent: bool,
    pub(super) crl: Option<Crl>,
}

/// How an issuer signs a certificate or CRL. The default is correct.
#[derive(Clone, Default)]
pub(super) struct SigningOptions {
    pub(super) is_forged: bool,
    pub(super) digest: Option<&'static str>,
    /// Writes the issuer's name in an equivalent encoding.
    pub(super) reencodes_issuer: bool,
}

#[derive(Clone, Default)]
pub(super) struct Crl {
    pub(super) is_version_1: bool,
    pub(super) revoked: Vec<u8>,
    /// Shifts the CRL's dates, in seconds from now: it is issued a day before, and due a day after that time.
    pub(super) time_offset: i64,
    pub(super) extensions: Vec<Extension>,
    pub(super) entry_extensions: Vec<Extension>,
    pub(super) signing: SigningOptions,
}

pub(super) fn tlv(tag: u8, content: &[u8]) -> Vec<u8> {
    let [high, low] = u16::try_from(content.len()).expect("a short value").to_be_bytes();
    let header: &[u8] = match content.len() {
        ..128 => &[tag, low],
        128..256 => &[tag, 0x81, low],
        _ => &[tag, 0x82, high, low],
    };
    [header, content].concat()
}

pub(super) fn sequence(items: &[Vec<u8>]) -> Vec<u8> {
    tlv(0x30, &items.concat())
}

pub(super) fn oid(bytes: &[u8]) -> Vec<u8> {
    tlv(0x06, bytes)
}

/// A bit string of one byte.
pub(super) fn flags(bits: u8) -> Vec<u8> {
    tlv(0x03, &[bits.trailing_zeros() as u8 % 8, bits])
}

/// A relative distinguished name with one attribute.
pub(super) fn attribute(kind: &[u8], string_type: u8, text: &str) -> Vec<u8> {
    tlv(0x31, &sequence(&[oid(kind), tlv(string_type, text.as_bytes())]))
}

fn time(seconds: i64) -> Vec<u8> {
    let at = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds.unsigned_abs());
    let (month, (hour, minute, second)) = (u8::from(at.month()), at.to_hms());
    let text = format!("{}{month:02}{:02}{hour:02}{minute:02}{second:02}Z", at.year(), at.day());
    if at.year() < 2050 { tlv(0x17, &text.as_bytes()[2..]) } else { tlv(0x18, text.as_bytes()) }
}

fn key_id(key: KeyId) -> [u8; 20] {
    [key.0; 20]
}

fn extension_list(extensions: &[Extension]) -> Vec<u8> {
    let encode = |extension: &Extension| {
        let critical = if extension.is_critical { tlv(0x01, &[0xFF]) } else { Vec::new() };
        sequence(&[oid(extension.oid), critical, tlv(0x04, &extension.value)])
    };
    sequence(&extensions.iter().map(encode).collect::<Vec<_>>())
}

impl Extension {
    pub(super) fn new(oid: &'static [u8], is_critical: bool, value: Vec<u8>) -> Self {
        Extension { oid, is_critical, value }
    }
}

impl Name {
    fn encode(&self) -> Vec<u8> {
        let email = self.email.map(|email| attribute(b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x01", 0x16, email));
        sequence(&[
            attribute(b"\x55\x04\x0a", self.string_type, &self.organization),
            attribute(b"\x55\x04\x03", self.string_type, &self.common_name),
            email.unwrap_or_default(),
        ])
    }
}

impl SigningOptions {
    fn issuer_name(&self, issuer: &Certificate) -> Vec<u8> {
        let mut name = issuer.subject.clone();
        if self.reencodes_issuer {
            name.string_type ^= UTF8_STRING ^ PRINTABLE_STRING;
            name.organization = name.organization.to_uppercase().replace(' ', "  ");
        }
        name.encode()
    }

    /// Signs the DER fields that `fields` returns, given the encoded identifier of the signature algorithm.
    fn sign(&self, keys: &TestKeys, key: KeyId, fields: impl FnOnce(Vec<u8>) -> Vec<Vec<u8>>) -> Vec<u8> {
        let algorithm = key.signature_algorithm(self.digest);
        let signed = sequence(&fields(algorithm.clone()));
        let signature = keys.sign(key, self.digest, if self.is_forged { b"other data" } else { &signed });
        sequence(&[signed, algorithm, tlv(0x03, &[&[0], &*signature].concat())])
    }
}

impl Certificate {
    /// Adds an extension, or replaces the one with the same identifier.
    pub(super) fn set(&mut self, oid: &'static [u8], is_critical: bool, value: Vec<u8>) {
        self.remove(oid);
        self.extensions.push(Extension::new(oid, is_critical, value));
    }

    pub(super) fn remove(&mut self, oid: &[u8]) {
        self.extensions.retain(|extension| extension.oid != oid);
    }

    /// Encodes and signs the certificate. `issuers_issuer` is the name for the authority key identifier.
    pub(super) fn encode(&self, issuer: &Self, issuers_issuer: &Name, keys: &TestKeys, now: i64) -> Vec<u8> {
        let key = tlv(0x80, &key_id(issuer.key));
        let serial =
            |serial| [tlv(0xA1, &tlv(0xA4, &issuers_issuer.encode())), tlv(0x82, &[serial])].concat();
        let authority_id = match self.authority_id {
            AuthorityId::Absent => None,
            AuthorityId::Key => Some(sequence(&[key])),
            AuthorityId::KeyAndSerial => Some(sequence(&[key, serial(issuer.serial)])),
            AuthorityId::WrongKey => Some(sequence(&[tlv(0x80, b"another key")])),
            AuthorityId::WrongSerial => Some(sequence(&[key, serial(127)])),
        };
        let mut extensions = self.extensions.clone();
        extensions.extend(authority_id.map(|value| Extension::new(AUTHORITY_KEY_ID, false, value)));
        if self.has_key_id {
            extensions.push(Extension::new(SUBJECT_KEY_ID, false, tlv(0x04, &key_id(self.key))));
        }
        self.signing.sign(keys, issuer.key, |algorithm| {
            vec![
                if self.version > 1 { tlv(0xA0, &tlv(0x02, &[self.version - 1])) } else { Vec::new() },
                tlv(0x02, &[self.serial]),
                algorithm,
                self.signing.issuer_name(issuer),
                sequence(&self.validity.map(|offset| time(now + offset))),
                self.subject.encode(),
                keys.public_key(self.key),
                if self.version == 3 { tlv(0xA3, &extension_list(&extensions)) } else { Vec::new() },
            ]
        })
    }
}

impl Crl {
    pub(super) fn encode(&self, issuer: &Certificate, keys: &TestKeys, now: i64) -> Vec<u8> {
        let if_version_2 = |field| if self.is_version_1 { Vec::new() } else { field };
        let entry = |serial: &u8| {
            let extensions = Some(&self.entry_extensions).filter(|list| !list.is_empty());
            let extensions = extensions.map(|list| extension_list(list)).unwrap_or_default();
            sequence(&[tlv(0x02, &[*serial]), time(now - 9 * DAY), if_version_2(extensions)])
        };
        let entries: Vec<_> = self.revoked.iter().map(entry).collect();
        let mut extensions = self.extensions.clone();
        extensions.push(Extension::new(AUTHORITY_KEY_ID, false, sequence(&[tlv(0x80, &key_id(issuer.key))])));
        self.signing.sign(keys, issuer.key, |algorithm| {
            vec![
                if_version_2(tlv(0x02, &[1])),
                algorithm,
                self.signing.issuer_name(issuer),
                time(now + self.time_offset - DAY),
                time(now + self.time_offset + DAY),
                if entries.is_empty() { Vec::new() } else { sequence(&entries) },
                if_version_2(tlv(0xA0, &extension_list(&extensions))),
            ]
        })
    }
}
