//! `quorate revocations`: revokes certificates on all nodes.

use super::shared::print_change;
use crate::commands::admin::api::{AdminOptions, with_query};
use crate::commands::admin::confirm::ConfirmFlag;
use crate::commands::admin::render::{print_result, table};
use broker_core::time::WallTime;
use clap::{Args, Subcommand};
use quorate_common::admin_types::v1::access::{NewRevocation, Revocation, SettingsChanged};
use quorate_common::calendar::utc_string;
use quorate_common::error::Failure;
use quorate_common::text_file;
use std::path::{Path, PathBuf};

const FILE_BYTES_MAX: u64 = 512 << 10;

/// List, add and withdraw revocations of certificates, on all nodes
#[derive(Args)]
#[command(arg_required_else_help = false)]
pub(crate) struct RevocationsOptions {
    #[command(flatten)]
    admin: AdminOptions,
    #[command(subcommand)]
    action: RevocationsCommand,
}

#[derive(Subcommand)]
enum RevocationsCommand {
    /// List the revoked keys, except those in the nodes' CRL files
    List,
    /// Revoke a certificate's key, and end its connections
    Add {
        /// The certificate, in PEM format
        #[arg(value_name = "FILE")]
        certificate: PathBuf,
        #[command(flatten)]
        confirmation: ConfirmFlag,
    },
    /// Withdraw a revocation
    Remove {
        /// The key, as in `quorate revocations list`
        fingerprint: String,
        #[command(flatten)]
        confirmation: ConfirmFlag,
    },
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(
    RevocationsOptions { admin, action }: &RevocationsOptions,
) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    match action {
        RevocationsCommand::List => {
            print_result(admin.format, &api.list::<Revocation>("/revocations", None)?, |list| {
                let row = |Revocation { fingerprint, subject, time_ms }| {
                    [fingerprint, utc_string(WallTime::from_millis(time_ms)), subject]
                };
                table(["fingerprint", "revoked", "subject"], list.items.iter().cloned().map(row))
            })
        }
        RevocationsCommand::Add { certificate: path, confirmation } => {
            let certificate = first_certificate(path)?;
            confirmation.ask(&format!("revoke the key of {}, and end its connections", path.display()))?;
            let changed: SettingsChanged = api.post("/revocations", &NewRevocation { certificate })?;
            print_change(
                admin.format,
                &changed,
                &format!("revoked key {}", changed.id.as_deref().unwrap_or_default()),
            )
        }
        RevocationsCommand::Remove { fingerprint, confirmation } => {
            confirmation.ask(&format!("let the holder of key {fingerprint} connect again"))?;
            let changed = api.delete(&with_query("/revocations", &[("fingerprint", fingerprint)]))?;
            print_change(admin.format, &changed, &format!("withdrew the revocation of key {fingerprint}"))
        }
    }
}

/// Reads only the first certificate, so that a private key in the same file is never sent.
fn first_certificate(path: &Path) -> Result<String, Failure> {
    const END: &str = "-----END CERTIFICATE-----";
    let text = text_file::read(path, FILE_BYTES_MAX).map_err(|error| {
        Failure::usage(format!("cannot read {}: {error}; give a PEM file", path.display()))
    })?;
    let block = text.find("-----BEGIN CERTIFICATE-----").and_then(|start| text[start..].split_once(END));
    block.map(|(block, _)| format!("{block}{END}\n")).ok_or_else(|| {
        Failure::usage(format!("{} has no certificate in PEM format; give the .crt file", path.display()))
    })
}
