//! The command-line API of an earlier release, kept for compatibility: `main` executes a parsed [`Request`].

pub use crate::commands::dev::DevArgs;
pub use crate::commands::members::MembersArgs;
pub use crate::commands::passwd::PasswdArgs;
pub use quorate_node::certs::CertsArgs;
pub use quorate_server::serve::ServeArgs;

use crate::commands::{self, Cli, Command};

/// A parsed command for `main` to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Run a development cluster on this host.
    Dev(DevArgs),
    /// Serve MQTT.
    Serve(ServeArgs),
    /// Show the members of a cluster, or change them.
    Members(MembersArgs),
    /// Edit a password file.
    Passwd(PasswdArgs),
    /// Print the default configuration with its documentation.
    Config {
        /// Whether to print a Markdown reference page instead of TOML.
        markdown: bool,
    },
}

/// Parses the process arguments. Exits after `--help`, `--version` or a usage error (status 2).
/// Commands that `Request` cannot express, such as `certs` or `bench`, are executed here and then
/// exit too.
pub fn parse() -> Request {
    let cli = commands::parse(commands::command()).unwrap_or_else(|error| error.exit());
    request(&cli).unwrap_or_else(|| match commands::dispatch(&cli) {
        Ok(()) => std::process::exit(0),
        Err(failure) => failure.end(),
    })
}

/// The request in `cli`, if [`Request`] can express it.
fn request(cli: &Cli) -> Option<Request> {
    Some(match &cli.command {
        None => Request::Dev(DevArgs::default()),
        Some(Command::Dev(dev)) if dev.replicas.count.is_none() => Request::Dev(DevArgs::from_options(dev)),
        Some(Command::Serve(serve)) => Request::Serve(serve.to_args()),
        Some(Command::Members(members)) if !members.needs_http() => {
            Request::Members(MembersArgs::from_options(members))
        }
        Some(Command::Passwd(passwd)) if !passwd.scram => Request::Passwd(PasswdArgs::from_options(passwd)),
        Some(Command::Config(config)) => Request::Config { markdown: config.markdown },
        Some(_) => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::{Cli, DevArgs, MembersArgs, Request, ServeArgs, request};
    use clap::Parser as _;

    #[test]
    fn only_released_commands_become_requests() {
        let parse = |line: &str| request(&Cli::try_parse_from(line.split(' ')).expect(line));
        assert_eq!(parse("quorate"), Some(Request::Dev(DevArgs::default())));
        assert_eq!(parse("quorate dev"), Some(Request::Dev(DevArgs::default())));
        assert_eq!(parse("quorate serve"), Some(Request::Serve(ServeArgs::default())));
        assert_eq!(parse("quorate members"), Some(Request::Members(MembersArgs::default())));
        assert_eq!(parse("quorate config --markdown"), Some(Request::Config { markdown: true }));
        assert!(matches!(parse("quorate passwd f u"), Some(Request::Passwd(_))));
        for line in [
            "quorate dev --replicas 3",
            "quorate passwd f u --scram",
            "quorate check f",
            "quorate members safe-to-stop 1",
            "quorate members --url h",
        ] {
            assert_eq!(parse(line), None, "{line}");
        }
    }
}
