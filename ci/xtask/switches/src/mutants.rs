//! Switches for the changes that cargo-mutants proposes.

use crate::change::{Change, Fate, text};
use crate::compiler;
use crate::places::Places;
use crate::render::{Site, add_switch, render};
use serde_json::Value;
use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::io::{Read, stdin};
use std::path::Path;

/// Builds the changes on standard input into `tree`, or makes `only` one of them without a switch.
pub(crate) fn build_in(tree: &Path, only: Option<usize>) -> Result<(), Box<dyn Error>> {
    let mut list = String::new();
    stdin().read_to_string(&mut list)?;
    let list: Vec<Value> = serde_json::from_str(&list)?;

    let mut sources = BTreeMap::new();
    for change in &list {
        let file = text(change, "/file")?;
        if !sources.contains_key(file) {
            sources.insert(file.to_owned(), fs::read_to_string(tree.join(file))?);
        }
    }
    let mut changes =
        list.iter().map(|change| Change::read(change, &sources)).collect::<Result<Vec<_>, _>>()?;
    if let Some(number) = only {
        let change = number.checked_sub(1).and_then(|index| changes.get(index)).ok_or("no such change")?;
        let mut source = sources.remove(&change.file).expect("the file of each change was read");
        source.replace_range(change.range.clone(), &change.replacement);
        return Ok(fs::write(tree.join(&change.file), source)?);
    }
    let mut places = BTreeMap::new();
    for (file, source) in &sources {
        places.insert(file.clone(), Places::of(source)?);
    }

    add_switch(tree)?;
    loop {
        for (file, source) in &sources {
            let sites = sites(&mut changes, file, source, &places[file]);
            fs::write(tree.join(file), render(source, sites))?;
        }
        // Of all that the compiler says at once, each error takes one change out; others may come
        // to light then.
        let refused = compiler::refused(tree)?;
        if refused.is_empty() {
            break;
        }
        for (number, fate) in refused {
            let change = &mut changes[number - 1];
            // What returns a type without a name may only have been refused because of the one that
            // it got.
            change.fate = if change.hidden_type().is_some() { Fate::Alone } else { fate };
        }
    }
    for (index, change) in changes.iter().enumerate() {
        println!("{}\t{}\t{}", index + 1, change.fate.word(), change.name);
    }
    Ok(())
}

/// Where the switches of a file's changes go.
fn sites(changes: &mut [Change], file: &str, source: &str, places: &Places) -> Vec<Site> {
    let mut sites = Vec::new();
    for (index, change) in changes.iter_mut().enumerate() {
        if change.file != file || change.fate != Fate::Switched {
            continue;
        }
        let number = index + 1;
        let site = match change.genre.as_str() {
            "FnValue" => Some(match change.hidden_type() {
                Some(items) => Site::return_other(number, change.range.clone(), &change.replacement, items),
                None => Site::return_early(number, change.range.start, &change.replacement),
            }),
            "MatchArm" => places.arm(&change.range).map(|arm| Site::skip_arm(number, arm)),
            "MatchArmGuard" => {
                Some(Site::instead(number, source, change.range.clone(), &change.range, &change.replacement))
            }
            _ => places
                .expression(&change.range)
                .map(|around| Site::instead(number, source, around, &change.range, &change.replacement)),
        };
        match site {
            Some(site) => sites.push(site),
            // An operator between the parts of a condition with `let`: these know only `&&`.
            None => change.fate = Fate::Refused,
        }
    }
    sites
}
