//! Sibling modules do not import each other in a cycle, so each can be read after its dependencies.
//!
//! An import counts for the two sibling modules that contain its source and its target. Paths that
//! start with `crate`, `super`, `self` or a child module are resolved. Imports between a module and its
//! own descendants are allowed, and re-exports are not followed. Tests and comments are ignored.

use std::collections::{BTreeMap, BTreeSet};
use tests::sources::{is_test_module, production_code, read, root, rust_files};

/// Top-level names that are not checked: the binaries, and the modules that only re-export items.
const UNCHECKED: [&str; 3] = ["main", "bench", "internal"];

/// Folders of broker-core that group files by topic and are not layers. Each of their files counts as
/// a sibling of the folder's own siblings.
const CORE_GROUPS: [&str; 7] = [
    "architecture::ownership::cluster",
    "gateway::connect",
    "gateway::flow_control",
    "gateway::inbound",
    "gateway::outbound",
    "gateway::stats",
    "shard::session",
];

/// The accepted cycles of broker-core.
const CORE_CYCLES: [[&str; 2]; 1] = [
    // Packets contain reason codes, and the valid reason codes depend on the packet type.
    ["codec::packet", "codec::reason"],
];

/// A module or item path, relative to the crate root.
type ItemPath = Vec<String>;
/// The production code of each module.
type ModuleSources = BTreeMap<ItemPath, String>;
/// For each module, the siblings that it imports.
type ImportGraph = BTreeMap<String, BTreeSet<String>>;

#[test]
fn real_runtime_has_no_import_cycle() {
    [
        "real-runtime",
        "real-runtime/admin",
        "real-runtime/server",
        "real-runtime/common",
        "real-runtime/loadgen",
        "real-runtime/node",
        "real-runtime/recorder",
    ]
    .into_iter()
    .for_each(assert_acyclic);
}

#[test]
fn the_benchmark_experiments_have_no_import_cycle() {
    let cycles = cycles(&sibling_imports(&modules_in("real-runtime/src/bench"), &[]));
    assert!(cycles.is_empty(), "these modules import each other: {cycles:?}");
}

#[test]
fn the_simulation_engine_has_no_import_cycle() {
    let graph = sibling_imports(&modules_of("sim/sans-io-sim"), &[]);
    // Check only top-level modules: the methods of `World`, and those of the machine driver, are each spread
    // over the files of one folder, which may import each other.
    let top_level: ImportGraph = graph.into_iter().filter(|(module, _)| !module.contains("::")).collect();
    assert!(top_level["world"].contains("net"), "the imports of `world` were not found");
    let cycles = cycles(&top_level);
    assert!(cycles.is_empty(), "these modules import each other: {cycles:?}");
}

#[test]
fn chaos_scenarios_has_no_import_cycle() {
    ["chaos-scenarios", "chaos-scenarios/checkers"].into_iter().for_each(assert_acyclic);
}

#[test]
fn broker_core_has_only_the_accepted_import_cycles() {
    assert_eq!(cycles(&sibling_imports(&modules_of("broker-core"), &CORE_GROUPS)), CORE_CYCLES);
}

fn assert_acyclic(package: &str) {
    let cycles = cycles(&sibling_imports(&modules_of(package), &[]));
    assert!(cycles.is_empty(), "these modules of {package} import each other: {cycles:?}");
}

fn modules_of(package: &str) -> ModuleSources {
    modules_in(&format!("{package}/src"))
}

/// The modules of the crate whose root file is in `folder`.
fn modules_in(folder: &str) -> ModuleSources {
    let source = root().join(folder);
    let mut modules = ModuleSources::new();
    for file in rust_files(&source).into_iter().filter(|file| !is_test_module(file)) {
        let relative = file.strip_prefix(&source).expect("the file is below `src`").with_extension("");
        let mut module: ItemPath = relative.iter().map(|part| part.to_string_lossy().into_owned()).collect();
        module.pop_if(|name| name == "mod" || name == "lib");
        if !module.first().is_some_and(|name| UNCHECKED.contains(&name.as_str())) {
            modules.insert(module, production_code(&read(&file)));
        }
    }
    assert!(modules.len() > 20, "the sources in {folder} were not found");
    modules
}

fn sibling_imports(modules: &ModuleSources, groups: &[&str]) -> ImportGraph {
    // The modules that contain `path`, outermost first. A grouping folder (see `CORE_GROUPS`) is left out.
    let ancestors = |path: &[String]| {
        let depth = (1..=path.len()).take_while(|depth| modules.contains_key(&path[..*depth])).count();
        let mut names: Vec<String> = (1..=depth).map(|depth| path[..depth].join("::")).collect();
        let innermost = names.pop();
        names.retain(|name| !groups.contains(&name.as_str()));
        names.extend(innermost);
        names
    };
    let mut graph = ImportGraph::new();
    for (module, code) in modules {
        for target in paths_in(code).iter().filter_map(|path| resolve(modules, module, path)) {
            let mut pairs = ancestors(module).into_iter().zip(ancestors(&target));
            if let Some((from, to)) = pairs.find(|(from, to)| from != to) {
                graph.entry(from).or_default().insert(to);
            }
        }
    }
    graph
}

