//! A private certificate authority (CA) in a directory, which issues and revokes certificates.
//!
//! The directory holds `ca.crt` and `ca.key`, and a `.crt` and `.key` file for each name. Anyone
//! with `ca.key` can issue certificates, so that file must not be copied to brokers or devices.

mod key_type;
mod revoke;

pub use key_type::KeyType;

use crate::transport::tls::crl::FILE_BYTES_MAX;
use quorate_common::error::Failure;
use quorate_common::text_file;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData as _, SerialNumber, date_time_ymd,
};
use revoke::RevokedKeys;
use std::fmt::Display;
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;
use x509_parser::x509::X509Version;

/// Default validity of a certificate, in days: the longest that Apple devices accept of a server.
pub const DAYS: u16 = 825;
/// Validity of the CA certificate in days, and the upper limit for all other certificates.
pub const DAYS_MAX: i64 = 7_300;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const CA_NAME: &str = "ca";
/// Maximum length of a name in bytes. Names are also used as file names, and few file systems allow
/// much longer ones.
const NAME_BYTES_MAX: usize = 200;
/// Certificates are world-readable.
const CERTIFICATE_MODE: u32 = 0o644;
/// Private keys are readable by their owner only.
const KEY_MODE: u32 = 0o600;

/// Arguments of `quorate certs`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertsArgs {
    /// The directory that holds the CA and all certificates.
    pub folder: PathBuf,
    /// One entry per certificate: its name, optionally followed by comma-separated host names and
    /// IP addresses.
    pub names: Vec<String>,
    /// Validity of the certificates, in days.
    pub days: u16,
    /// The type of new keys. If `None`, a replacement has the type of the old key.
    pub key_type: Option<KeyType>,
    /// Whether to revoke the existing certificates, and replace their keys.
    pub new_keys: bool,
}

impl CertsArgs {
    /// Requests certificates for `names` with the default options.
    pub fn new(folder: &Path, names: Vec<String>) -> Self {
        CertsArgs { folder: folder.to_owned(), names, days: DAYS, key_type: None, new_keys: false }
    }
}

/// `quorate certs --revoke`: revokes the certificates and keys of `args.names`.
///
/// # Errors
/// If a certificate was not issued by the CA in the directory. Nothing is revoked in that case.
pub fn revoke(args: &CertsArgs, progress: &ProgressCallback) -> Result<(), Failure> {
    let folder = &args.folder;
    if let Some(several) = args.names.iter().find(|names| names.contains(',')) {
        return Err(Failure::usage(format!(
            "cannot revoke {several:?}; specify only the first name of each certificate, separated by \
             spaces"
        )));
    }
    let names = parse_names(args)?;
    revoke_names(folder, &names.iter().map(|names| names.first).collect::<Vec<_>>(), progress)
}

fn revoke_names(folder: &Path, names: &[&str], progress: &ProgressCallback) -> Result<(), Failure> {
    let Some((certificate, key)) = read(folder, CA_NAME, "crt")?.zip(read(folder, CA_NAME, "key")?) else {
        return Err(Failure::run(format!(
            "{} lacks {CA_NAME}.crt or {CA_NAME}.key; specify the directory in which the certificates \
             were issued",
            folder.display()
        )));
    };
    revoke::revoke(folder, &load_authority(folder, &certificate, &key)?, names)?;
    progress(&format!(
        "{}.crt: revokes {}; copy this file to every node, and send SIGHUP",
        folder.join(CA_NAME).display(),
        names.join(", ")
    ))
}

fn parse_names(args: &CertsArgs) -> Result<Vec<CertificateNames<'_>>, Failure> {
    args.names.iter().map(|names| CertificateNames::parse(names)).collect()
}

