//! `quorate certs`: makes an authority for one lab, and issues and revokes its certificates.
//!
//! The folder holds `ca.crt` and `ca.key`, and a pair of the same kind for each name. Whoever has
//! `ca.key` can sign more certificates, so that file belongs on no broker and on no device.

mod revoke;

use crate::cli::CertsArgs;
use crate::failure::Failure;
use crate::text_file;
use crate::tls::crl::FILE_BYTES_MAX;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData as _, SerialNumber, date_time_ymd,
};
use revoke::RevokedKeys;
use std::fmt::Display;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;

/// How many days a certificate is valid by default.
pub const DAYS: u16 = 3_650;
/// How many days an authority is valid. No certificate can be valid for longer.
pub const DAYS_MAX: i64 = 7_300;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const AUTHORITY: &str = "ca";
/// The longest name, in bytes. Names are also file names, and few systems allow much longer
/// ones.
const NAME_BYTES_MAX: usize = 200;
/// Everybody may read a certificate.
const CERTIFICATE_MODE: u32 = 0o644;
/// Only its owner may read a key.
const KEY_MODE: u32 = 0o600;

/// Carries out `args`.
///
/// # Errors
/// If a name cannot be in a certificate, or a file cannot be read or written. Wrong names are found
/// before anything is written.
pub fn run(args: &CertsArgs) -> Result<(), Failure> {
    make(args, &print)
}

/// `quorate certs --revoke`: revokes the certificates and keys of `args.names`.
///
/// # Errors
/// If the authority in the folder has not issued one of the certificates. Nothing is revoked then.
pub(crate) fn revoke(args: &CertsArgs) -> Result<(), Failure> {
    let folder = &args.folder;
    if let Some(several) = args.names.iter().find(|names| names.contains(',')) {
        return Err(Failure::usage(format!(
            "cannot revoke {several:?}; give only the first name of each certificate, separated by spaces"
        )));
    }
    let names = parse_names(args)?;
    revoke_names(folder, &names.iter().map(|names| names.first).collect::<Vec<_>>())
}

/// `quorate certs --new-key`: revokes the existing certificates of `args.names`, and issues new ones
/// with new keys. An old key that stayed valid could not be revoked once its files are replaced.
///
/// # Errors
/// As [`revoke()`] and [`run`].
pub(crate) fn replace_keys(args: &CertsArgs) -> Result<(), Failure> {
    let mut issued = Vec::new();
    for names in parse_names(args)? {
        issued.extend(read(&args.folder, names.first, "crt")?.map(|_| names.first));
    }
    if !issued.is_empty() {
        revoke_names(&args.folder, &issued)?;
    }
    issue(args, true, &print)
}

fn revoke_names(folder: &Path, names: &[&str]) -> Result<(), Failure> {
    let Some((certificate, key)) = read(folder, AUTHORITY, "crt")?.zip(read(folder, AUTHORITY, "key")?)
    else {
        return Err(Failure::run(format!(
            "{} lacks {AUTHORITY}.crt or {AUTHORITY}.key; give the folder in which the certificates were made",
            folder.display()
        )));
    };
    revoke::revoke(folder, &known_authority(folder, &certificate, &key)?, names)?;
    print(&format!(
        "{}.crt: revokes {}; copy this file to every node, and send SIGHUP",
        folder.join(AUTHORITY).display(),
        names.join(", ")
    ))
}

fn print(line: &str) -> Result<(), Failure> {
    writeln!(io::stdout(), "{line}")
        .map_err(|error| Failure::run(format!("cannot write to standard output: {error}")))
}

fn parse_names(args: &CertsArgs) -> Result<Vec<Names<'_>>, Failure> {
    args.names.iter().map(|names| Names::parse(names)).collect()
}

/// Carries out `args`, and hands a line to `tell` for each pair of files.
///
/// # Errors
/// As [`run`], and if `tell` fails.
pub fn make(args: &CertsArgs, tell: &Tell) -> Result<(), Failure> {
    issue(args, false, tell)
}

