//! The workspace does not use its own compatibility layer, and reaches the implementation modules of
//! another crate only through `internal`.

use std::path::{Path, PathBuf};
use tests::sources::{first_words, is_compat_export, read, relative, root, sources};

/// The directory and the name of each crate that has a `compat` module.
const CRATES: [(&str, &str); 5] = [
    ("broker-core", "broker_core"),
    ("chaos-scenarios", "chaos_scenarios"),
    ("real-runtime", "real_runtime"),
    ("real-runtime/common", "quorate_common"),
    ("real-runtime/node", "quorate_node"),
];

/// Files that deliberately use the module paths of earlier releases.
const EXEMPT: [&str; 2] = ["tests/tests/released_program.rs", "tests/tests/repo/compat.rs"];

/// The only deprecated type that is more than an alias or wrapper, so its own test may name it.
const TESTED: &str = "topic::RetainedStore";

#[test]
fn no_code_uses_a_former_or_hidden_path() {
    let forbidden: Vec<(String, String)> =
        CRATES.iter().flat_map(|(dir, name)| forbidden_paths(dir, name)).collect();
    assert!(forbidden.len() > 100, "too few deprecated paths were found in `compat`");

    let mut uses = Vec::new();
    for file in sources().iter().map(|path| relative(path)) {
        if file.contains("/src/compat") || EXEMPT.contains(&file.as_str()) {
            continue;
        }
        let text = read(&root().join(&file));
        let code: Vec<&str> = text.lines().filter(|line| !is_compat_export(line)).collect();
        for path in paths(&code.join("\n")) {
            if path.starts_with("crate::") && is_in_binary(&file) {
                continue;
            }
            let segments = format!("::{path}::");
            let matches = |(dir, part): &(String, String)| file.starts_with(dir) && segments.contains(part);
            if forbidden.iter().any(matches) && !(path.contains(TESTED) && file.contains("/tests/")) {
                uses.push(format!("{file}: {path}"));
            }
        }
    }
    assert!(uses.is_empty(), "use the current name, from the facade or `internal`:\n{}", uses.join("\n"));
}

/// A text search cannot find calls of compatibility methods, so they must be `#[deprecated]` for the compiler
/// to report them.
#[test]
fn wrappers_are_deprecated() {
    for (dir, _) in CRATES {
        let text = read(&root().join(dir).join("src/compat/mod.rs"));
        let lines: Vec<&str> = text.lines().collect();
        for pair in lines.windows(2) {
            let Some(name) = pair[1].strip_prefix("mod ").and_then(|rest| rest.strip_suffix(';')) else {
                continue;
            };
            let module = read(&root().join(dir).join(format!("src/compat/{name}.rs")));
            let has_methods = module.lines().any(|line| line.starts_with("impl"));
            assert!(
                !has_methods || module.contains("\n#[deprecated") || pair[0].starts_with("#[deprecated"),
                "{dir}/src/compat/mod.rs: put #[deprecated] before `mod {name};`"
            );
        }
    }
}

/// Pairs of a directory and a run of path segments, such as `::shard::Machine::`, that no path in that
/// directory may contain.
fn forbidden_paths(dir: &str, name: &str) -> Vec<(String, String)> {
    let source = |file: &str| {
        // Either file may be missing: only a facade crate has old module paths (`compat/modules.rs`), and
        // only the crate that defines an item has its old names (`compat/names.rs`).
        let path = root().join(dir).join("src").join(file);
        if path.exists() { read(&path) } else { String::new() }
    };
    let anywhere = |path: String| (String::new(), format!("::{path}::"));
    let in_crate = |path: String| (format!("{dir}/src/"), format!("::{path}::"));
    let mut forbidden = vec![in_crate("compat".to_owned())];

    let modules = source("compat/modules.rs");
    let renamed = modules.lines().filter_map(|line| word_after(line, "pub mod "));
    let lists = modules.lines().filter_map(|line| line.strip_prefix("pub use crate::")?.split_once('{'));
    let moved = lists.flat_map(|(_, list)| first_words(list)).map(str::trim);
    for module in renamed.chain(moved) {
        forbidden.extend([anywhere(format!("{name}::{module}")), in_crate(format!("crate::{module}"))]);
    }
    for rest in source("lib.rs").split("#[doc(hidden)]\n").skip(1) {
        let module = word_after(rest, "pub mod ").filter(|module| *module != "internal");
        forbidden.extend(module.map(|module| anywhere(format!("{name}::{module}"))));
    }
    if let Some((_, rest)) = source("lib.rs").split_once("#[doc(hidden)]\npub use quorate_node::{") {
        forbidden.extend(first_words(rest).map(|module| anywhere(format!("{name}::{}", module.trim()))));
    }
    // The old names of module `a::b` are in `mod a_b`, whose direct items are indented by four spaces.
    for entry in source("compat/names.rs").split("\npub(crate) mod ").skip(1) {
        let module = word_after(entry, "").expect("a module has a name");
        let parent = module.replace('_', "::");
        let mut names: Vec<&str> =
            entry.lines().filter_map(|line| word_after(line, "    pub mod ")).collect();
        for export in entry.split("\n    pub use ").skip(1).filter_map(|rest| rest.split(';').next()) {
            let items = export.split([',', '}']).map(str::trim).filter(|item| !item.is_empty());
            names.extend(items.filter_map(|item| item.rsplit([' ', ':', '{']).next()));
        }
        for former in names {
            forbidden.push(anywhere(format!("{parent}::{former}")));
        }
    }
    forbidden
}

/// Whether `file` is in a directory `src/NAME` with a `main.rs`, where `crate` is not the library.
fn is_in_binary(file: &str) -> bool {
    let dir: PathBuf = Path::new(file).iter().take(3).collect();
    root().join(dir).join("main.rs").exists()
}

/// The identifier that follows `prefix` at the start of `text`.
fn word_after<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    text.strip_prefix(prefix)?.split(|c| !is_word(c)).next()
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// All paths with several segments in `code`, with `use` lists expanded.
fn paths(mut code: &str) -> Vec<String> {
    let mut found = Vec::new();
    while let Some(separator) = code.find("::") {
        let start = code[..separator].trim_end_matches(is_word).len();
        let length = expand("", &code[start..], &mut found);
        code = &code[start + length..];
    }
    found
}

/// Adds the paths of the tree at the start of `text`, and returns the length of their common prefix.
fn expand(prefix: &str, text: &str, found: &mut Vec<String>) -> usize {
    let (path, rest) = text.split_at(text.find(|c| !is_word(c) && c != ':').unwrap_or(text.len()));
    let full = format!("{prefix}{path}");
    match rest.strip_prefix('{').filter(|_| path.ends_with("::")) {
        Some(list) => {
            for item in first_words(list) {
                expand(&full, item.trim_start(), found);
            }
        }
        None => found.push(full),
    }
    path.len()
}

#[test]
fn use_lists_are_expanded() {
    let found = paths("use a::{b::{C, D as E},\n    f};\nlet x = g::h::<u8>();");
    for path in ["a::b::C", "a::b::D", "a::f", "g::h::"] {
        assert!(found.iter().any(|found| found == path), "{path} is missing from {found:?}");
    }
}
