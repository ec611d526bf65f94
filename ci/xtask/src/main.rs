//! Development and CI tasks: `cargo xtask TASK [ARGUMENTS]`. The script `ci/TASK` does the same.
//!
//! The exit code is 0 on success, 1 if a check failed, and 2 for a usage error. If a program that a task
//! depends on fails, its exit code is passed on.

mod args;
mod campaign;
mod cargo;
mod cpu_time;
mod error;
mod files;
mod markdown;
mod process;
mod regression;
mod released;
mod results;
mod sample;
mod sandbox;
mod search;
mod seeded_bug;
mod shared_build;
mod tasks;

use error::{Error, Result};
use std::env;
use std::path::PathBuf;
use std::process::ExitCode;

fn main() -> ExitCode {
    let args: Vec<String> = env::args().skip(1).collect();
    let Some((name, args)) = args.split_first().filter(|(name, _)| !is_help(name)) else {
        print_tasks();
        return ExitCode::SUCCESS;
    };
    match run(name, args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ci/{name}: {error}");
            ExitCode::from(error.exit_code())
        }
    }
}

fn run(name: &str, args: &[String]) -> Result<()> {
    let task = tasks::ALL.iter().find(|task| task.name == name);
    let task = task.ok_or_else(|| Error::Usage("no such task; run `cargo xtask` for the list".to_owned()))?;
    if args.iter().any(|arg| is_help(arg)) {
        println!("{}", task.help);
        return Ok(());
    }
    let root = repository_root()?;
    env::set_current_dir(&root).map_err(Error::file(&root))?;
    (task.run)(args)
}

/// Finds the repository root: the nearest directory, from the working directory upwards, that contains xtask.
fn repository_root() -> Result<PathBuf> {
    let current = files::absolute(".")?;
    let root = current.ancestors().find(|dir| dir.join("ci/xtask").is_dir());
    root.map(PathBuf::from)
        .ok_or_else(|| Error::Usage(format!("{} is not inside a checkout of Quorate", current.display())))
}

fn is_help(arg: &str) -> bool {
    matches!(arg, "--help" | "-h")
}

fn print_tasks() {
    println!("Usage: cargo xtask TASK [ARGUMENTS], or cargo xtask TASK --help\n");
    for task in tasks::ALL {
        println!("  {:<18}{}", task.name, task.help.lines().next().unwrap_or_default());
    }
}