/// Issues the certificates requested in `args`, creating the CA first if necessary. An existing key is
/// reused unless it is revoked or `args.new_keys` is set.
///
/// # Errors
/// If a name is not valid in a certificate, a file cannot be read or written, or `progress` fails. With
/// `args.new_keys`, also as [`revoke()`].
pub fn issue(args: &CertsArgs, progress: &ProgressCallback) -> Result<(), Failure> {
    let names = parse_names(args)?;
    let (folder, key_type, new_keys) = (&args.folder, args.key_type, args.new_keys);
    // Revoke first, because an old key cannot be revoked once its files are overwritten.
    if new_keys {
        let mut issued = Vec::new();
        for names in &names {
            issued.extend(read(folder, names.first, "crt")?.map(|_| names.first));
        }
        if !issued.is_empty() {
            revoke_names(folder, &issued, progress)?;
        }
    }
    DirBuilder::new().recursive(true).mode(0o755).create(folder).map_err(|error| {
        Failure::run(format!(
            "cannot create the directory {}: {error}; choose another path",
            folder.display()
        ))
    })?;
    let authority = authority(folder, key_type.unwrap_or_default(), progress)?;
    let revoked = RevokedKeys::read(folder)?;
    for mut names in names {
        let previous = read(folder, names.first, "crt")?;
        let before = previous.as_deref().map_or_else(Vec::new, names_in);
        names.all.extend(before.into_iter().filter(|name| !names.all.contains(name)).collect::<Vec<_>>());
        // A damaged key does not prevent its replacement.
        let old_key = if new_keys {
            read_key(folder, names.first).unwrap_or(None)
        } else {
            read_key(folder, names.first)?
        };
        let key_type = key_type.or(old_key.as_ref().map(KeyType::of)).unwrap_or_default();
        let mut key =
            old_key.filter(|_| !new_keys).map_or_else(|| new_key(folder, names.first, key_type), Ok)?;
        if revoked.contains(&key, previous.as_deref()) {
            key = new_key(folder, names.first, key_type)?;
            progress(&format!(
                "{}.key: replaced, because the old key is revoked",
                folder.join(names.first).display()
            ))?;
        }
        if KeyType::of(&key) != key_type {
            return Err(Failure::usage(format!(
                "{}.key has another key type; add --new-key to revoke and replace it",
                folder.join(names.first).display()
            )));
        }
        let params =
            names.params(args.days, key_type).map_err(|error| signing_failure(names.first, &error))?;
        let signed = params
            .signed_by(&key, &authority.issuer)
            .map_err(|error| signing_failure(names.first, &error))?;
        let chain = signed.pem() + &authority.intermediate_pem;
        write(folder, names.first, "crt", &chain, CERTIFICATE_MODE)?;
        let description = format!("for {}; valid until {}", names.all.join(", "), params.not_after.date());
        progress(&progress_line(folder, names.first, &description))?;
    }
    Ok(())
}

/// Callback that receives a progress message for each created certificate or replaced key.
pub type ProgressCallback = dyn Fn(&str) -> Result<(), Failure>;

/// The names of one certificate.
struct CertificateNames<'a> {
    /// The common name, also used as the file stem.
    first: &'a str,
    /// The subject alternative names (host names and IP addresses), including `first`.
    all: Vec<String>,
}

/// The CA that signs certificates.
struct SigningCa {
    issuer: Issuer<'static, KeyPair>,
    /// For an intermediate CA, its certificate in PEM, which is appended to each issued certificate
    /// to complete the chain. Empty for a root CA.
    intermediate_pem: String,
}

impl<'a> CertificateNames<'a> {
    fn parse(text: &'a str) -> Result<Self, Failure> {
        let all: Vec<_> = text.split(',').map(str::trim).collect();
        let first = all[0];
        let is_plain = |name: &str| {
            let is_allowed = |char: char| char.is_ascii_alphanumeric() || "-_.".contains(char);
            (1..=NAME_BYTES_MAX).contains(&name.len())
                && name.chars().all(is_allowed)
                && !name.starts_with('.')
        };
        if first == CA_NAME || !(is_plain(first) || is_mac_address(first)) {
            return Err(Failure::usage(format!(
                "{first:?} is not a valid certificate name; use 1 to {NAME_BYTES_MAX} letters, digits, \
                 '-', '_' and '.', other than \"{CA_NAME}\", or a MAC address"
            )));
        }
        let is_wildcard = |name: &str| name.strip_prefix("*.").is_some_and(is_plain);
        match all[1..]
            .iter()
            .find(|name| !is_plain(name) && !is_wildcard(name) && name.parse::<IpAddr>().is_err())
        {
            None => Ok(CertificateNames { first, all: all.into_iter().map(str::to_owned).collect() }),
            Some(invalid) => Err(Failure::usage(format!(
                "{invalid:?} is neither a host name nor an IP address; correct the argument"
            ))),
        }
    }

