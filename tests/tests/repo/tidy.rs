//! The house rules that can be checked in the sources: the direction of imports, forbidden constructs,
//! link targets, and that the patches of the seeded bugs apply.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;
use tests::installed::{runs, skip};
use tests::sources::{
    core_files, files_in, first_words, is_test_module, production_code, read, relative, root, sources,
};

/// Which crates of the workspace a crate may depend on.
const CRATES: &[(&str, &[&str])] = &[
    ("broker-core", &["quorate-samples"]),
    ("broker-core/samples", &[]),
    ("broker-core/testbed", &["broker-core", "sans-io-sim"]),
    ("sim/sans-io-sim", &[]),
    ("sim/sans-io-sim/engine-tests", &["sans-io-sim"]),
    ("sim", &["broker-core", "sans-io-sim"]),
    ("real-runtime/heap", &[]),
    ("real-runtime/quorate", &["quorate-version", "real-runtime"]),
    ("real-runtime/ledger", &[]),
    ("real-runtime/madsim", &[]),
    ("real-runtime/process", &[]),
    ("real-runtime/version", &[]),
    ("real-runtime/common", &["broker-core"]),
    (
        "real-runtime/node",
        &[
            "broker-core",
            "quorate-common",
            "quorate-heap",
            "quorate-madsim",
            "quorate-process",
            "quorate-samples",
            "sans-io-sim",
        ],
    ),
    (
        "real-runtime/admin",
        &["broker-core", "quorate-common", "quorate-madsim", "quorate-node", "quorate-recorder"],
    ),
    (
        "real-runtime/server",
        &["broker-core", "quorate-admin", "quorate-common", "quorate-madsim", "quorate-node"],
    ),
    ("real-runtime/loadgen", &["broker-core", "quorate-common", "quorate-ledger", "quorate-node"]),
    ("real-runtime/recorder", &["broker-core", "quorate-common", "quorate-node", "quorate-samples"]),
    (
        "real-runtime",
        &[
            "broker-core",
            "quorate-admin",
            "quorate-common",
            "quorate-ledger",
            "quorate-loadgen",
            "quorate-madsim",
            "quorate-node",
            "quorate-process",
            "quorate-recorder",
            "quorate-server",
            "quorate-version",
        ],
    ),
    ("chaos-scenarios/checkers", &["broker-core", "quorate-ledger", "quorate-samples", "sim"]),
    ("chaos-scenarios/fault-proxy", &["broker-core", "quorate-common", "sans-io-sim", "sim"]),
    (
        "chaos-scenarios",
        &[
            "broker-core",
            "chaos-checkers",
            "quorate-admin",
            "quorate-common",
            "quorate-fault-proxy",
            "quorate-ledger",
            "quorate-loadgen",
            "quorate-node",
            "quorate-process",
            "quorate-server",
            "quorate-testbed",
            "quorate-version",
            "sans-io-sim",
            "sim",
        ],
    ),
    ("chaos-scenarios/campaign", &["chaos-scenarios", "quorate-testbed", "sim"]),
    (
        "tests",
        &[
            "broker-core",
            "chaos-scenarios",
            "quorate-admin",
            "quorate-common",
            "quorate-ledger",
            "quorate-loadgen",
            "quorate-node",
            "quorate-process",
            "quorate-recorder",
            "real-runtime",
            "sim",
        ],
    ),
];

/// The layers of broker-core, lowest first. A module imports only from lower layers.
const LAYERS: [&[&str]; 13] = [
    &["base", "markers"],
    &["topic", "wal"],
    &["membership"],
    &["admin_error", "auth", "codec", "event", "extension"],
    &["alerts", "archive", "view"],
    &["api", "message", "values"],
    &["activity", "shard"],
    &["admin", "probe", "replication"],
    &["raft"],
    &["gateway"],
    &["architecture"],
    &["archiver", "backup", "bridge", "variants"],
    &["broker"],
];

/// The names that broker-core's lib.rs re-exports, each with its module.
const SECOND_NAMES: [(&str, &str); 5] =
    [("ids", "base"), ("limits", "base"), ("time", "base"), ("Input", "api"), ("Output", "api")];

