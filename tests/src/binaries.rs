//! Finds the executables of this build.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::SystemTime;
use std::{env, fs, io};

/// The folder of cargo's profile that this test was built into, such as `target/debug`.
pub(crate) fn build_folder() -> PathBuf {
    let test = env::current_exe().expect("a test knows its own path");
    let deps = test.parent().expect("a file is in a folder");
    deps.parent().expect("cargo puts tests into `deps`").to_path_buf()
}

/// The `quorate` executable of this build. It is rebuilt if it is missing or stale, because cargo does not
/// build another package's binary for a test.
pub fn quorate_binary() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| fresh_binary("quorate"))
}

/// The `chaos` binary of this build, rebuilt if necessary like [`quorate_binary`].
pub fn chaos_binary() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| fresh_binary("chaos"))
}

/// The `bench` binary of this build, rebuilt if necessary like [`quorate_binary`].
pub fn bench_binary() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    // `bench` starts the `quorate` next to it.
    quorate_binary();
    BINARY.get_or_init(|| fresh_binary("bench"))
}

/// The executable in the environment variable `BROKER_UNDER_TEST`, or else [`quorate_binary`].
pub fn binary_under_test() -> PathBuf {
    match env::var_os("BROKER_UNDER_TEST") {
        Some(path) if path != "mosquitto" => std::path::absolute(path).expect("the path is not empty"),
        _ => quorate_binary().to_owned(),
    }
}

fn fresh_binary(name: &str) -> PathBuf {
    let binary = build_folder().join(name);
    if !is_fresh(&binary) {
        let mut cargo = Command::new(env!("CARGO"));
        let folder = build_folder();
        // The profiles `dev` and `test` write to `debug`. Other profiles write to a folder of their own name.
        let profile = folder.file_name().filter(|name| *name != "debug").unwrap_or("dev".as_ref());
        cargo.args(["build", "--quiet", "--bin", name]);
        cargo.arg("--profile").arg(profile).current_dir(crate::sources::root());
        // Remove the variables that cargo sets for a test. They would make the build script of `ring` run
        // again.
        for (name, _) in env::vars_os() {
            let prefixes = ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"];
            if name.to_str().is_some_and(|name| prefixes.iter().any(|prefix| name.starts_with(prefix))) {
                cargo.env_remove(name);
            }
        }
        cargo.arg("--target-dir").arg(folder.parent().expect("a profile is in a folder"));
        let status = cargo.status().expect("cargo can be started");
        assert!(status.success(), "{cargo:?} failed");
        assert!(is_fresh(&binary), "{cargo:?} did not rebuild {}", binary.display());
    }
    binary
}

/// Whether `binary` exists and is newer than every source in its dep-info file.
fn is_fresh(binary: &Path) -> bool {
    let modified = |path: &Path| -> io::Result<SystemTime> { fs::metadata(path)?.modified() };
    let (Ok(built), Ok(sources)) = (modified(binary), fs::read_to_string(binary.with_extension("d"))) else {
        return false;
    };
    let (_, sources) = sources.split_once(": ").expect("cargo writes `binary: source source ...`");
    sources.split_ascii_whitespace().all(|source| modified(Path::new(source)).is_ok_and(|time| time <= built))
}
