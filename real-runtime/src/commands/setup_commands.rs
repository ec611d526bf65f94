//! Subcommands that only read and generate files: `certs`, `check`, `prepare`, `invite`,
//! `import-acl`, `completions`, `man` and `passwd --scram`. Also `join`, which generates a node's
//! files and then runs the node.

use super::{command, passwd};
use crate::commands::invitation::{InviteArgs, JoinArgs, invite, join_in_place_of};
use crate::commands::passwd::run_for_scram;
use crate::commands::prepare;
use crate::commands::prepare::PrepareArgs;
use crate::commands::{certs, check, import_acl};
use crate::error::Failure;
use crate::util::address::Host;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use clap_complete::Shell;
use std::path::{Path, PathBuf};
use std::{fs, io};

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
}

/// Maximum validity of an invitation token: one week.
const INVITATION_HOURS_MAX: i64 = 168;

pub(super) fn commands() -> [Command; 8] {
    [
        Command::new("certs")
            .about("Create a private CA and certificates for brokers and devices")
            .arg(
                Arg::new("folder")
                    .value_name("DIR")
                    .required(true)
                    .value_parser(value_parser!(PathBuf))
                    .help("The certificate directory; the CA is created on first use"),
            )
            .arg(
                Arg::new("names")
                    .value_name("NAME[,NAME|ADDRESS...]")
                    .action(ArgAction::Append)
                    .num_args(0..)
                    .help(
                        "A broker, with every name and address that clients use for it, or a device. The \
                         files are named after the first name. If they exist, the certificate is renewed \
                         with the same key and keeps its old names",
                    ),
            )
            .arg(
                Arg::new("days")
                    .long("days")
                    .value_name("N")
                    .value_parser(value_parser!(u16).range(1..=certs::DAYS_MAX))
                    .help("Certificate validity in days; iPhones require 825 or fewer [default: 3650]"),
            )
            .arg(Arg::new("revoke").long("revoke").action(ArgAction::SetTrue).requires("names").help(
                "Revoke the certificates and keys of these names. The revocation list is kept in ca.crt",
            ))
            .arg(
                Arg::new("new-key")
                    .long("new-key")
                    .action(ArgAction::SetTrue)
                    .requires("names")
                    .help("Revoke the certificates of these names, and issue new ones with new keys"),
            )
            .after_help(
                "Examples:\n  quorate certs certs broker,lab-server.local,192.168.1.5 sensor-7 sensor-8\n  \
                 quorate certs certs --revoke sensor-7\n  quorate certs certs --new-key sensor-8",
            ),
        Command::new("prepare")
            .about("Create a directory for each node of an encrypted cluster, to copy to its host")
            .arg(
                Arg::new("folder")
                    .value_name("DIR")
                    .required(true)
                    .value_parser(value_parser!(PathBuf))
                    .help("The output directory for all nodes"),
            )
            .arg(
                Arg::new("addresses")
                    .value_name("ADDRESS")
                    .required(true)
                    .num_args(1..)
                    .value_parser(value_parser!(Host))
                    .help("The IP address or name at which devices and other nodes reach each host"),
            )
            .arg(
                Arg::new("passwords")
                    .long("passwords")
                    .value_name("FILE")
                    .default_value("passwords")
                    .value_parser(value_parser!(PathBuf))
                    .help("The password file, from `quorate passwd`"),
            )
            .arg(Arg::new("rules").long("acl").value_name("FILE").value_parser(value_parser!(PathBuf)).help(
                "A file of [[acl]] rules, such as the output of `quorate import-acl`. By default \
                         each user may access the topics under its own name",
            ))
            .arg(crate::config::replica_count::option())
            .after_help("Example:\n  quorate prepare lab 192.168.1.5 192.168.1.6 192.168.1.7"),
        Command::new("invite")
            .about("Print a token for a new host to join a cluster created by `quorate prepare`")
            .arg(
                Arg::new("folder")
                    .value_name("DIR")
                    .required(true)
                    .value_parser(value_parser!(PathBuf))
                    .help("The directory created by `quorate prepare`, which contains the CA key"),
            )
            .arg(
                Arg::new("host")
                    .value_name("ADDRESS")
                    .required(true)
                    .value_parser(value_parser!(Host))
                    .help("The IP address or name of the new host"),
            )
            .arg(
                Arg::new("hours")
                    .long("hours")
                    .value_name("N")
                    .value_parser(value_parser!(u16).range(1..=INVITATION_HOURS_MAX))
                    .help("Token validity in hours [default: 1]"),
            )
            .after_help("Example:\n  quorate invite lab 192.168.1.8"),
        Command::new("join")
            .about("Join a cluster with a token from `quorate invite`, and serve MQTT")
            .arg(
                Arg::new("token")
                    .value_name("TOKEN")
                    .required(true)
                    .help("The token; `-` reads it from standard input, which hides it from other users"),
            )
            .arg(
                Arg::new("folder")
                    .long("folder")
                    .value_name("DIR")
                    .value_parser(value_parser!(PathBuf))
                    .default_value("quorate-node")
                    .help("The directory for the new node"),
            )
            .arg(
                Arg::new("replace")
                    .long("replace")
                    .value_name("NODE")
                    .value_parser(value_parser!(u32).range(1..))
                    .help("Replace this member, for example after a disk failure"),
            ),
        Command::new("check")
            .about("Check whether a node could start with a configuration, without starting it")
            .arg(
                Arg::new("config")
                    .value_name("FILE")
                    .required(true)
                    .value_parser(value_parser!(PathBuf))
                    .help("The configuration file; referenced files are also checked"),
            ),
        Command::new("import-acl").about("Convert a mosquitto `acl_file` and print it as [[acl]] rules").arg(
            Arg::new("file")
                .value_name("FILE")
                .required(true)
                .value_parser(value_parser!(PathBuf))
                .help("The mosquitto ACL file"),
        ),
        Command::new("completions").about("Print a shell completion script for commands and options").arg(
            Arg::new("shell")
                .value_name("SHELL")
                .required(true)
                .value_parser(value_parser!(Shell))
                .help("Your shell"),
        ),
        Command::new("man").about("Write man pages for all commands to a directory").arg(
            Arg::new("folder")
                .value_name("DIR")
                .required(true)
                .value_parser(value_parser!(PathBuf))
                .help("The output directory; created if it does not exist"),
        ),
    ]
}

