//! `quorate revocations`: revokes certificates on all nodes.

use super::shared::{group, positional, print_change};
use crate::commands::admin::api::{Api, with_query};
use crate::commands::admin::confirm::{confirm, yes_arg};
use crate::commands::admin::render::{print_result, table};
use crate::commands::args::value;
use broker_core::time::WallTime;
use clap::{ArgMatches, Command, value_parser};
use quorate_common::admin_types::v1::access::{NewRevocation, Revocation, SettingsChanged};
use quorate_common::error::Failure;
use quorate_common::text_file;
use std::path::{Path, PathBuf};

const FILE_BYTES_MAX: u64 = 512 << 10;

/// Defines the subcommand.
pub(in crate::commands) fn command() -> Command {
    group("revocations", "List, add and withdraw revocations of certificates, on all nodes").subcommands([
        Command::new("list").about("List the revoked keys, except those in the nodes' CRL files"),
        Command::new("add").about("Revoke a certificate's key, and end its connections").args([
            positional("certificate", "FILE", "The certificate, in PEM format")
                .value_parser(value_parser!(PathBuf)),
            yes_arg(),
        ]),
        Command::new("remove").about("Withdraw a revocation").args([
            positional("fingerprint", "FINGERPRINT", "The key, as in `quorate revocations list`"),
            yes_arg(),
        ]),
    ])
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    let (action, matches) = matches.subcommand().expect("a subcommand is required");
    let mut api = Api::connect(matches)?;
    match action {
        "list" => print_result(matches, &api.list::<Revocation>("/revocations", None)?, |list| {
            let row = |Revocation { fingerprint, subject, time_ms }| {
                [fingerprint, WallTime::from_millis(time_ms).to_utc_string(), subject]
            };
            table(["fingerprint", "revoked", "subject"], list.items.iter().cloned().map(row))
        }),
        "add" => {
            let path: PathBuf = value(matches, "certificate");
            let certificate = first_certificate(&path)?;
            confirm(matches, &format!("revoke the key of {}, and end its connections", path.display()))?;
            let changed: SettingsChanged = api.post("/revocations", &NewRevocation { certificate })?;
            print_change(
                matches,
                &changed,
                &format!("revoked key {}", changed.id.as_deref().unwrap_or_default()),
            )
        }
        "remove" => {
            let fingerprint: String = value(matches, "fingerprint");
            confirm(matches, &format!("let the holder of key {fingerprint} connect again"))?;
            let changed = api.delete(&with_query("/revocations", &[("fingerprint", &fingerprint)]))?;
            print_change(matches, &changed, &format!("withdrew the revocation of key {fingerprint}"))
        }
        _ => unreachable!("`revocations {action}` is defined but not dispatched"),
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
