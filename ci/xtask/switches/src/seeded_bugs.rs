//! Run-time switches for seeded bugs. Each patched function gets its patched body inserted at its start,
//! behind the switch. A bug that changes anything other than function bodies in the core needs a build of its
//! own.

use crate::change::BuildStrategy;
use crate::compiler;
use crate::render::{CodeInsertion, add_switch, render};
use std::collections::BTreeMap;
use std::error::Error;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fs, io};
use syn::Block;
use syn::visit::Visit;

struct SeededBug {
    name: String,
    /// The changed function bodies. `None` if the bug needs a build of its own.
    bodies: Option<Vec<(PathBuf, PatchedFunction)>>,
}

/// The changed body of a function.
#[derive(Debug, PartialEq)]
struct PatchedFunction {
    /// The offset of the first statement of the original body.
    start: usize,
    /// The changed body, including its braces.
    text: String,
}

/// Adds the seeded bugs in `folder` to `tree`, each behind a run-time switch, and prints how each can be
/// built.
pub(crate) fn add_switched(tree: &Path, folder: &Path, compiler: &[&str]) -> Result<(), Box<dyn Error>> {
    let mut sources = BTreeMap::new();
    let mut bugs = Vec::new();
    for one in entries(folder)? {
        let mut bodies = Some(Vec::new());
        for changed in files(&one)? {
            let file = changed.strip_prefix(&one)?.to_owned();
            if !file.starts_with("broker-core/src") || !tree.join(&file).exists() {
                bodies = None;
                continue;
            }
            let source = fs::read_to_string(tree.join(&file))?;
            // A patched file that cannot be parsed gets its own build, which then reports the syntax error.
            let found = changed_bodies(&source, &fs::read_to_string(&changed)?).unwrap_or(None);
            match (&mut bodies, found) {
                (Some(all), Some(found)) => {
                    all.extend(found.into_iter().map(|body| (file.clone(), body)));
                    sources.insert(file, source);
                }
                _ => bodies = None,
            }
        }
        bugs.push(SeededBug { name: one.strip_prefix(folder)?.display().to_string(), bodies });
    }
    add_switch(tree)?;
    loop {
        for (file, source) in &sources {
            fs::write(tree.join(file), render(source, sites(&bugs, file)))?;
        }
        let refused = compiler::refused(compiler, tree)?;
        if refused.is_empty() {
            break;
        }
        // A patched body may fail to compile next to the original, for example if the function returns
        // `impl Trait`. Such a bug gets a separate build.
        refused.into_iter().for_each(|(number, _)| bugs[number - 1].bodies = None);
    }
    for (number, bug) in (1..).zip(&bugs) {
        let fate = if bug.bodies.is_some() { BuildStrategy::Switched } else { BuildStrategy::Alone };
        println!("{number}\t{fate:?}\t{}", bug.name);
    }
    Ok(())
}

fn sites(bugs: &[SeededBug], file: &Path) -> Vec<CodeInsertion> {
    let mut sites = Vec::new();
    for (number, bug) in (1..).zip(bugs) {
        let here = bug.bodies.iter().flatten().filter(|(of, _)| of == file);
        sites.extend(here.map(|(_, body)| CodeInsertion::return_early(number, body.start, &body.text)));
    }
    sites
}

/// The function bodies in `changed` that differ from those in `source`. `None` if the files also differ
/// outside function bodies.
fn changed_bodies(source: &str, changed: &str) -> syn::Result<Option<Vec<PatchedFunction>>> {
    let (old, new) = (FunctionBodies::of(source)?, FunctionBodies::of(changed)?);
    if old.around(source) != new.around(changed) {
        return Ok(None);
    }
    let pairs = old.0.into_iter().zip(new.0);
    let differing = pairs.filter(|(old, new)| source[old.clone()] != changed[new.clone()]);
    Ok(Some(
        differing
            .map(|(old, new)| PatchedFunction { start: old.start + 1, text: changed[new].to_owned() })
            .collect(),
    ))
}

/// The outermost blocks of a file, as offsets in bytes.
#[derive(Default)]
struct FunctionBodies(Vec<Range<usize>>);

impl FunctionBodies {
    fn of(source: &str) -> syn::Result<Self> {
        let mut bodies = FunctionBodies::default();
        bodies.visit_file(&syn::parse_file(source)?);
        Ok(bodies)
    }

    /// The pieces of `source` that lie outside all brace-delimited blocks of statements.
    fn around<'a>(&self, source: &'a str) -> Vec<&'a str> {
        let starts = [0].into_iter().chain(self.0.iter().map(|body| body.end));
        let ends = self.0.iter().map(|body| body.start).chain([source.len()]);
        starts.zip(ends).map(|(start, end)| &source[start..end]).collect()
    }
}

impl Visit<'_> for FunctionBodies {
    fn visit_block(&mut self, block: &Block) {
        self.0.push(block.brace_token.span.join().byte_range());
    }
}

/// The entries of a directory, sorted by name.
fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

/// The files in a directory and its subdirectories.
fn files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    for path in entries(folder)? {
        all.extend(if path.is_dir() { files(&path)? } else { vec![path] });
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::{PatchedFunction, changed_bodies};

    const SOURCE: &str =
        "const MAX: u8 = 3;\nfn a() -> u8 { 1 }\nimpl B { fn b(&self) { if c() { d(); } } }\n";

    fn after(from: &str, to: &str) -> Option<Vec<PatchedFunction>> {
        changed_bodies(SOURCE, &SOURCE.replace(from, to)).expect("both test sources parse")
    }

    #[test]
    fn a_changed_function_body_is_copied_whole() {
        let start = SOURCE.find(" if c()").expect("the test source contains the substring");
        assert_eq!(
            after("d();", "e();"),
            Some(vec![PatchedFunction { start, text: "{ if c() { e(); } }".to_owned() }])
        );
    }

    #[test]
    fn a_change_outside_of_bodies_has_no_switch() {
        assert_eq!(after("= 3", "= 4"), None);
        assert_eq!(after("-> u8", "-> u16"), None);
        assert_eq!(after("impl B {", "impl B { fn more() {}"), None);
    }
}
