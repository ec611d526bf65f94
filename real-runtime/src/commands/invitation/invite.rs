//! `quorate invite`: prints a token with which a new host can join the cluster.

use super::{Token, now_s};
use crate::commands::CertsArgs;
use crate::commands::certs;
use crate::commands::prepare::{PORTS, Ports};
use crate::config::{ClusterOptions, Config, Source};
use crate::error::Failure;
use crate::peer::Secret;
use crate::util::address::{Address, Host};
use crate::util::text_file;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// Arguments of `quorate invite`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InviteArgs {
    /// The directory created by `quorate prepare`.
    pub folder: PathBuf,
    /// The host of the new node.
    pub host: Host,
    /// Validity of the token, in hours.
    pub hours: u16,
}

/// Issues a certificate for the new host and prints the token.
///
/// # Errors
/// If the directory lacks the CA key or a member's configuration.
pub fn invite(args: &InviteArgs) -> Result<(), Failure> {
    let (folder, host) = (&args.folder, args.host.to_string());
    let certs = folder.join("certs");
    if !certs.join("ca.key").is_file() {
        return Err(Failure::run(format!(
            "{} has no authority's key (certs/ca.key), which signs the certificate of the new machine; give the folder that `quorate \
             prepare` made",
            folder.display()
        )));
    }
    let own = first_member_dir(folder)?;
    let source = Source::read(&own.join("quorate.toml"))?.without_resolving_paths();
    let config = source.checked()?;
    let cluster =
        config.cluster.as_ref().filter(|cluster| cluster.ca.is_some() && cluster.federation().is_none());
    let Some((cluster, secret)) = cluster.and_then(|cluster| Some((cluster, cluster.secret_file.as_ref()?)))
    else {
        return Err(Failure::usage(format!(
            "{} is not the configuration of a member that can be joined over TLS; set `cluster.ca` and `cluster.secret_file`",
            own.join("quorate.toml").display()
        )));
    };
    // Do not search the working directory, which may hold the secret of another cluster.
    let secret = Secret::read(&own.join(secret))?;
    let name = format!("node-{}", host.replace(':', "-"));
    let names = vec![format!("{name},{}", host.trim_end_matches('.'))];
    certs::make(&CertsArgs { folder: certs.clone(), names, days: certs::DAYS }, &|_| Ok(()))?;
    let read = |file: &str| {
        let path = certs.join(file);
        text_file::read(&path, FILE_BYTES_MAX)
            .map_err(|error| Failure::run(format!("cannot read {}: {error}", path.display())))
    };
    let until_s = now_s() + 3_600 * u64::from(args.hours);
    let token = Token {
        until_s,
        key: secret.invitation(until_s).bytes().to_vec(),
        cluster: cluster.name.clone(),
        shards: cluster.shards_held(),
        replicas: cluster.replicas,
        members: cluster.reached_at().into_iter().map(|(node, address)| (node.0, address)).collect(),
        ports: ports(&config, cluster),
        host,
        authority: read("ca.crt")?,
        certificate: read(&format!("{name}.crt"))?,
        certificate_key: read(&format!("{name}.key"))?,
    };
    writeln!(io::stdout(), "{}", token.encode())
        .map_err(|error| Failure::run(format!("cannot write to standard output: {error}")))
}

/// The ports of an existing member, which the new member will use too.
fn ports(config: &Config, cluster: &ClusterOptions) -> Ports {
    let clients = config.tls.as_ref().and_then(|tls| tls.listen.first());
    let watchers = config.monitoring.as_ref().and_then(|watchers| watchers.listen.first());
    Ports {
        clients: clients.map_or(PORTS.clients, Address::port),
        members: cluster.listens_on().port(),
        monitoring: watchers.map_or(PORTS.monitoring, Address::port),
    }
}

/// The first member directory from `quorate prepare` that still exists in `folder`.
fn first_member_dir(folder: &Path) -> Result<PathBuf, Failure> {
    let entries = fs::read_dir(folder)
        .map_err(|error| Failure::run(format!("cannot read the folder {}: {error}", folder.display())))?;
    let members =
        entries.flatten().map(|entry| entry.path()).filter(|path| path.join("quorate.toml").is_file());
    members.min().ok_or_else(|| {
        Failure::run(format!(
            "{} has no folder of a member, such as node-1; give the one that `quorate prepare` made",
            folder.display()
        ))
    })
}
