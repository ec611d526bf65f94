//! `quorate prepare`: generates a directory for each node of a TLS-encrypted cluster, ready to be
//! copied to the node's host.
//!
//! ```text
//! DIR/           connection.toml and admin-token, for the administrative commands
//! DIR/certs/     the CA and the certificates of all nodes
//! DIR/node-1/    quorate.toml, node.crt, node.key, ca.crt, cluster-secret, passwords,
//!                monitoring-token, admin-token
//! DIR/node-2/    ...
//! ```

use crate::commands::args::{ArchitectureArg, ReplicasArg};
use crate::commands::output::print_line;
use crate::commands::saved_connection;
use broker_core::internal::base::collect::CollectBTree as _;
use clap::Args;
use quorate_common::address::Host;
use quorate_common::config::replica_count;
use quorate_common::config::{ArchitectureOption, ClusterOptions, ConfigSource, MONITORING_PORT};
use quorate_common::error::Failure;
use quorate_common::secret::new_secret;
use quorate_common::text_file;
use quorate_node::auth::Passwords;
use quorate_node::certs::{self, CertsArgs};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// The ports on which a node listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ports {
    /// The port for MQTT over TLS.
    pub(crate) clients: u16,
    pub(crate) members: u16,
    pub(crate) monitoring: u16,
}

/// The default ports.
pub(crate) const DEFAULT_PORTS: Ports = Ports { clients: 8883, members: 7001, monitoring: MONITORING_PORT };

/// Minimum cluster size. A smaller cluster loses its quorum when one node fails.
const NODES_MIN: usize = 3;
/// Name of the file that holds the dashboard's access token.
pub(crate) const MONITORING_TOKEN_FILE: &str = "monitoring-token";
/// Name of the file that holds the token for changes through the HTTP API.
pub(crate) const ADMIN_TOKEN_FILE: &str = "admin-token";
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The default access rules, used if no rules file is given.
const RULES: &str = "\
# Each user may publish and subscribe under `lab/NAME` and `NAME`, and subscribe under `public`. To change the
# rules of all running nodes, use `quorate acl add`; `quorate acl list` shows the rules in effect.
[[acl]]
access = \"allow\"
action = \"all\"
filter = \"lab/%u/#\"

# The next rule must not let a user named `public` write the topics that everybody reads.
[[acl]]
access = \"deny\"
action = \"publish\"
filter = \"public/#\"

[[acl]]
access = \"allow\"
action = \"all\"
filter = \"%u/#\"

[[acl]]
access = \"allow\"
action = \"subscribe\"
filter = \"public/#\"
";

const AFTER_HELP: &str = "Example:\n  quorate prepare lab 192.168.1.5 192.168.1.6 192.168.1.7";

/// Create a directory for each node of an encrypted cluster, to copy to its host
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct PrepareOptions {
    /// The output directory for all nodes
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// The IP address or name at which devices and other nodes reach each host
    #[arg(value_name = "ADDRESS", required = true)]
    addresses: Vec<Host>,
    /// The password file, from `quorate passwd`. By default ./passwords, or no users if that does not exist
    #[arg(long, value_name = "FILE")]
    passwords: Option<PathBuf>,
    #[arg(
        long = "acl",
        value_name = "FILE",
        help = "A file of [[acl]] rules, such as the output of `quorate import-acl`. By default each user \
                may access the topics under lab/NAME and under NAME"
    )]
    rules: Option<PathBuf>,
    #[command(flatten)]
    architecture: ArchitectureArg,
    #[command(flatten)]
    replicas: ReplicasArg,
}

/// Refuses a new directory that is named like a host, because the user has omitted the directory.
pub(super) fn check_directory(folder: &Path) -> Result<(), Failure> {
    let name = folder.to_string_lossy();
    let is_host = name.parse::<std::net::IpAddr>().is_ok() || name.contains('@') && !name.contains('/');
    match is_host && !folder.is_dir() {
        true => Err(Failure::usage(format!(
            "the first argument is a directory, such as `lab`, and the hosts follow; to name it {name}, write ./{name}"
        ))),
        false => Ok(()),
    }
}