    fn params(&self, days: u16, key_type: KeyType) -> Result<CertificateParams, rcgen::Error> {
        let hosts: Vec<String> = self.all.iter().filter(|name| !is_mac_address(name)).cloned().collect();
        let mut params = valid_for(CertificateParams::new(hosts)?, u32::from(days));
        params.distinguished_name = Default::default();
        params.distinguished_name.push(DnType::CommonName, self.first);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // For RSA key exchange, at a proxy that terminates TLS for older devices.
        params.key_usages.extend((key_type == KeyType::Rsa).then_some(KeyUsagePurpose::KeyEncipherment));
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        Ok(params)
    }
}

fn is_mac_address(name: &str) -> bool {
    let is_octet = |part: &str| part.len() == 2 && part.bytes().all(|byte| byte.is_ascii_hexdigit());
    matches!(name.split(':').count(), 6 | 8) && name.split(':').all(is_octet)
}

/// The subject alternative names of a PEM certificate. Empty if it cannot be parsed, which is not
/// an error because the certificate is about to be replaced.
pub fn names_in(text: &str) -> Vec<String> {
    let Ok((_, pem)) = parse_x509_pem(text.as_bytes()) else { return Vec::new() };
    let Ok(parsed) = pem.parse_x509() else { return Vec::new() };
    let Ok(Some(names)) = parsed.subject_alternative_name() else { return Vec::new() };
    let names = names.value.general_names.iter().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from))
                .ok()
                .map(|address| address.to_string())
        }
        _ => None,
    });
    names.collect()
}

/// Loads the CA from `folder`, or creates one if there is none.
fn authority(folder: &Path, key_type: KeyType, progress: &ProgressCallback) -> Result<SigningCa, Failure> {
    let (certificate, key) = (read(folder, CA_NAME, "crt")?, read(folder, CA_NAME, "key")?);
    match (certificate, key) {
        (Some(certificate), Some(key)) => load_authority(folder, &certificate, &key),
        (None, None) => new_authority(folder, key_type, progress),
        // A CA key without a CA certificate: an earlier run was interrupted between writing the two
        // files. Nothing has been issued yet, so create a new CA.
        (None, Some(_)) if !has_certificates(folder) => new_authority(folder, key_type, progress),
        (found, _) => {
            let (present, missing) = if found.is_some() { ("crt", "key") } else { ("key", "crt") };
            Err(Failure::run(format!(
                "{} has {CA_NAME}.{present} but no {CA_NAME}.{missing}; restore the missing file, or \
                 choose another directory for a new CA",
                folder.display()
            )))
        }
    }
}

fn load_authority(folder: &Path, certificate: &str, key: &str) -> Result<SigningCa, Failure> {
    let ca_failure = |why: &dyn Display| {
        Failure::run(format!(
            "cannot use the CA in {}: {why}; restore its files, or choose another directory for a new CA",
            folder.display()
        ))
    };
    let key = parse_key(&folder.join(format!("{CA_NAME}.key")), key)?;
    let (_, pem) = parse_x509_pem(certificate.as_bytes()).map_err(|error| ca_failure(&error))?;
    let parsed = pem.parse_x509().map_err(|error| ca_failure(&error))?;
    if parsed.public_key().raw != key.subject_public_key_info() {
        return Err(ca_failure(&format_args!("{CA_NAME}.key does not match {CA_NAME}.crt")));
    }
    // X.509 version 1 has no CA flag, so accept such a certificate if it is self-issued.
    if !parsed.is_ca() && (parsed.version() != X509Version::V1 || parsed.issuer() != parsed.subject()) {
        return Err(ca_failure(&format_args!("{CA_NAME}.crt is not a CA certificate")));
    }
    let intermediate_pem =
        if parsed.issuer() == parsed.subject() { String::new() } else { revoke::without_crls(certificate) };
    let issuer = Issuer::from_ca_cert_pem(certificate, key).map_err(|error| ca_failure(&error))?;
    Ok(SigningCa { issuer, intermediate_pem })
}

