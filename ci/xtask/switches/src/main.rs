//! Compiles many mutants or seeded bugs into one copy of the core, each behind a run-time switch, so that a
//! thousand of them need one build. The tasks `mutants` and `seeded-bugs` run this program.
//!
//! ```text
//! switches mutants TREE LIST CHECK...       adds the mutants in LIST, the output of `cargo mutants --list --json`
//! switches seeded-bugs TREE DIR CHECK...    adds seeded bugs; DIR has a directory of patched files for each
//! switches mutant TREE LIST NUMBER          applies one mutant, without a switch
//! ```
//!
//! `TREE` is a copy of the workspace, and its files are rewritten. `CHECK...` is a command that type-checks
//! the core there and prints JSON diagnostics. A program built from `TREE` enables the change whose number is
//! in `QUORATE_CHANGE`. With the value `trace`, it enables none, and prints `reached change NUMBER` to
//! standard error when it first reaches a switch.
//!
//! Standard output has one line for each change, with three tab-separated columns: its number, its
//! [`change::BuildStrategy`] and its name.

mod change;
mod compiler;
mod mutants;
mod ranges;
mod render;
mod seeded_bugs;

use std::env;
use std::error::Error;
use std::path::Path;

fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["mutants", tree, list, ref check @ ..] => {
            mutants::add_switched(Path::new(tree), Path::new(list), check)
        }
        ["seeded-bugs", tree, dir, ref check @ ..] => {
            seeded_bugs::add_switched(Path::new(tree), Path::new(dir), check)
        }
        ["mutant", tree, list, number] => {
            mutants::apply_one(Path::new(tree), Path::new(list), number.parse()?)
        }
        _ => Err(
            "usage: switches mutants|seeded-bugs TREE INPUT CHECK..., or switches mutant TREE LIST NUMBER"
                .into(),
        ),
    }
}