/// Crates that are built in several versions, each with the dependency that causes it, in alphabetical order.
///
/// `raft` is at its newest release, and a few duplicated crates do not justify replacing it. Nothing from the
/// network reaches `protobuf`, and its `rand` never affects behaviour (broker-core/src/raft).
const SEVERAL_VERSIONS: [(&str, &str); 10] = [
    ("bitflags", "smoltcp, in an example of sans-io-sim"),
    ("getrandom", "raft, by rand 0.8"),
    ("nom", "x509-parser has version 7, lettre version 8"),
    ("num-bigint", "x509-parser has version 0.4, parquet version 0.5"),
    ("rand", "raft"),
    ("rand_chacha", "raft, by rand 0.8"),
    ("rand_core", "raft, by rand 0.8"),
    ("syn", "raft, by getset and thiserror 1"),
    ("thiserror", "raft"),
    ("thiserror-impl", "raft, by thiserror 1"),
];

/// The packages that `cargo test --workspace` builds. `protobuf-build` has no tests, so it is built only as a
/// dependency.
pub(super) const WORKSPACE: [&str; 3] = ["--workspace", "--exclude", "protobuf-build"];

/// The name of the crate in a folder.
fn package(folder: &str) -> String {
    let manifest = read(&root().join(folder).join("Cargo.toml"));
    let name = manifest.lines().find_map(|line| line.strip_prefix("name = "));
    name.expect("a package has a name").trim_matches('"').to_owned()
}

#[test]
fn crates_depend_one_way() {
    let names: Vec<String> = CRATES.iter().map(|(folder, _)| package(folder)).collect();
    for (name, allowed) in CRATES {
        let manifest = read(&root().join(name).join("Cargo.toml"));
        let mut section = "";
        for line in manifest.lines() {
            if let Some(header) = line.strip_prefix('[') {
                section = header;
            } else if section.contains("dependencies") {
                let dependency = line.split(['.', ' ', '=']).next().unwrap_or_default();
                let is_ours = names.iter().any(|name| name == dependency);
                assert!(!is_ours || allowed.contains(&dependency), "{name} must not depend on {dependency}");
            }
        }
    }
}

#[test]
fn modules_of_the_core_import_only_lower_layers() {
    let source = root().join("broker-core/src");
    let layer_of: BTreeMap<&str, usize> = LAYERS
        .iter()
        .enumerate()
        .flat_map(|(layer, modules)| modules.iter().map(move |name| (*name, layer)))
        .collect();
    let mut seen = BTreeSet::new();
    for path in core_files() {
        let relative = path.strip_prefix(&source).expect("the file is below `src`").with_extension("");
        let module = relative.iter().next().expect("a file has a name").to_string_lossy().into_owned();
        if ["lib", "internal"].contains(&module.as_str()) {
            continue;
        }
        let own = *layer_of
            .get(module.as_str())
            .unwrap_or_else(|| panic!("{module} has no layer; add it to the table"));
        for import in imports(&production_code(&read(&path))) {
            let second = SECOND_NAMES.iter().find(|(name, _)| *name == import);
            let import = second.map_or(import.as_str(), |(_, module)| module);
            let other = *layer_of
                .get(import)
                .unwrap_or_else(|| panic!("{}: crate::{import} has no layer", path.display()));
            assert!(
                import == module || other < own,
                "{}: {module} (layer {own}) imports {import} (layer {other})",
                path.display()
            );
        }
        seen.insert(module);
    }
    let expected: BTreeSet<String> = layer_of.keys().map(|name| (*name).to_owned()).collect();
    assert_eq!(seen, expected, "`LAYERS` must list exactly the existing modules");
}

#[test]
fn replication_code_cannot_reach_the_clients() {
    let replication = [
        "raft/",
        "replication/",
        "wal/",
        "architecture/ownership/",
        "architecture/segment_",
        "architecture/snapshot_",
    ];
    let entry_points = ["architecture_impl.rs", "dispatch.rs", "inspect.rs", "cluster/admin.rs"];
    // An import of the type, as opposed to `GatewayId`, `RequestSender::Gateway` or a comment.
    let imports_gateway = |statement: &str| {
        statement.contains("use crate::gateway::")
            && statement.split([' ', ':', '{', '}', ',']).any(|word| word == "Gateway")
    };
    let mut seen = 0;
    for path in core_files() {
        let name = relative(&path).replacen("broker-core/src/", "", 1);
        let own = name.strip_prefix("architecture/ownership/").unwrap_or_default();
        let code = production_code(&read(&path));
        let names_gateway = code.contains("gateway::Gateway") || code.split(';').any(imports_gateway);
        if entry_points.contains(&own) || own.starts_with("shard_client/") {
            seen += usize::from(names_gateway);
        } else if replication.iter().any(|prefix| name.starts_with(prefix)) {
            assert!(!names_gateway, "{name} names the Gateway; pass it the Turn instead");
        }
    }
    assert!(seen > entry_points.len(), "this check found too few imports of `Gateway`");
}

