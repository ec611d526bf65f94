//! The name constraints of a CA (RFC 5280 section 4.2.1.10).
//!
//! webpki applies them only to alternative names, and only up to the first CA in the file. OpenSSL also
//! applies them to the e-mail addresses and the common name in a subject. The latter is a client's user name.

use crate::transport::tls::certificate;
use crate::transport::tls::error::CertDefect;
use crate::transport::tls::issuer::CanonicalName;
use x509_parser::asn1_rs::{Any, Class, FromDer as _, Sequence, Tag};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;

/// Bounds the work for one pair of a CA and a certificate.
const COMPARISONS_MAX: usize = 1 << 18;
/// `id-on-SmtpUTF8Mailbox`, an e-mail address in an `otherName`.
const UTF8_MAILBOX: &[u8] = b"\x2b\x06\x01\x05\x05\x07\x08\x09";

#[derive(Default)]
pub(super) struct NameConstraints<'a> {
    permitted: Vec<GeneralName<'a>>,
    excluded: Vec<GeneralName<'a>>,
}

/// How a name relates to the subtree of one constraint.
#[derive(PartialEq)]
enum SubtreeRelation {
    OtherType,
    Inside,
    Outside,
    /// The name cannot be compared, so it fails against both a permitted and an excluded subtree.
    Undecidable,
}

impl<'a> NameConstraints<'a> {
    /// The constraints in `ca`, if it has any.
    pub(super) fn of(ca: &X509Certificate<'a>) -> Result<Option<Self>, CertDefect> {
        let extension = ca
            .get_extension_unique(&OID_X509_EXT_NAME_CONSTRAINTS)
            .map_err(|_| CertDefect::InvalidExtension)?;
        extension
            .map(|extension| Self::parse(extension.value).ok_or(CertDefect::InvalidExtension))
            .transpose()
    }

    /// Unlike the parser of x509-parser, this one skips nothing that it does not understand.
    fn parse(der: &'a [u8]) -> Option<Self> {
        let mut constraints = NameConstraints::default();
        let ([], mut lists) = split_sequence(der)? else { return None };
        for (tag, bases) in [(0, &mut constraints.permitted), (1, &mut constraints.excluded)] {
            let Ok((rest, list)) = Any::from_der(lists) else { break };
            if (list.class(), list.tag()) != (Class::ContextSpecific, Tag(tag)) {
                continue;
            }
            let mut subtrees = list.data;
            while !subtrees.is_empty() {
                let (next, subtree) = split_sequence(subtrees)?;
                // RFC 5280 forbids the fields `minimum` and `maximum`, which would follow.
                match GeneralName::from_der(subtree).ok()? {
                    ([], base) if !matches!(base, GeneralName::Invalid(..)) => bases.push(base),
                    _ => return None,
                }
                subtrees = next;
            }
            lists = rest;
        }
        lists.is_empty().then_some(constraints)
    }

    /// Whether all names of `certificate` satisfy the constraints.
    pub(super) fn permit(&self, certificate: &X509Certificate<'_>, is_end_entity: bool) -> bool {
        let Ok(alternative) = certificate.subject_alternative_name() else { return false };
        let mut names = alternative.map(|names| names.value.general_names.clone()).unwrap_or_default();
        let subject = certificate.subject();
        let common_names: Vec<_> = subject.iter_common_name().filter_map(certificate::text_of).collect();
        if is_end_entity && !names.iter().any(|name| matches!(name, GeneralName::DNSName(_))) {
            let hosts = common_names.iter().filter(|name| is_host_name(name));
            names.extend(hosts.map(|host| GeneralName::DNSName(host)));
        }
        for email in subject.iter_email() {
            match email.as_str() {
                Ok(text) if email.attr_value().tag() == Tag::Ia5String => {
                    names.push(GeneralName::RFC822Name(text));
                }
                _ => return false,
            }
        }
        names.extend(subject.iter().next().map(|_| GeneralName::DirectoryName(subject.clone())));
        names.len().saturating_mul(self.permitted.len() + self.excluded.len()) <= COMPARISONS_MAX
            && names.iter().all(|name| self.permit_name(name))
    }

    fn permit_name(&self, name: &GeneralName<'_>) -> bool {
        let permitted = || self.permitted.iter().map(|base| relation(name, base));
        let mut excluded = self.excluded.iter().map(|base| relation(name, base));
        (permitted().all(|found| found == SubtreeRelation::OtherType)
            || permitted().any(|found| found == SubtreeRelation::Inside))
            && excluded.all(|found| matches!(found, SubtreeRelation::OtherType | SubtreeRelation::Outside))
    }
}

/// The bytes after the sequence at the start of `der`, and the content of that sequence.
fn split_sequence(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (rest, sequence) = Sequence::from_der(der).ok()?;
    let end = der.len() - rest.len();
    Some((rest, &der[end - sequence.content.len()..end]))
}