/// The configurations of a cluster with the default settings, or of a standalone node for one address.
#[cfg(not(madsim))]
pub(super) fn default_configurations(addresses: &[Host]) -> Vec<String> {
    let architecture =
        if addresses.len() == 1 { ArchitectureOption::Centralized } else { ArchitectureOption::default() };
    let replicas = replica_count::default_for(addresses.len());
    Vec::from_iter(
        (1..=addresses.len()).map(|number| configuration(addresses, number, architecture, replicas, RULES)),
    )
}

/// Silently writes the [`default_configurations`], without users. It keeps an existing CA, and replaces all other
/// files.
#[cfg(not(madsim))]
pub(super) fn create_default(folder: &Path, addresses: &[Host]) -> Result<(), Failure> {
    let passwords = [("passwords".to_owned(), String::new())];
    write_nodes(folder, addresses, default_configurations(addresses), &passwords, |_| Ok(()))
}

/// Generates the node directories.
///
/// # Errors
/// If a file cannot be read or written, or the directory already contains a cluster. The input is
/// validated before anything is written.
pub(super) fn execute(options: &PrepareOptions) -> Result<(), Failure> {
    let (folder, addresses, architecture) =
        (&options.folder, &options.addresses, options.architecture.or_default());
    check_directory(folder)?;
    let replicas = check_architecture(architecture, addresses, options.replicas.count)?;
    if folder.join("node-1/quorate.toml").exists() {
        let join = replicas.map_or("", |_| ", or add a node to that cluster with `quorate members join`");
        return Err(Failure::run(format!(
            "{} already contains a cluster; choose another directory{join}",
            folder.display()
        )));
    }
    let password_file = options.passwords.as_deref().unwrap_or(Path::new("passwords"));
    let has_passwords = options.passwords.is_some() || password_file.symlink_metadata().is_ok();
    let passwords = if has_passwords { read_passwords(password_file)? } else { String::new() };
    let rules = match &options.rules {
        Some(path) => {
            let source = ConfigSource::read(path)?;
            source.parse()?.check_acl().map_err(|error| source.failure(&error))?;
            read(path, "specify a file with [[acl]] rules")?
        }
        None => RULES.to_owned(),
    };
    let count = replicas.unwrap_or(ClusterOptions::DEFAULT_REPLICAS);
    let configurations: Vec<String> = (1..=addresses.len())
        .map(|number| configuration(addresses, number, architecture, count, &rules))
        .collect();
    for (text, number) in configurations.iter().zip(1..) {
        ConfigSource::from_text(&folder.join(format!("node-{number}/quorate.toml")), text.clone())
            .checked()?;
    }
    write_nodes(folder, addresses, configurations, &[("passwords".to_owned(), passwords)], print_line)?;
    print_line(
        "copy each node's directory to its host, and run `quorate serve --config quorate.toml` in it\n\
         to start a node at boot instead, run `sudo quorate install DIR` on its host",
    )?;
    if !has_passwords {
        print_line(
            "there is no file ./passwords, so the nodes have no users yet; once they run, use \
             `quorate users import` or `quorate users add`",
        )?;
    }
    print_line(&match (architecture, replicas) {
        (_, Some(replicas)) => replica_count::fault_tolerance(usize::from(replicas)),
        (ArchitectureOption::Centralized, None) => "a standalone node tolerates 0 node failures".to_owned(),
        (ArchitectureOption::Routes, None) => replica_count::UNREPLICATED.to_owned(),
        (_, None) => format!(
            "give each device the address of only one node, because its session stays there\n{}",
            replica_count::UNREPLICATED
        ),
    })
}

/// Checks that the hosts and `--replicas` suit the architecture, and returns its replica count, if any.
fn check_architecture(
    architecture: ArchitectureOption,
    addresses: &[Host],
    replicas: Option<u8>,
) -> Result<Option<u8>, Failure> {
    let problem = match (architecture, addresses.len()) {
        _ if architecture.is_replicated() => {
            return check_hosts(addresses, replicas).map(Some);
        }
        _ if replicas.is_some() => "has no replicas; omit --replicas",
        (ArchitectureOption::Centralized, 1) => return Ok(None),
        (ArchitectureOption::Centralized, _) => "has exactly one node; specify only one address",
        (_, 0 | 1) => {
            "needs at least 2 hosts; specify the address of each, or use --architecture centralized"
        }
        _ => return check_distinct(addresses).map(|()| None),
    };
    Err(Failure::usage(format!("the {} architecture {problem}", architecture.name())))
}

