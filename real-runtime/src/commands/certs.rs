//! `quorate certs`: creates a private certificate authority (CA), and issues and revokes
//! certificates.

mod node_copies;

use crate::commands::output::print_line;
use clap::{Args, value_parser};
use node_copies::NodeCertificateCopies;
use quorate_common::error::Failure;
use quorate_node::certs::{CertsArgs, DAYS, DAYS_MAX, KeyType, issue, revoke};
use std::path::PathBuf;

const AFTER_HELP: &str = "\
    Examples:\n  quorate certs certs broker,lab-server.local,192.168.1.5 sensor-7 sensor-8\n  \
    quorate certs certs --revoke sensor-7\n  quorate certs certs --new-key sensor-8";

/// Create a private CA and certificates for brokers and devices
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct CertsOptions {
    /// The certificate directory; the CA is created on first use
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// A broker, with every name and address that clients use for it, or a device. The files are named after
    /// the first name. If they exist, the certificate is renewed with the same key and keeps its old names
    #[arg(value_name = "NAME[,NAME|ADDRESS...]", num_args = 0..)]
    names: Vec<String>,
    /// Certificate validity in days; Apple devices refuse a broker with more [default: 825]
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=DAYS_MAX))]
    days: Option<u16>,
    /// Generate RSA 2048 keys, for clients without ECDSA, such as Tasmota
    #[arg(long)]
    rsa: bool,
    /// Generate ECDSA P-256 keys, the default for new names
    #[arg(long, conflicts_with = "rsa")]
    ecdsa: bool,
    /// Revoke the certificates and keys of these names. The revocation list is kept in ca.crt; `quorate
    /// revocations add` acts on a running cluster instead
    #[arg(long, requires = "names")]
    revoke: bool,
    /// Revoke the certificates of these names, and issue new ones with new keys
    #[arg(long, requires = "names")]
    new_key: bool,
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &CertsOptions) -> Result<(), Failure> {
    let args = CertsArgs {
        folder: options.folder.clone(),
        names: options.names.clone(),
        days: options.days.unwrap_or(DAYS),
        key_type: options.rsa.then_some(KeyType::Rsa).or(options.ecdsa.then_some(KeyType::Ecdsa)),
        new_keys: options.new_key,
    };
    let copies = NodeCertificateCopies::find(&args);
    let only_revokes = options.revoke && !options.new_key;
    let result = if only_revokes { revoke(&args, &print_line) } else { issue(&args, &print_line) };
    // A failed command may have changed some of the files.
    result.and(copies.update(print_line))
}

/// Silently issues a certificate for the comma-separated `names`, and updates its copies in the node directories.
#[cfg(not(madsim))]
pub(super) fn issue_for_node(folder: &std::path::Path, names: String) -> Result<(), Failure> {
    let args = CertsArgs::new(folder, vec![names]);
    let copies = NodeCertificateCopies::find(&args);
    issue(&args, &|_| Ok(())).and(copies.update(|_| Ok(())))
}
