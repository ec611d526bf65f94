//! Compiles the mutants that cargo-mutants lists into one source tree, each behind a run-time switch.

use crate::change::{BuildStrategy, SourceChange, text};
use crate::compiler;
use crate::ranges::MutantSites;
use crate::render::{CodeInsertion, add_switch, render};
use serde_json::Value;
use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::Path;

/// The text of each mutated file, by its path in the tree.
type SourceFiles = BTreeMap<String, String>;

fn load(tree: &Path, list: &Path) -> Result<(Vec<SourceChange>, SourceFiles), Box<dyn Error>> {
    let list: Vec<Value> = serde_json::from_str(&fs::read_to_string(list)?)?;
    let mut sources = BTreeMap::new();
    for change in &list {
        let file = text(change, "/file")?;
        sources.insert(file.to_owned(), fs::read_to_string(tree.join(file))?);
    }
    let changes = list.iter().map(|change| SourceChange::read(change, &sources)).collect::<Result<_, _>>()?;
    Ok((changes, sources))
}

/// Applies one mutant of `list` to `tree`, without a switch. Numbers start at 1.
pub(crate) fn apply_one(tree: &Path, list: &Path, number: usize) -> Result<(), Box<dyn Error>> {
    let (changes, sources) = load(tree, list)?;
    let change = number.checked_sub(1).and_then(|index| changes.get(index)).ok_or("no such mutant")?;
    let mut source = sources[&change.file].clone();
    source.replace_range(change.range.clone(), &change.replacement);
    Ok(fs::write(tree.join(&change.file), source)?)
}

/// Adds the mutants of `list` to `tree`, each behind a run-time switch, and prints how each can be built.
pub(crate) fn add_switched(tree: &Path, list: &Path, compiler: &[&str]) -> Result<(), Box<dyn Error>> {
    let (mut changes, sources) = load(tree, list)?;
    let mut places = BTreeMap::new();
    for (file, source) in &sources {
        places.insert(file.clone(), MutantSites::of(source)?);
    }

    add_switch(tree)?;
    loop {
        for (file, source) in &sources {
            let sites = sites(&mut changes, file, source, &places[file]);
            fs::write(tree.join(file), render(source, sites))?;
        }
        // Drop each mutant that causes a compile error. That can reveal further errors, so repeat the type
        // check.
        let refused = compiler::refused(compiler, tree)?;
        if refused.is_empty() {
            break;
        }
        for (number, fate) in refused {
            let change = &mut changes[number - 1];
            // A function that returns `impl Trait` is rewritten to box its result. The boxing may be what
            // fails to compile, so retry the mutant in a separate build.
            change.fate = if change.hidden_type().is_some() { BuildStrategy::Alone } else { fate };
        }
    }
    for (index, change) in changes.iter().enumerate() {
        println!("{}\t{:?}\t{}", index + 1, change.fate, change.name);
    }
    Ok(())
}

/// The code insertions that put each mutant of `file` behind a run-time switch.
fn sites(changes: &mut [SourceChange], file: &str, source: &str, places: &MutantSites) -> Vec<CodeInsertion> {
    let mut sites = Vec::new();
    for (index, change) in changes.iter_mut().enumerate() {
        if change.file != file || change.fate != BuildStrategy::Switched {
            continue;
        }
        let number = index + 1;
        let site = match change.genre.as_str() {
            "FnValue" => Some(match change.hidden_type() {
                Some(items) => {
                    CodeInsertion::return_other(number, change.range.clone(), &change.replacement, items)
                }
                None => CodeInsertion::return_early(number, change.range.start, &change.replacement),
            }),
            "MatchArm" => places.arm(&change.range).map(|arm| CodeInsertion::skip_arm(number, arm)),
            "MatchArmGuard" => Some(CodeInsertion::instead(
                number,
                source,
                change.range.clone(),
                &change.range,
                &change.replacement,
            )),
            _ => places.expression(&change.range).map(|around| {
                CodeInsertion::instead(number, source, around, &change.range, &change.replacement)
            }),
        };
        match site {
            Some(site) => sites.push(site),
            // A `let` chain allows no operator other than `&&`.
            None => change.fate = BuildStrategy::Refused,
        }
    }
    sites
}