/// Validates the hosts of a new cluster, and returns its replica count.
pub(super) fn check_hosts(addresses: &[Host], replicas: Option<u8>) -> Result<u8, Failure> {
    if addresses.len() < NODES_MIN {
        return Err(Failure::usage(format!(
            "a cluster needs at least {NODES_MIN} hosts to tolerate a node failure; specify the address \
             of each host, after the directory"
        )));
    }
    check_distinct(addresses)?;
    replica_count::choose(addresses.len(), replicas)
}

fn check_distinct(addresses: &[Host]) -> Result<(), Failure> {
    if addresses.iter().collect_btree::<BTreeSet<_>>().len() < addresses.len() {
        return Err(Failure::usage(
            "two nodes have the same address; specify a different address for each host".to_owned(),
        ));
    }
    Ok(())
}

/// Creates the certificates and secrets, and writes each node's directory. `shared` has the names and
/// texts of further files for every node.
pub(super) fn write_nodes(
    folder: &Path,
    addresses: &[Host],
    configurations: Vec<String>,
    shared: &[(String, String)],
    report: fn(&str) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let random = || {
        new_secret().map_err(|error| {
            Failure::run(format!("cannot get random numbers from the operating system: {error}"))
        })
    };
    let (secret, token, admin_token) = (random()?, random()?, random()?);
    let certs = folder.join("certs");
    let names = addresses.iter().zip(1..).map(|(host, number)| {
        let host = host.to_string();
        format!("node-{number},{}", host.trim_end_matches('.'))
    });
    certs::issue(&CertsArgs::new(&certs, names.collect()), &report)?;
    for ((address, text), number) in addresses.iter().zip(configurations).zip(1..) {
        let name = format!("node-{number}");
        let node_dir = folder.join(&name);
        DirBuilder::new().recursive(true).mode(0o700).create(&node_dir).map_err(|error| {
            Failure::run(format!("cannot create the directory {}: {error}", node_dir.display()))
        })?;
        let copy = |from: &str| read(&certs.join(from), "run the command again");
        let files = [
            ("ca.crt", copy("ca.crt")?),
            ("node.crt", copy(&format!("{name}.crt"))?),
            ("node.key", copy(&format!("{name}.key"))?),
            ("cluster-secret", format!("{secret}\n")),
            (MONITORING_TOKEN_FILE, format!("{token}\n")),
            (ADMIN_TOKEN_FILE, format!("{admin_token}\n")),
            // Written last, so that a missing `quorate.toml` identifies an incomplete directory.
            ("quorate.toml", text),
        ];
        let files = files.into_iter().filter(|(file, _)| addresses.len() > 1 || *file != "cluster-secret");
        for (file, text) in shared.iter().map(|(file, text)| (file.as_str(), text.clone())).chain(files) {
            let path = node_dir.join(file);
            text_file::replace(&path, &text, 0o600)
                .map_err(|error| Failure::run(format!("cannot write {}: {error}", path.display())))?;
        }
        report(&format!("{}: the files for {address}", node_dir.display()))?;
    }
    let monitoring: Vec<_> = addresses.iter().map(|host| host.at(DEFAULT_PORTS.monitoring)).collect();
    let connection = saved_connection::create(folder, &monitoring, &admin_token)?;
    report(&format!("{}: for --connection or QUORATE_CONNECTION", connection.display()))?;
    report(&login_advice(folder, &addresses[0]))
}

/// Explains how to log in to the dashboard of node 1, which runs on `host`.
fn login_advice(folder: &Path, host: &Host) -> String {
    let address = host.at(DEFAULT_PORTS.monitoring);
    let page = match address.is_loopback() {
        true => format!("http://{address}/"),
        false => {
            format!("https://{address}/ in a browser that trusts {}", folder.join("certs/ca.crt").display())
        }
    };
    let [admin, read_only] =
        [ADMIN_TOKEN_FILE, MONITORING_TOKEN_FILE].map(|name| folder.join("node-1").join(name));
    format!(
        "to use the dashboard, start the nodes and open {page}\n\
         log in with the token in {}, or only to watch, in {}",
        admin.display(),
        read_only.display()
    )
}