#[test]
fn every_file_has_module_documentation() {
    // A test module needs no module documentation.
    for path in sources().into_iter().filter(|path| !is_test_module(path)) {
        assert!(read(&path).starts_with("//! "), "{} does not begin with `//! `", relative(&path));
    }
}

#[test]
fn the_program_can_be_installed_by_its_name() {
    let own = read(&root().join("real-runtime/quorate/Cargo.toml"));
    assert!(!own.contains("[workspace]"), "only a workspace member uses the lock file and the patches");
    assert!(own.contains("version.workspace = true"));
    assert!(own.contains("path = \"../src/main.rs\""), "both packages must build the same main.rs");
    let main = read(&root().join("real-runtime/src/main.rs"));
    let is_path = |word: &&str| word.contains("::");
    let paths: Vec<&str> = main.split([' ', '(', '\n']).filter(is_path).collect();
    let crates = ["std::", "quorate_version::", "real_runtime::"];
    let is_available = |path: &&str| crates.iter().any(|name| path.starts_with(name));
    assert!(
        !paths.is_empty() && paths.iter().all(is_available),
        "add the dependencies of main.rs to real-runtime/quorate/Cargo.toml: {paths:?}"
    );
}

#[test]
fn no_source_has_a_marker_for_unfinished_work() {
    // The strings are built from halves, so that this check does not flag its own file.
    let marks = [["TO", "DO"].concat(), ["FIX", "ME"].concat(), ["XX", "X"].concat()];
    for path in sources() {
        for (number, line) in read(&path).lines().enumerate() {
            let mark = marks.iter().find(|mark| line.contains(*mark));
            assert!(mark.is_none(), "{}:{}: {line}", relative(&path), number + 1);
        }
    }
}

#[test]
fn the_core_has_no_unwrap() {
    for path in core_files() {
        let code = production_code(&read(&path));
        assert!(
            !code.contains(".unwrap()"),
            "{}: replace `unwrap` with `expect`, and say why it cannot fail",
            relative(&path)
        );
    }
}

#[test]
fn links_between_documents_resolve() {
    let mut links = 0;
    for document in documents() {
        let text = read(&document);
        for target in text.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next()) {
            if target.contains("://") || target.starts_with("mailto:") {
                continue;
            }
            links += 1;
            let (file, heading) = target.split_once('#').unwrap_or((target, ""));
            let path = match file {
                "" => document.clone(),
                file => document.parent().expect("a file is in a folder").join(file),
            };
            assert!(path.exists(), "{} links to {target}, which does not exist", relative(&document));
            let is_there =
                heading.is_empty() || read(&path).lines().filter_map(anchor).any(|name| name == heading);
            assert!(is_there, "{} links to {target}, and there is no such heading", relative(&document));
        }
    }
    assert!(links > 0, "this check found no links");
}

#[test]
fn the_index_names_every_page() {
    assert!(
        read(&root().join("README.md")).contains("](docs/README.md)"),
        "the README must link to docs/README.md"
    );
    let index = read(&root().join("docs/SUMMARY.md"));
    for page in documents() {
        let page = relative(&page);
        let link = page.strip_prefix("docs/").map_or_else(|| format!("../{page}"), str::to_owned);
        let is_listed = link == "SUMMARY.md" || index.contains(&format!("]({link})"));
        assert!(is_listed, "docs/SUMMARY.md does not link to {link}");
    }
}

#[test]
fn the_guide_says_what_to_do_for_each_alert() {
    let reference = read(&root().join("docs/reference/events.md"));
    let (_, table) = reference.split_once("\n| alert | ").expect("the page has the table of alerts");
    let alerts: BTreeSet<&str> = table.lines().skip(2).map_while(|row| row.split('`').nth(1)).collect();
    assert!(alerts.len() > 20, "too few alerts were found");
    let guide = read(&root().join("docs/guide/alerts.md"));
    let headings = guide.lines().filter_map(|line| line.strip_prefix("### `")?.strip_suffix('`'));
    assert_eq!(headings.collect::<BTreeSet<_>>(), alerts, "docs/guide/alerts.md needs a section for each");
}

/// The link anchor of a Markdown heading.
fn anchor(line: &str) -> Option<String> {
    let heading = line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' ')?;
    let kept = heading.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    Some(kept.collect::<String>().to_lowercase().replace(' ', "-"))
}

