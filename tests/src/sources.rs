//! Lists and reads files, especially the sources of the workspace.

use std::fs;
use std::path::{Path, PathBuf};

/// The crates of the workspace.
pub const CRATES: [&str; 5] = ["broker-core", "sim", "chaos-scenarios", "real-runtime", "tests"];

/// `text` without comments and tests. A test module within a file is the last thing in it.
pub fn production_code(text: &str) -> String {
    let mut code = Vec::new();
    let mut lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    while let Some(line) = lines.next() {
        if line.trim() != "#[cfg(test)]" {
            code.push(line);
        } else if !lines.next().is_some_and(|next| next.ends_with(';')) {
            break;
        }
    }
    code.join("\n")
}

/// The files of broker-core that are part of the broker.
pub fn core_files() -> Vec<PathBuf> {
    let mut files = rust_files(&root().join("broker-core/src"));
    files.retain(|path| !is_test_module(path));
    files
}

/// Whether `path` is a `tests.rs`, or below a `tests/`, within the sources of a crate.
pub fn is_test_module(path: &Path) -> bool {
    path.iter().skip_while(|part| *part != "src").any(|part| part == "tests" || part == "tests.rs")
}

/// All Rust files of the workspace.
pub fn sources() -> Vec<PathBuf> {
    let files: Vec<PathBuf> = CRATES.iter().flat_map(|name| rust_files(&root().join(name))).collect();
    assert!(files.len() > 50, "too few source files were found");
    files
}

/// The Rust files in a folder and below it.
pub fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for path in entries(folder) {
        if path.is_dir() {
            if path.file_name().is_some_and(|name| name != "target") {
                files.extend(rust_files(&path));
            }
        } else if has_extension(&path, "rs") {
            files.push(path);
        }
    }
    files.sort();
    files
}

/// The files with this extension in a folder, not in those below it.
pub fn files_in(folder: &Path, extension: &str) -> Vec<PathBuf> {
    entries(folder).into_iter().filter(|path| has_extension(path, extension)).collect()
}

/// The entries of a folder whose names begin with `prefix`.
pub fn files_with_prefix(folder: &Path, prefix: &str) -> Vec<PathBuf> {
    entries(folder).into_iter().filter(|path| file_name(path).starts_with(prefix)).collect()
}

/// The sorted paths of the entries of a folder.
pub fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths = Vec::from_iter(entries.map(|entry| entry.expect("the read succeeds").path()));
    paths.sort();
    paths
}

/// The last component of `path`.
pub fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).expect("the file name is UTF-8")
}

/// Whether a file has this extension.
pub fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|found| found == extension)
}

/// The root of the workspace.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate is in the workspace").to_path_buf()
}

/// A path as seen from the root of the workspace.
pub fn relative(path: &Path) -> String {
    path.strip_prefix(root()).unwrap_or(path).display().to_string()
}

/// The text of a file.
///
/// # Panics
/// If it cannot be read.
pub fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The elements of a `{ ... }` list, given the text after its opening brace.
pub fn first_words(list: &str) -> impl Iterator<Item = &str> {
    let mut depth = 1;
    let end = list.find(|c| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        depth == 0
    });
    let mut depth = 0;
    list[..end.unwrap_or(list.len())].split(move |c| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        c == ',' && depth == 0
    })
}