/// Runs the subcommand in `matches`. Returns `None` if it is not one of this module's.
pub(super) fn carry_out(matches: &ArgMatches) -> Option<Result<(), Failure>> {
    match matches.subcommand()? {
        ("certs", options) => {
            let action = match (options.get_flag("new-key"), options.get_flag("revoke")) {
                (true, _) => certs::replace_keys,
                (false, true) => certs::revoke,
                (false, false) => certs::run,
            };
            Some(action(&CertsArgs {
                folder: options.get_one::<PathBuf>("folder").cloned().expect("clap requires DIR"),
                names: options.get_many::<String>("names").into_iter().flatten().cloned().collect(),
                days: options.get_one::<u16>("days").copied().unwrap_or(certs::DAYS),
            }))
        }
        ("prepare", options) => Some(prepare::run_with_replicas(
            &PrepareArgs {
                folder: options.get_one::<PathBuf>("folder").cloned().expect("clap requires DIR"),
                addresses: options.get_many("addresses").into_iter().flatten().cloned().collect(),
                passwords: options.get_one::<PathBuf>("passwords").cloned().expect("it has a default"),
                rules: options.get_one::<PathBuf>("rules").cloned(),
            },
            options.get_one::<u8>("replicas").copied(),
        )),
        ("invite", options) => Some(invite(&InviteArgs {
            folder: options.get_one::<PathBuf>("folder").cloned().expect("clap requires DIR"),
            host: options.get_one::<Host>("host").cloned().expect("clap requires ADDRESS"),
            hours: options.get_one::<u16>("hours").copied().unwrap_or(1),
        })),
        ("join", options) => Some(join_in_place_of(
            options.get_one::<u32>("replace").copied(),
            &JoinArgs {
                token: options.get_one::<String>("token").cloned().expect("clap requires TOKEN"),
                folder: options.get_one::<PathBuf>("folder").cloned().expect("it has a default"),
            },
        )),
        ("check", options) => {
            Some(check::run(options.get_one::<PathBuf>("config").expect("clap requires FILE")))
        }
        ("passwd", options) if options.get_flag("scram") => Some(run_for_scram(&passwd(options))),
        ("import-acl", options) => {
            Some(import_acl::run(options.get_one::<PathBuf>("file").expect("clap requires FILE")))
        }
        ("completions", options) => {
            let shell = *options.get_one::<Shell>("shell").expect("clap requires SHELL");
            clap_complete::generate(shell, &mut command(), "quorate", &mut io::stdout());
            Some(Ok(()))
        }
        ("man", options) => {
            Some(write_manual(options.get_one::<PathBuf>("folder").expect("clap requires DIR")))
        }
        _ => None,
    }
}

/// Writes a man page for each command to `folder`: `quorate.1`, `quorate-serve.1`, and so on.
fn write_manual(folder: &Path) -> Result<(), Failure> {
    fs::create_dir_all(folder).and_then(|()| clap_mangen::generate_to(command(), folder)).map_err(|error| {
        Failure::run(format!(
            "cannot write manual pages to {}: {error}; choose another folder",
            folder.display()
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::write_manual;
    use std::fs;

    #[test]
    fn every_command_has_a_manual_page() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let pages = folder.path().join("man1");
        write_manual(&pages).expect("writable");
        let page = |name: &str| fs::read_to_string(pages.join(name)).expect("it was made");
        assert!(page("quorate.1").contains("quorate\\-serve(1)"));
        assert!(page("quorate-serve.1").contains("\\-\\-config"));
        assert!(page("quorate-members-join.1").contains("Its share of the replicas"));
        let refused = write_manual(&pages.join("quorate.1")).expect_err("that is a file").to_string();
        assert!(refused.contains("choose another folder"), "{refused}");
    }
}