fn read_passwords(path: &Path) -> Result<String, Failure> {
    let text = read(path, "create it with `quorate passwd FILE USER`, or specify its path with --passwords")?;
    Passwords::read(path).map_err(|error| Failure::run(error.to_string()))?;
    Ok(text)
}

fn read(path: &Path, remedy: &str) -> Result<String, Failure> {
    text_file::read(path, FILE_BYTES_MAX)
        .map_err(|error| Failure::run(format!("cannot read {}: {error}; {remedy}", path.display())))
}

/// Renders a node's configuration. The text ends inside the `[cluster]` section, so that the caller
/// can append `members`.
pub(crate) fn node_config_text(host: &Host, ports: Ports, number: u32, cluster: &str, rules: &str) -> String {
    format!(
        "{}\n[cluster]\nname = \"{cluster}\"\nnode = {number}\nlisten = \"{}\"\n\
         secret_file = \"./cluster-secret\"\nca = \"./ca.crt\"\n",
        base_config_text(&format!("Node {number} of a cluster"), host, ports, rules),
        host.at(ports.members),
    )
}

/// Renders the options that a cluster member and a standalone node have in common.
fn base_config_text(title: &str, host: &Host, ports: Ports, rules: &str) -> String {
    format!(
        "# {title}. `quorate config` prints every option.\n\
         listen = []\ndata = \"./data\"\npassword_file = \"./passwords\"\n\n\
         {rules}\n\
         [tls]\nlisten = [\"{}\"]\ncertificate = \"./node.crt\"\nkey = \"./node.key\"\n\
         client_ca = \"./ca.crt\"\n",
        host.at(ports.clients),
    )
}

/// Renders the `[monitoring]` section: plaintext on loopback, TLS on an external address, and a
/// token file.
pub(crate) fn monitoring_section(host: &Host, port: u16) -> String {
    let external = host.at(port);
    let listen = match external.is_loopback() {
        // Nodes that share a host have different loopback addresses, so each listens only on its
        // own and not on 127.0.0.1.
        true => format!("listen = [\"{external}\"]"),
        false => format!("listen = [\"127.0.0.1:{port}\"]\nlisten_tls = [\"{external}\"]"),
    };
    format!("[monitoring]\n{listen}\ntoken_file = \"./{MONITORING_TOKEN_FILE}\"\n")
}

/// The checks that a new configuration turns on. They are off by default only for existing ones.
pub(super) const VALIDATION_SECTION: &str = "[validation]\nrefuse_control_characters = true\n\n";

/// Renders the `[admin]` section.
pub(crate) fn admin_section() -> String {
    format!("\n[admin]\ntoken_file = \"./{ADMIN_TOKEN_FILE}\"\n")
}

/// Renders the configuration of the founder with the given number, from 1.
pub(super) fn configuration(
    addresses: &[Host],
    number: usize,
    architecture: ArchitectureOption,
    replicas: u8,
    rules: &str,
) -> String {
    let node_id = u32::try_from(number).expect("the number of nodes fits in u32");
    let host = &addresses[number - 1];
    let monitoring = monitoring_section(host, DEFAULT_PORTS.monitoring);
    let has_validation = rules.parse::<toml::Table>().is_ok_and(|rules| rules.contains_key("validation"));
    let validation = if has_validation { "" } else { VALIDATION_SECTION };
    let rules = format!("{rules}\n{validation}{monitoring}{}", admin_section());
    if architecture == ArchitectureOption::Centralized {
        return base_config_text("A standalone node", host, DEFAULT_PORTS, &rules);
    }
    let mut text = node_config_text(host, DEFAULT_PORTS, node_id, "lab", &rules);
    if architecture != ArchitectureOption::default() {
        writeln!(text, "architecture = \"{}\"", architecture.name())
            .expect("writing to a String cannot fail");
    }
    if replicas != ClusterOptions::DEFAULT_REPLICAS {
        writeln!(text, "replicas = {replicas}").expect("writing to a String cannot fail");
    }
    text += "members = [\n";
    for (host, node) in addresses.iter().zip(1..) {
        let address = host.at(DEFAULT_PORTS.members);
        writeln!(text, "    {{ node = {node}, address = \"{address}\" }},")
            .expect("writing to a String cannot fail");
    }
    text + "]\n"
}