fn relation(name: &GeneralName<'_>, base: &GeneralName<'_>) -> SubtreeRelation {
    use GeneralName::{DNSName, DirectoryName, IPAddress, OtherName, RFC822Name, URI};
    let is_inside = match (name, base) {
        (DNSName(name), DNSName(base)) => is_in_domain(name, base),
        (RFC822Name(name), RFC822Name(base)) => is_mailbox_in(name, base),
        (URI(name), URI(base)) => host_of(name).map(|host| is_host_in(host, base)),
        (IPAddress(address), IPAddress(network)) => is_in_network(address, network),
        (DirectoryName(name), DirectoryName(base)) => {
            Some(CanonicalName::of(name).starts_with(&CanonicalName::of(base)))
        }
        (OtherName(kind, _), RFC822Name(_)) if kind.as_bytes() == UTF8_MAILBOX => None,
        (OtherName(kind, _), OtherName(other, _)) if kind != other => return SubtreeRelation::OtherType,
        _ if std::mem::discriminant(name) == std::mem::discriminant(base) => None,
        _ => return SubtreeRelation::OtherType,
    };
    match is_inside {
        Some(true) => SubtreeRelation::Inside,
        Some(false) => SubtreeRelation::Outside,
        None => SubtreeRelation::Undecidable,
    }
}

/// Whether a common name has the form of a DNS name with two or more labels.
fn is_host_name(name: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    name.contains('.') && name.split('.').all(is_label)
}

/// The part of `name` before `suffix`, which is compared without regard to case.
fn before_suffix<'a>(name: &'a str, suffix: &str) -> Option<&'a str> {
    let (start, end) = name.split_at_checked(name.len().checked_sub(suffix.len())?)?;
    end.eq_ignore_ascii_case(suffix).then_some(start)
}

/// Whether the DNS `name` is in the domain `base`. `None` if that is undecidable: for a name with a final
/// dot, and for a wildcard that matches names both inside and outside of `base`.
fn is_in_domain(name: &str, base: &str) -> Option<bool> {
    let is_label_boundary = |start: &str| start.is_empty() || start.ends_with('.') || base.starts_with('.');
    if base.is_empty() || before_suffix(name, base).is_some_and(is_label_boundary) {
        return Some(true);
    }
    let parents = name.strip_prefix("*.").zip(base.split_once('.'));
    let overlaps = parents.is_some_and(|(parent, (_, of_base))| parent.eq_ignore_ascii_case(of_base));
    (!overlaps && !name.ends_with('.')).then_some(false)
}

/// For e-mail addresses and URIs, `base` is one host, or with a leading dot all hosts in a domain.
fn is_host_in(host: &str, base: &str) -> bool {
    before_suffix(host, base).is_some_and(|start| start.is_empty() != base.starts_with('.'))
}

fn is_mailbox_in(address: &str, base: &str) -> Option<bool> {
    let (user, host) = address.rsplit_once('@')?;
    Some(match base.rsplit_once('@') {
        Some((only_user, only_host)) => {
            (only_user.is_empty() || only_user == user) && only_host.eq_ignore_ascii_case(host)
        }
        None => is_host_in(host, base),
    })
}

/// The host of a URI. `None` if parsers disagree about it, as with user information or a colon in the path.
fn host_of(uri: &str) -> Option<&str> {
    let rest = uri.split_once(':')?.1.strip_prefix("//")?;
    let host = rest.split(if rest.contains(':') { ':' } else { '/' }).next()?;
    (is_host_name(host) && !rest.contains('@')).then_some(host)
}

/// `network` is an address followed by its mask.
fn is_in_network(address: &[u8], network: &[u8]) -> Option<bool> {
    if !matches!((address.len(), network.len()), (4 | 16, 8 | 32)) {
        return None;
    }
    let (base, mask) = network.split_at(network.len() / 2);
    let mut bytes = address.iter().zip(base).zip(mask);
    Some(address.len() == base.len() && bytes.all(|((byte, base), mask)| (byte ^ base) & mask == 0))
}

#[cfg(test)]
mod tests {
    use super::{host_of, is_in_domain, is_in_network};

    #[test]
    fn ambiguous_names_satisfy_no_constraint() {
        assert_eq!(is_in_domain("*.lab.example", "lab.example"), Some(true));
        assert_eq!(is_in_domain("*.lab.example", "other.example"), Some(false));
        assert_eq!(is_in_domain("*.lab.example", "vault.lab.example"), None);
        assert_eq!(is_in_domain("vault.lab.example.", "vault.lab.example"), None);
        assert_eq!(host_of("mqtts://lab.example:8883/a"), Some("lab.example"));
        assert_eq!(host_of("mqtts://lab.example:secret@other.example/"), None);
        assert_eq!(is_in_network(&[0; 16], &[0; 8]), Some(false));
        assert_eq!(is_in_network(&[0; 5], &[0; 10]), None);
    }
}
