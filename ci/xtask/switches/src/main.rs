//! Builds many changes into one copy of the core, each behind a switch, so that a thousand of them
//! need one build.
//!
//! `switches TREE <changes.json` reads what `cargo mutants --list --json` says, and rewrites the
//! files in `TREE`, a copy of the workspace. Code that is built from there makes the change whose
//! number is in the environment as `QUORATE_CHANGE`, and none without it. Standard output has a
//! line for each change, of three columns with tabs between: its number, what became of it, and its
//! name. It is `switched`, `refused` by the compiler, or needs a build of its own (`alone`),
//! because no switch can be asked while a constant is computed.
//!
//! `switches TREE NUMBER <changes.json` makes only the change with this number, and no switch.
//!
//! `switches TREE --mistakes FOLDER` does the same as the first for deliberate mistakes. `FOLDER` has
//! a folder for each, with the files that it changes, under the same paths as in `TREE`.

mod change;
mod compiler;
mod mistakes;
mod mutants;
mod places;
mod render;

use std::env;
use std::error::Error;
use std::path::Path;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match &arguments[..] {
        [tree] => mutants::build_in(Path::new(tree), None),
        [tree, number] => mutants::build_in(Path::new(tree), Some(number.parse()?)),
        [tree, flag, folder] if flag == "--mistakes" => {
            mistakes::build_in(Path::new(tree), Path::new(folder))
        }
        _ => Err("usage: switches TREE [NUMBER] <changes.json, or switches TREE --mistakes FOLDER".into()),
    }
}
