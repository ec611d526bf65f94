//! Files of one folder of the core do not import each other in a circle: each can be read after those
//! that it needs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use tests::sources::{core_files, first_words, production_code, read, relative, root};

/// Folders with a circle, and why it stays.
const CIRCLES: [(&str, &str); 1] = [(
    "broker-core/src/replication/node_log",
    "an earlier form of a snapshot turns into today's, and whoever reads today's tries the earlier one",
)];

/// For each file the siblings that it imports, by name.
type Imports = BTreeMap<String, BTreeSet<String>>;

#[test]
fn files_of_a_folder_do_not_import_each_other_in_a_circle() {
    let mut folders: BTreeMap<PathBuf, Imports> = BTreeMap::new();
    for path in core_files() {
        let Some((folder, name)) = place(&path) else { continue };
        folders.entry(folder).or_default().insert(name, siblings(&production_code(&read(&path))));
    }
    assert!(folders.len() > 10, "the folders are found");
    let mut found = BTreeSet::new();
    for (folder, imports) in folders {
        let circle = circle_in(imports);
        if !circle.is_empty() {
            let folder = relative(&folder);
            let is_known = CIRCLES.iter().any(|(known, _)| *known == folder);
            assert!(is_known, "{folder}: {circle:?} import each other in a circle");
            found.insert(folder);
        }
    }
    for (folder, _) in CIRCLES {
        assert!(found.contains(folder), "{folder} has no circle any more");
    }
}

/// The folder in which a file is a module, and the module's name.
fn place(path: &Path) -> Option<(PathBuf, String)> {
    let is_folder = path.file_name()? == "mod.rs";
    let module = if is_folder { path.parent()? } else { path };
    let folder = module.parent()?.to_path_buf();
    let name = module.file_stem()?.to_str()?.to_owned();
    (folder.starts_with(root().join("broker-core/src")) && name != "lib").then_some((folder, name))
}

/// What `super::` is followed by, in `code`.
fn siblings(code: &str) -> BTreeSet<String> {
    let word = |text: &str| -> String {
        text.trim_start().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
    };
    let mut found = BTreeSet::new();
    for (at, _) in code.match_indices("super::") {
        let rest = &code[at + "super::".len()..];
        // `super::super::` leads out of the folder.
        if code[..at].ends_with("::") || rest.starts_with("super::") {
            continue;
        }
        match rest.strip_prefix('{') {
            None => drop(found.insert(word(rest))),
            Some(list) => found.extend(first_words(list).map(word)),
        }
    }
    found
}

/// The files that are left when those are taken away, again and again, that import none of the others.
fn circle_in(mut imports: Imports) -> BTreeSet<String> {
    loop {
        let names: BTreeSet<String> = imports.keys().cloned().collect();
        let before = imports.len();
        imports.retain(|own, found| found.iter().any(|name| name != own && names.contains(name)));
        if imports.len() == before {
            return names;
        }
    }
}

#[test]
fn a_circle_is_recognised() {
    let imports = |all: &[(&str, &str)]| -> Imports {
        all.iter().map(|(file, code)| ((*file).to_owned(), siblings(code))).collect()
    };
    let line = [("a", "use super::b::X;"), ("b", "use super::{c, C};"), ("c", "use super::super::a;")];
    assert!(circle_in(imports(&line)).is_empty());
    let circle =
        [("a", "use super::b::X;"), ("b", "fn f() { super::c::g() }"), ("c", "use super::{a::Y, Z};")];
    assert_eq!(circle_in(imports(&circle)).into_iter().collect::<Vec<_>>(), ["a", "b", "c"]);
}