/// Makes `path`, as written in `module`, absolute. `None` if it does not start in this crate.
fn resolve(modules: &ModuleSources, module: &[String], path: &[&str]) -> Option<ItemPath> {
    let mut absolute = module.to_vec();
    for (index, segment) in path.iter().enumerate() {
        match *segment {
            "crate" => absolute.clear(),
            "super" => drop(absolute.pop()?),
            "self" => {}
            name => {
                absolute.push(name.to_owned());
                if index == 0 && !modules.contains_key(&absolute) {
                    return None;
                }
            }
        }
    }
    Some(absolute)
}

/// All paths in `code` that contain `::`, with the braces of `use` declarations expanded.
fn paths_in(code: &str) -> Vec<Vec<&str>> {
    let tokens = tokenize(code);
    let (mut rest, mut paths) = (&tokens[..], Vec::new());
    while let [first, second, ..] = rest {
        rest = match is_word(first) && *second == "::" {
            true => parse_tree(rest, Vec::new(), &mut paths),
            false => &rest[1..],
        };
    }
    paths
}

/// Parses one path or one list in braces into `paths`, and returns the remaining tokens.
fn parse_tree<'t, 'a>(
    tokens: &'t [&'a str],
    mut prefix: Vec<&'a str>,
    paths: &mut Vec<Vec<&'a str>>,
) -> &'t [&'a str] {
    match tokens {
        ["{", list @ ..] => {
            let mut rest = list;
            loop {
                rest = match rest {
                    [] => return rest,
                    ["}", after @ ..] => return after,
                    [",", after @ ..] | ["as", _, after @ ..] => after,
                    _ => parse_tree(rest, prefix.clone(), paths),
                };
            }
        }
        [name, "::", rest @ ..] => {
            prefix.push(name);
            parse_tree(rest, prefix, paths)
        }
        [name, rest @ ..] => {
            prefix.push(name);
            paths.push(prefix);
            rest
        }
        [] => tokens,
    }
}

/// Splits `code` into words, `::` and single punctuation characters.
fn tokenize(code: &str) -> Vec<&str> {
    let (mut rest, mut tokens) = (code.trim_start(), Vec::new());
    while let Some(first) = rest.chars().next() {
        let length = match rest.find(|c| !is_word_character(c)).unwrap_or(rest.len()) {
            0 if rest.starts_with("::") => 2,
            0 => first.len_utf8(),
            length => length,
        };
        tokens.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    tokens
}

fn is_word(token: &str) -> bool {
    token.starts_with(is_word_character)
}

fn is_word_character(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// The strongly connected components of `graph` that contain a cycle, in alphabetical order.
fn cycles(graph: &ImportGraph) -> Vec<Vec<String>> {
    let reachable = |start: &String| {
        let (mut found, mut stack) = (BTreeSet::new(), vec![start.clone()]);
        while let Some(module) = stack.pop() {
            let imports = graph.get(&module).into_iter().flatten();
            stack.extend(imports.filter(|import| found.insert((*import).clone())).cloned());
        }
        found
    };
    let component = |module: &String| -> Vec<String> {
        reachable(module).into_iter().filter(|other| reachable(other).contains(module)).collect()
    };
    let components: BTreeSet<_> = graph.keys().map(component).filter(|found| !found.is_empty()).collect();
    components.into_iter().collect()
}

fn cycles_among(files: &[(&str, &str)], groups: &[&str]) -> Vec<Vec<String>> {
    let path = |name: &str| name.split("::").map(str::to_owned).collect();
    let modules = files.iter().map(|(name, code)| (path(name), (*code).to_owned())).collect();
    cycles(&sibling_imports(&modules, groups))
}

#[test]
fn cycles_are_found_through_every_form_of_path() {
    let files = [
        ("a", "use super::b::X;"),
        ("b", "fn f() { crate::c::d::g::<u8>() }"),
        ("c", "use d::Y;"),
        ("c::d", "use super::super::{a::{self, Y as _}, Z};"),
        ("e", "use crate::a;"),
    ];
    assert_eq!(cycles_among(&files, &[]), [["a", "b", "c"]]);
    let nested = [("a", ""), ("a::b", "use crate::a::c::X;"), ("a::c", "use super::{X, b::*};")];
    assert_eq!(cycles_among(&nested, &[]), [["a::b", "a::c"]]);
}

#[test]
fn parents_and_other_crates_form_no_cycle() {
    let files = [("a", "use b::X; use other::c;"), ("a::b", "use super::Y;"), ("c", "use crate::a::b;")];
    assert!(cycles_among(&files, &[]).is_empty());
}

#[test]
fn files_of_a_group_are_checked_one_by_one() {
    let mut files = [("a", "use crate::g::x;"), ("g", ""), ("g::x", ""), ("g::y", "use crate::a;")];
    assert_eq!(cycles_among(&files, &[]), [["a", "g"]]);
    assert!(cycles_among(&files, &["g"]).is_empty());
    files[2].1 = "use super::y;";
    assert_eq!(cycles_among(&files, &["g"]), [["a", "g::x", "g::y"]]);
}
