//! `chaos demo`.

use super::parsers::one_of;
use super::print::{note, print};
use crate::run::demo::{self, StartupProgress};
use crate::run::engines::process::{AbortConditions, ProcessOptions};
use clap::Args;
use clap::builder::TypedValueParser;
use quorate_common::config::ArchitectureOption;
use std::path::PathBuf;

#[derive(Args)]
pub(crate) struct DemoArgs {
    /// The architecture on the left of the page
    #[arg(long, value_name = "ARCHITECTURE", default_value = "routes", value_parser = clustered())]
    left: ArchitectureOption,
    /// The architecture on the right of the page
    #[arg(long, value_name = "ARCHITECTURE", default_value = "ownership", value_parser = clustered())]
    right: ArchitectureOption,
    /// The page's port on 127.0.0.1; 0 chooses a free port
    #[arg(long, default_value_t = 2080)]
    port: u16,
    /// The broker executable [default: `quorate` next to `chaos`]
    #[arg(long, value_name = "PATH")]
    quorate: Option<PathBuf>,
}

pub(crate) fn demo(args: &DemoArgs) -> Result<u8, String> {
    let architectures = [args.left, args.right];
    let quorate = ProcessOptions::find(args.quorate.as_deref(), AbortConditions::Signals)?.quorate;
    let [left, right] = architectures.map(ArchitectureOption::name);
    demo::run(&quorate, architectures, args.port, &|progress| match progress {
        StartupProgress::Listening(address) => {
            note(&format!("chaos: starting three nodes of {left} and three of {right}"));
            print(&format!("open http://{address}/\n"))
        }
        StartupProgress::Ready => {
            print("both clusters are ready; Ctrl-C stops them and deletes their data\n")
        }
    })?;
    Ok(0)
}

/// Parses the name of an architecture that has several nodes.
fn clustered() -> impl TypedValueParser<Value = ArchitectureOption> {
    let all = ArchitectureOption::all().map(|(_, architecture)| architecture);
    one_of(all.filter(|it| *it != ArchitectureOption::Centralized), ArchitectureOption::name)
}