/// Issues the certificates. An existing key stays, unless it is revoked or `new_keys` is set.
fn issue(args: &CertsArgs, new_keys: bool, tell: &Tell) -> Result<(), Failure> {
    let names = parse_names(args)?;
    let folder = &args.folder;
    DirBuilder::new().recursive(true).mode(0o755).create(folder).map_err(|error| {
        Failure::run(format!("cannot make the folder {}: {error}; choose another", folder.display()))
    })?;
    let authority = authority(folder, tell)?;
    let revoked = RevokedKeys::read(folder)?;
    for mut names in names {
        let previous = read(folder, names.first, "crt")?;
        let before = previous.as_deref().map_or_else(Vec::new, names_in);
        names.all.extend(before.into_iter().filter(|name| !names.all.contains(name)).collect::<Vec<_>>());
        let mut key = if new_keys { new_key(folder, names.first)? } else { key(folder, names.first)? };
        if revoked.has(&key, previous.as_deref()) {
            key = new_key(folder, names.first)?;
            tell(&format!(
                "{}.key: replaced, because the old key is revoked",
                folder.join(names.first).display()
            ))?;
        }
        let params = names.params(args.days).map_err(|error| cannot_sign(names.first, &error))?;
        let signed =
            params.signed_by(&key, &authority.issuer).map_err(|error| cannot_sign(names.first, &error))?;
        let chain = signed.pem() + &authority.above;
        write(folder, names.first, "crt", &chain, CERTIFICATE_MODE)?;
        tell(&line(folder, names.first, &format!("for {}", names.all.join(", "))))?;
    }
    Ok(())
}

/// Tells what was made.
pub type Tell = dyn Fn(&str) -> Result<(), Failure>;

/// The names of one certificate.
struct Names<'a> {
    /// The common name, which is also the name of the files.
    first: &'a str,
    /// All names and addresses that a broker with this certificate can have, the first one
    /// included.
    all: Vec<String>,
}

/// The authority that signs certificates.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The authority's certificate if another authority signed it, because clients may need it too.
    /// Otherwise empty.
    above: String,
}

