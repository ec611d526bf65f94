//! `quorate renew`: gives each node a new certificate, without a restart.
//!
//! It needs no quorum and no TLS connection, so it also works after the certificates have expired.

use super::DeployedClusterArgs;
use super::cluster::DeployedCluster;
use super::host::RemoteHost;
use super::lab::DeploymentDir;
use crate::commands::admin::render::table;
use crate::commands::output::print_line;
use broker_core::time::WallTime;
use clap::Args;
use quorate_common::address::Host;
use quorate_common::calendar::utc_string;
use quorate_common::error::Failure;
use quorate_common::noun::counted;
use quorate_common::text_file;
use quorate_node::certs::{self, DAYS};
use x509_parser::pem::{Pem, parse_x509_pem};

const CA_BYTES_MAX: u64 = 16 << 20;

/// Renew the certificates of all nodes, without a restart
#[derive(Args)]
#[command(after_help = "Example:\n  quorate renew lab")]
pub(crate) struct RenewOptions {
    #[command(flatten)]
    existing: DeployedClusterArgs,
}

/// The certificate that a host has.
struct InstalledCertificate {
    /// The values of `tls.certificate` and `tls.key`.
    paths: [String; 2],
    /// Its common name, followed by its other names.
    names: Vec<String>,
    valid_until: String,
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(RenewOptions { existing }: &RenewOptions) -> Result<(), Failure> {
    let lab = existing.lab()?;
    lab.check_ca_key()?;
    let mut cluster = DeployedCluster::new(lab, existing.access.sudo()?);
    // With expired certificates, no node can list the members.
    let is_listed = cluster.ask_for_members(None)?.is_ok();
    let addresses = if is_listed { member_addresses(&cluster) } else { cluster.lab.known_addresses()? };
    // The others are renewed without a lost host, because replacing it needs a working cluster.
    let (mut found, mut rows, mut missed) = (Vec::new(), Vec::new(), Vec::new());
    for address in &addresses {
        let inspected = cluster.connect(address).and_then(|index| {
            inspect(&mut cluster.hosts[index], &cluster.lab).map(|certificate| (index, certificate))
        });
        match inspected {
            Ok((index, certificate)) => {
                let name = cluster.hosts[index].name().to_owned();
                rows.push([name, certificate.names.join(", "), certificate.valid_until.clone()]);
                found.push((index, certificate));
            }
            Err(error) => missed.push(error.to_string()),
        }
    }
    if !found.is_empty() {
        print_line(&format!("\n{}", table(["host", "names", "old expiry date"], rows)))?;
        let count = counted(found.len() as u64, "certificate");
        existing.confirmation.ask(&format!("renew {count} for {DAYS} days, without a restart"))?;
        cluster.lab.save()?;
    }
    for (index, certificate) in &found {
        renew(&mut cluster.hosts[*index], certificate, &cluster.lab)?;
    }
    if !missed.is_empty() {
        let (renewed, count) = (found.len(), addresses.len());
        return Err(Failure::run(format!("renewed {renewed} of {count} nodes:\n  {}", missed.join("\n  "))));
    }
    cluster
        .hosts
        .iter_mut()
        .filter(|host| host.facts.running.is_some())
        .try_for_each(RemoteHost::await_ready)?;
    // The directory can be older than a member.
    if !is_listed
        && cluster.ask_for_members(None)?.is_ok()
        && let Some(other) = member_addresses(&cluster).iter().find(|member| !addresses.contains(member))
    {
        return Err(Failure::run(format!(
            "there is a further member at {other}; repeat the command to renew it"
        )));
    }
    print_line(&format!("all nodes have new certificates, which are valid for {DAYS} days"))
}

fn member_addresses(cluster: &DeployedCluster) -> Vec<Host> {
    cluster.members.iter().map(|member| member.address.clone()).collect()
}

fn inspect(host: &mut RemoteHost, lab: &DeploymentDir) -> Result<InstalledCertificate, Failure> {
    let paths = ["tls.certificate", "tls.key"].map(|option| Some(host.option(option)?.as_str()?.to_owned()));
    let [Some(path), Some(key_path)] = paths else {
        return Err(host.failure("it has no node with a certificate"));
    };
    let text = host.session.run("read its certificate", &["read_beside_config", &path], &[])?;
    let ca_path = lab.folder.join("certs/ca.crt");
    let ca = text_file::read_bytes(&ca_path, CA_BYTES_MAX)
        .map_err(|error| Failure::run(format!("cannot read {}: {error}", ca_path.display())))?;
    let pems = [text.as_bytes(), &ca].map(|bytes| parse_x509_pem(bytes).ok().map(|(_, pem)| pem));
    let [own, ca] = pems.each_ref().map(|pem| pem.as_ref().and_then(|pem| Pem::parse_x509(pem).ok()));
    // The sensors may not trust the directory's CA.
    let own = own.filter(|own| ca.is_some_and(|ca| own.verify_signature(Some(ca.public_key())).is_ok()));
    let own = own.ok_or_else(|| {
        host.failure(&format!("{path} is not from the CA in {}; renew it by hand", ca_path.display()))
    })?;
    let common = own.subject().iter_common_name().flat_map(|name| name.as_str()).take(1).map(str::to_owned);
    let mut names = Vec::from_iter(common.chain(certs::names_in(&text)));
    names.dedup();
    let valid_until =
        utc_string(WallTime::from_millis(own.validity().not_after.timestamp().unsigned_abs() * 1_000));
    Ok(InstalledCertificate { paths: [path, key_path], names, valid_until })
}

fn renew(host: &mut RemoteHost, old: &InstalledCertificate, lab: &DeploymentDir) -> Result<(), Failure> {
    host.report("renewing the certificate")?;
    // The key is new if this copy of the directory is older than the node.
    let issued = lab.issue_certificate(&old.names)?;
    host.put("renewed", "certificate", issued.certificate.as_bytes())?;
    host.put("renewed", "key", issued.key.as_bytes())?;
    host.session.run("store the certificate", &["replace_certificate", &old.paths[0], &old.paths[1]], &[])?;
    match host.facts.running {
        Some(_) => host.reload().map(drop),
        None => host.report("its node is stopped, and loads the certificate when it starts"),
    }
}
