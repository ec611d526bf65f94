//! Every cargo invocation of the tasks. Package, target and profile names appear only here.

use crate::error::Result;
use crate::process::CommandExt;
use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The test target that contains all integration tests of a package, one module each.
const INTEGRATION: &str = "integration";

/// A cargo command that builds a program.
pub(crate) struct CargoBuild {
    command: Command,
    /// The path of the built executable, relative to the target directory.
    program: &'static str,
    captures_errors: bool,
}

impl CargoBuild {
    /// Builds the program from the repository, and returns its path.
    pub(crate) fn run(self) -> Result<PathBuf> {
        self.run_in(Path::new("."), &target_dir())
    }

    /// Builds the program from the sources in `tree`, and returns its path. Cargo's output goes to standard
    /// error.
    pub(crate) fn run_in(mut self, tree: &Path, target_dir: &Path) -> Result<PathBuf> {
        let target_dir = crate::files::absolute(target_dir)?;
        let command = self.command.current_dir(tree).env("CARGO_TARGET_DIR", &target_dir);
        eprint!(
            "{}",
            if self.captures_errors { command.capture()?.success()?.stdout } else { command.read()? }
        );
        Ok(target_dir.join(self.program))
    }

    /// Puts the compiler's messages into the error of a failed build, instead of printing them.
    pub(crate) fn capturing_errors(self) -> Self {
        CargoBuild { captures_errors: true, ..self }
    }

    pub(crate) fn with_env<'a>(mut self, variables: impl IntoIterator<Item = (&'a str, &'a Path)>) -> Self {
        self.command.envs(variables);
        self
    }

    /// The command of this build, which prints its diagnostics as JSON.
    pub(crate) fn into_json_command(mut self) -> Command {
        self.command.args(["--message-format", "json"]);
        self.command
    }
}

/// The repository's own target directory.
pub(crate) fn target_dir() -> PathBuf {
    env::var_os("CARGO_TARGET_DIR").map_or_else(|| "target".into(), PathBuf::from)
}

/// Cargo with the space-separated `args`.
fn cargo(args: &str) -> Command {
    let mut command = Command::new("cargo");
    command.args(args.split_whitespace());
    // Remove the variables that `cargo run` set for xtask: a change in them reruns the build script of
    // `ring`.
    for name in env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command
}

fn build(args: &str, program: &'static str) -> CargoBuild {
    CargoBuild { command: cargo(&format!("build --quiet --locked {args}")), program, captures_errors: false }
}

/// The everyday build of `chaos`, which `cargo test` shares.
pub(crate) fn chaos() -> CargoBuild {
    build("--bin chaos", "debug/chaos")
}

/// `chaos` as `cargo madsim` builds it: less optimised than [`chaos`], and with debug assertions in the core.
pub(crate) fn madsim_chaos() -> CargoBuild {
    build("--config ci/madsim.toml -p chaos-scenarios --bin chaos", "debug/chaos")
}

/// The release build of `quorate`. It avoids `-p`, which would give dependencies other features than in
/// `cargo run --release`, and rebuild them.
pub(crate) fn release_quorate() -> CargoBuild {
    build("--release --bin quorate", "release/quorate")
}

/// Builds [`release_quorate`] for the target `triple`, and returns its path.
pub(crate) fn cross_compile_quorate(triple: &str, linker: &str) -> Result<PathBuf> {
    let CargoBuild { mut command, program, .. } = release_quorate();
    command.args(["--target", triple, "--config", &format!("target.{triple}.linker='{linker}'")]);
    command.env("CARGO_TARGET_DIR", crate::files::absolute(target_dir())?).run()?;
    Ok(target_dir().join(triple).join(program))
}

/// Builds a released version of `quorate`, reusing the dependencies that `cargo test` compiled.
pub(crate) fn released_quorate_on_test_dependencies() -> CargoBuild {
    let mut build = build("--bin quorate", "debug/quorate");
    // Do not optimise the Raft crates: they depend on the workspace member `protobuf-build`, so their
    // compiled form cannot be reused anyway.
    for package in ["raft", "raft-proto"] {
        build.command.arg("--config").arg(format!("profile.dev.package.{package}.opt-level=0"));
    }
    build
}

/// The release build of `chaos`, which also puts `quorate` and `bench` in the same directory.
pub(crate) fn release_binaries() -> CargoBuild {
    build("--release", "release/chaos")
}

/// The release build of `bench`, which also puts `quorate` in the same directory.
pub(crate) fn release_bench() -> CargoBuild {
    build("--release -p real-runtime --bins", "release/bench")
}

/// The tokio server that `ci/measure connect` uses as a baseline.
pub(crate) fn release_bare_example() -> CargoBuild {
    build("--release -p real-runtime --example bare", "release/examples/bare")
}

/// Builds the `load` example, a fixed workload whose instructions `ci/count` counts.
pub(crate) fn load_example() -> CargoBuild {
    build("--release -p broker-core --example load", "release/examples/load")
}

/// The `switches` package of this workspace.
pub(crate) fn switches() -> Result<PathBuf> {
    build("--manifest-path ci/xtask/Cargo.toml -p switches", "debug/switches")
        .run_in(Path::new("."), Path::new("target/xtask"))
}

/// Type-checks the core and prints the diagnostics as JSON.
pub(crate) fn check_core_as_json() -> Command {
    cargo("check --quiet --locked -p broker-core --lib --message-format json")
}

/// Type-checks the library and the programs of the package in the directory `package`.
pub(crate) fn check(package: &str) -> Command {
    cargo(&format!("check --quiet --locked --manifest-path {package}/Cargo.toml"))
}

pub(crate) fn fuzz_tests() -> Command {
    cargo(&format!("test --test {INTEGRATION} _fuzz -- --nocapture"))
}

pub(crate) fn make_fixtures_test() -> Command {
    ignored_test("fixtures::create::make_fixtures")
}

pub(crate) fn rolling_upgrade_test() -> Command {
    ignored_test("upgrade::rolling_upgrades_lose_and_duplicate_nothing")
}

pub(crate) fn outdated_members_test() -> Command {
    ignored_test("outdated_members::they_are_refused_and_both_ways_to_upgrade_lose_nothing")
}

fn ignored_test(name: &str) -> Command {
    cargo(&format!("test --test {INTEGRATION} -- --ignored --exact --nocapture {name}"))
}

/// The command that runs the tests named in the `Judge:` line of a seeded bug's patch, which are expected to
/// detect that bug.
pub(crate) fn selected_tests(judge: &str) -> Command {
    cargo(&format!("test --locked -p {judge}"))
}

/// Lists the mutants of the files that match `glob` as JSON.
pub(crate) fn list_mutants(glob: &str, excluded: &[&str]) -> Command {
    let mut command = cargo("mutants --list --json --package broker-core");
    command.arg(format!("--file={glob}")).args(excluded.iter().map(|glob| format!("--exclude={glob}")));
    command
}

/// Builds the tests of the core and the simulator, and `chaos`, and prints the artifacts as JSON. With a
/// single command, all of them share one build of the core.
pub(crate) fn build_core_tests_as_json() -> Command {
    let packages = "-p broker-core -p quorate-testbed -p sim -p chaos-scenarios";
    cargo(&format!("test --locked --no-run --tests {packages} --message-format json-render-diagnostics"))
}

/// Whether cargo's standard error reports a compile error in the core.
pub(crate) fn core_failed_to_compile(stderr: &str) -> bool {
    stderr.contains("could not compile `broker-core`")
}