/// The Markdown pages of the manual.
fn documents() -> Vec<PathBuf> {
    let folders = [
        "",
        "docs",
        "docs/guide",
        "docs/reference",
        "docs/internals",
        "docs/report",
        "docs/gallery",
        "docs/tutorials",
        "sim/sans-io-sim",
    ];
    let documents: Vec<PathBuf> =
        folders.iter().flat_map(|folder| files_in(&root().join(folder), "md")).collect();
    assert!(documents.len() > 20, "too few Markdown pages were found");
    documents
}

#[test]
fn every_seeded_bug_patch_applies() {
    if !(runs("patch", &["--version"]) || skip("patch is not installed")) {
        return;
    }
    let bugs = files_in(&root().join("chaos-scenarios/seeded-bugs"), "patch");
    assert!(bugs.len() > 20, "too few patches of seeded bugs were found");
    let mut refused = Vec::new();
    for bug in &bugs {
        // Apply the patch as ci/seeded-bugs does: without fuzz, and without reversing an applied patch.
        let applied = Command::new("patch")
            .args(["--dry-run", "--force", "--fuzz=0", "--strip=1", "--input"])
            .arg(bug)
            .current_dir(root())
            .output()
            .expect("patch can be started");
        if !applied.status.success() {
            let output = [applied.stdout, applied.stderr].concat();
            refused.push(format!("{}: {}", relative(bug), String::from_utf8_lossy(&output)));
        }
    }
    assert!(refused.is_empty(), "update these patches for the current code:\n{}", refused.concat());
}

#[test]
fn a_crate_has_one_version_or_a_reason() {
    let tree = cargo_tree(
        &[&WORKSPACE[..], &["--duplicates", "--depth", "0", "--prefix", "none", "--format", "{p}"]].concat(),
    );
    let several: BTreeSet<&str> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
    let several: Vec<&str> = several.into_iter().filter(|name| !name.is_empty()).collect();
    let known: Vec<&str> = SEVERAL_VERSIONS.iter().map(|(name, _)| *name).collect();
    assert_eq!(
        several, known,
        "a crate in two versions is built twice, and needs two sets of fixes:\n{tree}"
    );
}

/// `ci/deny` checks licences and registries, but accepts a dependency in any folder.
#[test]
fn dependencies_come_from_crates_io() {
    let tree = cargo_tree(&["--workspace", "--prefix", "none", "--format", "{p}"]);
    let lines: BTreeSet<&str> =
        tree.lines().filter(|line| !line.is_empty()).map(|line| line.trim_end_matches(" (*)")).collect();
    assert!(lines.len() > CRATES.len() + 20, "`cargo tree` listed too few dependencies");
    for line in lines {
        // Cargo prints a source only for packages outside the registry. For our own crates, it is the folder.
        let package = line.trim_end_matches(" (proc-macro)");
        let ours = CRATES.iter().any(|(folder, _)| package.split(' ').next() == Some(&self::package(folder)));
        let ours = ours || package.contains("broker-core/protobuf-build");
        assert!(ours || !package.contains('('), "{package} does not come from crates.io");
    }
}

/// The output of `cargo tree`. Cargo.lock would also list crates that no build needs.
pub(super) fn cargo_tree(more: &[&str]) -> String {
    let arguments = [&["tree", "--locked"], more].concat();
    let tree = Command::new(env!("CARGO"))
        .args(&arguments)
        .current_dir(root())
        .output()
        .expect("cargo can be started");
    assert!(tree.status.success(), "cargo {arguments:?}: {}", String::from_utf8_lossy(&tree.stderr));
    String::from_utf8(tree.stdout).expect("cargo prints UTF-8")
}

/// The modules that follow `crate::` in `code`.
fn imports(code: &str) -> BTreeSet<String> {
    let word = |text: &str| -> String {
        text.trim_start().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
    };
    let mut found = BTreeSet::new();
    for rest in code.split("crate::").skip(1) {
        match rest.strip_prefix('{') {
            None => found.extend([word(rest)]),
            Some(list) => found.extend(first_words(list).map(word)),
        }
    }
    found
}

#[test]
fn imports_are_recognised() {
    let code = "use crate::base::ids::X;\nuse crate::{topic::{a, b}, codec};\nfn f() { crate::face::go() }";
    let found: Vec<String> = imports(code).into_iter().collect();
    assert_eq!(found, ["base", "codec", "face", "topic"]);
    let with_test_file = production_code("#[cfg(test)]\nmod tests;\nuse crate::base;");
    assert_eq!(imports(&with_test_file).into_iter().collect::<Vec<_>>(), ["base"]);
    assert!(imports(&production_code("//! crate::a\n/// crate::b\n#[cfg(test)]\nuse crate::c;")).is_empty());
}