fn has_certificates(folder: &Path) -> bool {
    let is_certificate = |path: &Path| path.extension().is_some_and(|extension| extension == "crt");
    // Assume that an unreadable directory contains certificates.
    fs::read_dir(folder).map_or(true, |files| files.flatten().any(|file| is_certificate(&file.path())))
}

fn new_authority(
    folder: &Path,
    key_type: KeyType,
    progress: &ProgressCallback,
) -> Result<SigningCa, Failure> {
    let failed = |error: rcgen::Error| signing_failure(CA_NAME, &error);
    let key = read_key(folder, CA_NAME)?.map_or_else(|| new_key(folder, CA_NAME, key_type), Ok)?;
    let days = u32::try_from(DAYS_MAX).expect("DAYS_MAX fits in u32");
    let mut params = valid_for(CertificateParams::default(), days);
    params.distinguished_name = Default::default();
    // Devices look up a CA by its subject name, so the name must be unique.
    let number = getrandom::u32().map_err(|error| {
        Failure::run(format!("cannot get random numbers from the operating system: {error}"))
    })?;
    params.distinguished_name.push(DnType::CommonName, format!("Quorate authority {number:08x}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let certificate = params.self_signed(&key).map_err(failed)?;
    write(folder, CA_NAME, "crt", &certificate.pem(), CERTIFICATE_MODE)?;
    progress(&progress_line(
        folder,
        CA_NAME,
        "the CA; anyone with its key can issue certificates, so keep the key private",
    ))?;
    Ok(SigningCa { issuer: Issuer::new(params, key), intermediate_pem: String::new() })
}

/// Makes the certificate valid from yesterday until `days` days from now. The start is backdated to
/// tolerate clock skew on devices.
fn valid_for(mut params: CertificateParams, days: u32) -> CertificateParams {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let yesterday = date_time_ymd(1970, 1, 1) + now.saturating_sub(DAY);
    let mut period = DAY * (days + 1);
    if days <= DAYS.into() {
        // Apple's 825-day limit on validity includes the backdated day and the last second.
        period = period.min(DAY * DAYS.into() - Duration::from_secs(1));
    }
    (params.not_before, params.not_after) = (yesterday, yesterday + period);
    // A renewed certificate reuses the key, but needs a different serial number.
    params.serial_number = getrandom::u64().ok().map(|number| SerialNumber::from(number >> 1));
    params
}

/// Loads the key of `name`, if there is one.
fn read_key(folder: &Path, name: &str) -> Result<Option<KeyPair>, Failure> {
    read(folder, name, "key")?.map(|text| parse_key(&folder.join(format!("{name}.key")), &text)).transpose()
}

/// Generates and writes a key.
fn new_key(folder: &Path, name: &str, key_type: KeyType) -> Result<KeyPair, Failure> {
    let key = key_type.generate().map_err(|error| signing_failure(name, &error))?;
    write(folder, name, "key", &key.serialize_pem(), KEY_MODE)?;
    Ok(key)
}

fn parse_key(path: &Path, text: &str) -> Result<KeyPair, Failure> {
    KeyPair::from_pem(text).map_err(|error| {
        let path = path.display();
        Failure::run(format!(
            "cannot use the key in {path}: {error}; convert it to unencrypted PKCS #8: openssl pkcs8 \
             -topk8 -nocrypt -in {path} -out NEW"
        ))
    })
}

fn signing_failure(name: &str, error: &dyn Display) -> Failure {
    Failure::run(format!("cannot issue a certificate for {name}: {error}"))
}

fn read(folder: &Path, name: &str, extension: &str) -> Result<Option<String>, Failure> {
    let path = folder.join(format!("{name}.{extension}"));
    match text_file::read(&path, FILE_BYTES_MAX) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::run(format!(
            "cannot read {}: {error}; correct the file, or remove it",
            path.display()
        ))),
    }
}

fn write(folder: &Path, name: &str, extension: &str, text: &str, mode: u32) -> Result<(), Failure> {
    let path = folder.join(format!("{name}.{extension}"));
    text_file::replace(&path, text, mode)
        .map_err(|error| Failure::run(format!("cannot write {}: {error}", path.display())))
}

fn progress_line(folder: &Path, name: &str, description: &str) -> String {
    let file = folder.join(name);
    let file = file.display();
    format!("{file}.crt, {file}.key: {description}")
}