#[cfg(test)]
mod tests {
    use super::{ArchitectureOption, Failure, configuration, execute};
    use crate::commands::import_acl::convert;
    use crate::commands::{Cli, Command};
    use clap::Parser as _;
    use quorate_common::config::ConfigSource;
    use std::fs;
    use std::path::Path;

    #[test]
    fn the_configuration_of_each_node_is_accepted() {
        let addresses =
            ["192.0.2.1", "broker-2.lab", "2001:db8::3"].map(|text| text.parse().expect("an address"));
        for number in 1..=3 {
            let text =
                configuration(&addresses, number as usize, ArchitectureOption::Ownership, 3, super::RULES);
            let config =
                ConfigSource::from_text(Path::new("q.toml"), text).checked().expect("a configuration");
            assert!(config.validation.refuse_control_characters);
            assert_eq!(config.cluster.expect("a cluster member").node, number);
            assert_eq!(config.acl.len(), 4);
        }
    }

    /// Prepares `dir/lab` with the password file `dir/passwords`.
    fn prepare(dir: &Path, arguments: &str) -> Result<(), Failure> {
        let line = format!("quorate prepare {0}/lab --passwords {0}/passwords {arguments}", dir.display());
        let cli = Cli::try_parse_from(line.split_whitespace()).expect("a valid command line");
        let Some(Command::Prepare(options)) = cli.command else { panic!("{line}") };
        execute(&options)
    }

    #[test]
    fn five_nodes_get_five_replicas_unless_another_count_is_given() {
        let prepared = |nodes: u8, flags: &str| {
            let folder = tempfile::tempdir().expect("a temporary directory");
            let lab = folder.path().join("lab");
            fs::write(folder.path().join("passwords"), "").expect("writable");
            let hosts = Vec::from_iter((1..=nodes).map(|node| format!("127.0.0.{node}"))).join(" ");
            prepare(folder.path(), &format!("{hosts} {flags}")).map_err(|_| lab.exists())?;
            let source = ConfigSource::read(&lab.join("node-3/quorate.toml")).expect("the file was written");
            Ok(source.parse().expect("valid").cluster.expect("a cluster member").replicas)
        };
        assert_eq!([prepared(4, ""), prepared(5, ""), prepared(5, "--replicas 3")], [Ok(3), Ok(5), Ok(3)]);
        assert_eq!(prepared(4, "--replicas 5"), Err(false), "refused before anything is written");
    }

    #[test]
    fn invalid_input_is_reported_before_anything_is_written() {
        const HOSTS: &str = "127.0.0.1 127.0.0.2 127.0.0.3";
        let folder = tempfile::tempdir().expect("a temporary directory");
        let error_of =
            |arguments: &str| prepare(folder.path(), arguments).expect_err("invalid input").to_string();
        assert!(error_of("127.0.0.1 127.0.0.2 127.0.0.1").contains("the same address"));
        assert!(error_of("127.0.0.1 127.0.0.2").contains("at least 3 hosts"));
        assert!(error_of(HOSTS).contains("quorate passwd"));
        fs::write(folder.path().join("passwords"), "").expect("writable");
        let rules = folder.path().join("rules");
        let arguments = format!("{HOSTS} --acl {}", rules.display());
        fs::write(&rules, "[[acl]]\naccess = \"maybe\"\n").expect("writable");
        assert!(error_of(&arguments).contains("maybe"), "{}", error_of(&arguments));
        assert!(!folder.path().join("lab").exists());
        let imported = convert("user alice\ntopic lab/#\n").expect("a valid ACL file");
        fs::write(&rules, imported).expect("writable");
        prepare(folder.path(), &arguments).expect("the arguments are valid");
        assert!(error_of(&arguments).contains("already contains a cluster"));
    }
}
