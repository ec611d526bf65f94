//! The `quorate` command.

use real_runtime::commands;
use real_runtime::commands::Request;
use real_runtime::commands::dev;
use real_runtime::commands::members;
use real_runtime::commands::passwd;
use real_runtime::commands::serve;
use real_runtime::config;
use real_runtime::error::Failure;
use std::io::Write as _;
use std::path::Path;

fn main() {
    if let Err(failure) = run(commands::parse()) {
        failure.end();
    }
}

fn run(request: Request) -> Result<(), Failure> {
    match request {
        Request::Config { markdown } => {
            let text = if markdown { config::markdown() } else { config::template_in(Path::new(".")) };
            std::io::stdout()
                .write_all(text.as_bytes())
                .map_err(|error| Failure::run(format!("cannot write to standard output: {error}")))
        }
        Request::Passwd(args) => passwd::run(&args),
        Request::Members(args) => members::run(&args),
        Request::Dev(args) => dev::run(&args),
        Request::Serve(args) => serve::run(&args),
    }
}