impl<'a> Names<'a> {
    fn parse(text: &'a str) -> Result<Self, Failure> {
        let all: Vec<_> = text.split(',').map(str::trim).collect();
        let first = all[0];
        let is_plain = |name: &str| {
            let good = |char: char| char.is_ascii_alphanumeric() || "-_.".contains(char);
            (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(good) && !name.starts_with('.')
        };
        if first == AUTHORITY || !is_plain(first) {
            return Err(Failure::usage(format!(
                "{first:?} cannot be the name of a certificate; take 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' and '.', \
                 and not \"{AUTHORITY}\""
            )));
        }
        let is_wildcard = |name: &str| name.strip_prefix("*.").is_some_and(is_plain);
        match all.iter().find(|name| !is_plain(name) && !is_wildcard(name) && name.parse::<IpAddr>().is_err())
        {
            None => Ok(Names { first, all: all.into_iter().map(str::to_owned).collect() }),
            Some(wrong) => Err(Failure::usage(format!(
                "{wrong:?} is neither a name nor an address of a machine; correct it"
            ))),
        }
    }

    fn params(&self, days: u16) -> Result<CertificateParams, rcgen::Error> {
        let mut params = valid_for(CertificateParams::new(self.all.clone())?, u32::from(days));
        params.distinguished_name = Default::default();
        params.distinguished_name.push(DnType::CommonName, self.first);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        Ok(params)
    }
}

/// The names in a certificate. A certificate that cannot be read has none, because it is replaced.
fn names_in(text: &str) -> Vec<String> {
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

/// The authority in `folder`, or a new one if there is none.
fn authority(folder: &Path, tell: &Tell) -> Result<Authority, Failure> {
    let (certificate, key) = (read(folder, AUTHORITY, "crt")?, read(folder, AUTHORITY, "key")?);
    match (certificate, key) {
        (Some(certificate), Some(key)) => known_authority(folder, &certificate, &key),
        (None, None) => new_authority(folder, tell),
        // An earlier run was stopped after it wrote the key, and before it wrote the certificate.
        (None, Some(_)) if !has_certificates(folder) => new_authority(folder, tell),
        (found, _) => {
            let (there, missing) = if found.is_some() { ("crt", "key") } else { ("key", "crt") };
            Err(Failure::run(format!(
                "{} has {AUTHORITY}.{there} and no {AUTHORITY}.{missing}; bring that back, or choose another folder for a new \
                 authority",
                folder.display()
            )))
        }
    }
}

fn known_authority(folder: &Path, certificate: &str, key: &str) -> Result<Authority, Failure> {
    let unusable = |why: &dyn Display| {
        Failure::run(format!(
            "cannot use the authority in {}: {why}; bring its files back, or choose another folder for a new one",
            folder.display()
        ))
    };
    let key = parse_key(&folder.join(format!("{AUTHORITY}.key")), key)?;
    let (_, pem) = parse_x509_pem(certificate.as_bytes()).map_err(|error| unusable(&error))?;
    let parsed = pem.parse_x509().map_err(|error| unusable(&error))?;
    if parsed.public_key().raw != key.subject_public_key_info() {
        return Err(unusable(&format_args!("{AUTHORITY}.key does not belong to {AUTHORITY}.crt")));
    }
    if !parsed.is_ca() {
        return Err(unusable(&format_args!("{AUTHORITY}.crt is the certificate of no authority")));
    }
    let above =
        if parsed.issuer() == parsed.subject() { String::new() } else { revoke::without_crls(certificate) };
    let issuer = Issuer::from_ca_cert_pem(certificate, key).map_err(|error| unusable(&error))?;
    Ok(Authority { issuer, above })
}

fn has_certificates(folder: &Path) -> bool {
    let is_certificate = |path: &Path| path.extension().is_some_and(|kind| kind == "crt");
    // A folder that cannot be read may have certificates.
    fs::read_dir(folder).map_or(true, |files| files.flatten().any(|file| is_certificate(&file.path())))
}

fn new_authority(folder: &Path, tell: &Tell) -> Result<Authority, Failure> {
    let failed = |error: rcgen::Error| cannot_sign(AUTHORITY, &error);
    let key = key(folder, AUTHORITY)?;
    let days = u32::try_from(DAYS_MAX).expect("a small number");
    let mut params = valid_for(CertificateParams::default(), days);
    params.distinguished_name = Default::default();
    // Devices look up authorities by name, so no two authorities may have the same name.
    let number = getrandom::u32()
        .map_err(|error| Failure::run(format!("the system gives no random numbers: {error}")))?;
    params.distinguished_name.push(DnType::CommonName, format!("Quorate authority {number:08x}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let certificate = params.self_signed(&key).map_err(failed)?;
    write(folder, AUTHORITY, "crt", &certificate.pem(), CERTIFICATE_MODE)?;
    tell(&line(folder, AUTHORITY, "the authority; whoever has its key can sign, so keep that to yourself"))?;
    Ok(Authority { issuer: Issuer::new(params, key), above: String::new() })
}

/// Makes the certificate valid from yesterday until `days` days from now. It begins yesterday
/// because the clocks of devices differ.
fn valid_for(mut params: CertificateParams, days: u32) -> CertificateParams {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let yesterday = date_time_ymd(1970, 1, 1) + now.saturating_sub(DAY);
    (params.not_before, params.not_after) = (yesterday, yesterday + DAY * (days + 1));
    // A renewed certificate has the same key as the old one, but must have another serial number.
    params.serial_number = getrandom::u64().ok().map(|number| SerialNumber::from(number >> 1));
    params
}

/// The key of `name`, or a new one if there is none.
fn key(folder: &Path, name: &str) -> Result<KeyPair, Failure> {
    match read(folder, name, "key")? {
        Some(text) => parse_key(&folder.join(format!("{name}.key")), &text),
        None => new_key(folder, name),
    }
}

/// Generates and writes a key, of a kind that even the smallest devices know.
fn new_key(folder: &Path, name: &str) -> Result<KeyPair, Failure> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| cannot_sign(name, &error))?;
    write(folder, name, "key", &key.serialize_pem(), KEY_MODE)?;
    Ok(key)
}

fn parse_key(path: &Path, text: &str) -> Result<KeyPair, Failure> {
    KeyPair::from_pem(text).map_err(|error| {
        let path = path.display();
        Failure::run(format!(
            "cannot use the key in {path}: {error}; bring it into the form that is read here: openssl pkcs8 -topk8 -nocrypt \
             -in {path} -out NEW"
        ))
    })
}

fn cannot_sign(name: &str, error: &rcgen::Error) -> Failure {
    Failure::run(format!("cannot make a certificate for {name}: {error}"))
}

fn read(folder: &Path, name: &str, kind: &str) -> Result<Option<String>, Failure> {
    let path = folder.join(format!("{name}.{kind}"));
    match text_file::read(&path, FILE_BYTES_MAX) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::run(format!(
            "cannot read {}: {error}; correct the file, or remove it",
            path.display()
        ))),
    }
}

fn write(folder: &Path, name: &str, kind: &str, text: &str, mode: u32) -> Result<(), Failure> {
    let path = folder.join(format!("{name}.{kind}"));
    text_file::replace(&path, text, mode)
        .map_err(|error| Failure::run(format!("cannot write {}: {error}", path.display())))
}

fn line(folder: &Path, name: &str, what: &str) -> String {
    let file = folder.join(name);
    let file = file.display();
    format!("{file}.crt, {file}.key: {what}")
}
