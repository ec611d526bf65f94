//! The text of `--version`, with the Git commit. Internal to Quorate.
//!
//! This is a macro because a build script would recompile its whole package, and all dependents,
//! after every commit. Here only the calling crate is recompiled, so call it from binaries only.

use proc_macro::TokenStream;
use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Expands to a `&'static str` such as `0.1.0 (8076adcb)`: the caller's version and the commit of
/// `HEAD`, regardless of uncommitted changes. Without Git or a checkout, the commit is omitted.
#[proc_macro]
pub fn version(_: TokenStream) -> TokenStream {
    let mut version = env::var("CARGO_PKG_VERSION").expect("cargo sets the version");
    let mut includes = String::new();
    if let Some(root) = workspace_root()
        && let Some(commit) = rev_parse(&root, &["--verify", "HEAD"])
    {
        version += &format!(" ({commit:.8})");
        // Cargo recompiles a crate when an included file changes. Unused constants are not linked.
        for file in head_files(&root) {
            includes += &format!("const _: &[u8] = include_bytes!({file:?});");
        }
    }
    format!("{{ {includes} {version:?} }}").parse().expect("the block is valid Rust")
}

fn workspace_root() -> Option<PathBuf> {
    let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR")?);
    package.ancestors().find(|dir| dir.join("Cargo.lock").is_file()).map(Path::to_owned)
}

/// The files that change when `HEAD` moves. The reflog covers a packed branch, which has no file.
fn head_files(root: &Path) -> Vec<PathBuf> {
    let branch = rev_parse(root, &["--symbolic-full-name", "HEAD"]);
    let names = ["HEAD", "logs/HEAD", "reftable/tables.list"].into_iter().chain(branch.as_deref());
    let paths = names.filter_map(|name| rev_parse(root, &["--git-path", name]));
    paths.map(|path| root.join(path)).filter(|path| path.is_file()).collect()
}

fn rev_parse(root: &Path, args: &[&str]) -> Option<String> {
    // Without `--git-dir`, Git would search the parent directories and find an unrelated repository.
    let mut git = Command::new("git");
    let output = git.current_dir(root).args(["--git-dir=.git", "rev-parse"]).args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim_end().to_owned())
}
