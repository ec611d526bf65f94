//! Finds the `quorate` binary that fits a host, and copies it there.

use super::host::RemoteHost;
use quorate_common::error::Failure;
use quorate_common::quantity::format_bytes;
use quorate_common::{text_file, version};
use std::env;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

const BYTES_MAX: u64 = 1 << 30;
/// The name that `uname` prints, the number in an ELF header, and the name for `ci/dist`.
const PROCESSORS: [(&str, u8, &str); 2] = [("x86_64", 62, "amd64"), ("aarch64", 183, "arm64")];

struct Binary {
    path: PathBuf,
    bytes: Vec<u8>,
    checksum: String,
}

/// The binaries for a cluster.
pub(super) struct ClusterBinaries {
    /// The user's files, or else the release builds beside this program.
    paths: Vec<PathBuf>,
    is_given: bool,
    loaded: Vec<Binary>,
}

/// The program that a host is about to get.
pub(super) struct StagedBinary {
    /// The text of `--version`.
    pub(super) version: String,
    pub(super) checksum: String,
}

impl ClusterBinaries {
    pub(super) fn new(given: &[PathBuf]) -> Result<Self, Failure> {
        for path in given {
            let header = text_file::read_prefix(path, 20).map_err(|error| unreadable(path, &error))?;
            if !header.starts_with(b"\x7fELF") {
                return Err(Failure::usage(format!(
                    "{} is not a Linux program; --binary takes the file `quorate` itself, such as target/release/quorate",
                    path.display()
                )));
            }
        }
        let paths = if given.is_empty() { release_builds() } else { given.to_vec() };
        Ok(ClusterBinaries { paths, is_given: !given.is_empty(), loaded: Vec::new() })
    }

    /// Copies the fitting binary to a temporary file on `host`, unless it is installed already, and runs it there.
    pub(super) fn stage(&mut self, host: &mut RemoteHost) -> Result<StagedBinary, Failure> {
        let is_given = self.is_given;
        let Binary { path, bytes, checksum } = self.find(host)?;
        if let Some(version) = host.staged_version.clone() {
            return Ok(StagedBinary { version, checksum: checksum.clone() });
        }
        let mut version = host.facts.version.clone().unwrap_or_default();
        if host.facts.installed.as_ref() != Some(checksum) {
            // An upgrade also keeps the previous program.
            if host.facts.program_free_kib << 10 < 2 * bytes.len() as u64 {
                let (program, needed) = (&host.facts.program, format_bytes(2 * bytes.len() as u64));
                return Err(
                    host.failure(&format!("the disk of {program} is full; it needs {needed} of free space"))
                );
            }
            host.report(&format!("trying {} ({})", path.display(), format_bytes(bytes.len() as u64)))?;
            let outcome = host.session.try_run(&["stage", checksum], bytes)?;
            if !outcome.has_succeeded && outcome.errors.contains("Segmentation fault") {
                return Err(host.failure(&format!(
                    "{} crashes there; the file may be damaged or cut off",
                    path.display()
                )));
            } else if !outcome.has_succeeded {
                let library =
                    if host.facts.c_library.is_empty() { "not glibc" } else { &host.facts.c_library };
                return Err(host.failure(&format!(
                    "{} does not run there ({}); its C library is {library}, so build on a system that is no newer, and \
                     pass that binary with --binary",
                    path.display(),
                    outcome.errors
                )));
            }
            version = outcome.output;
        }
        let Some(version) = version.trim().strip_prefix("quorate ") else {
            return Err(Failure::usage(format!("{} is not the program `quorate`", path.display())));
        };
        if !is_given && version != version::text() {
            return Err(Failure::run(format!(
                "{} has the version {version}, but this program has {}; run `{}`, or choose it with --binary",
                path.display(),
                version::text(),
                build_command(&host.facts.processor)
            )));
        }
        host.staged_version = Some(version.to_owned());
        Ok(StagedBinary { version: version.to_owned(), checksum: checksum.clone() })
    }

    /// Copies the binary to `host` unless its installed program has `quorate host-step`.
    pub(super) fn provide_host_steps(&mut self, host: &mut RemoteHost) -> Result<(), Failure> {
        if host.facts.has_host_steps { Ok(()) } else { self.stage(host).map(drop) }
    }

    fn find(&mut self, host: &RemoteHost) -> Result<&Binary, Failure> {
        let (processor, bits) = (&host.facts.processor, host.facts.bits);
        let Some((_, machine, _)) = PROCESSORS.iter().find(|(name, ..)| name == processor && bits == 64)
        else {
            return Err(host.failure(&format!(
                "it has a {bits}-bit system on {processor}; install a 64-bit Linux for x86_64 or aarch64"
            )));
        };
        let fits = |path: &&PathBuf| {
            text_file::read_prefix(path, 20)
                .is_ok_and(|it| it.starts_with(b"\x7fELF") && it.ends_with(&[*machine, 0]))
        };
        let Some(path) = self.paths.iter().find(fits) else {
            let command = build_command(processor);
            if self.is_given {
                return Err(host.failure(&format!(
                    "no file of --binary is for its processor, {processor}; build one with `{command}`"
                )));
            }
            return Err(host.failure(&format!(
                "there is no release binary for its processor, {processor}; build one with `{command}` in the \
                 repository, and run this program from its directory target, or pass the binary with --binary"
            )));
        };
        if self.loaded.iter().all(|binary| binary.path != *path) {
            let bytes = text_file::read_bytes(path, BYTES_MAX).map_err(|error| unreadable(path, &error))?;
            let checksum = checksum(path).map_err(|error| unreadable(path, &error))?;
            self.loaded.push(Binary { path: path.clone(), bytes, checksum });
        }
        Ok(self.loaded.iter().find(|binary| binary.path == *path).expect("the binary is loaded"))
    }
}

/// The result of `checksum` in `remote.sh`: the CRC and the size that POSIX defines for `cksum`.
fn checksum(path: &Path) -> io::Result<String> {
    let output = Command::new("cksum").stdin(File::open(path)?).output();
    let output = output.map_err(|error| io::Error::other(format!("cannot run cksum: {error}")))?;
    match String::from_utf8_lossy(&output.stdout).split_whitespace().collect::<Vec<_>>()[..] {
        [crc, bytes, ..] => Ok(format!("{crc} {bytes}")),
        _ => Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim())),
    }
}

/// This program if it is a release build, and the release builds in its Cargo target directory.
fn release_builds() -> Vec<PathBuf> {
    let Ok(own) = env::current_exe() else { return Vec::new() };
    let target = own.ancestors().nth(2).unwrap_or(&own);
    let foreign =
        PROCESSORS.map(|(name, ..)| target.join(format!("{name}-unknown-linux-gnu/release/quorate")));
    let native = if cfg!(debug_assertions) { target.join("release/quorate") } else { own.clone() };
    [native].into_iter().chain(foreign).collect()
}

fn build_command(processor: &str) -> String {
    match PROCESSORS.iter().find(|(name, ..)| *name == processor) {
        Some((name, _, debian)) if *name != env::consts::ARCH || env::consts::OS != "linux" => {
            format!("ci/dist {debian}")
        }
        _ => "cargo build --release".to_owned(),
    }
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    Failure::usage(format!("cannot read the binary {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::{build_command, env};

    #[test]
    #[cfg(target_os = "linux")]
    fn another_processor_needs_a_cross_build() {
        let (foreign, command) =
            if env::consts::ARCH == "x86_64" { ("aarch64", "arm64") } else { ("x86_64", "amd64") };
        assert_eq!(build_command(foreign), format!("ci/dist {command}"));
        assert_eq!(build_command(env::consts::ARCH), "cargo build --release");
    }
}
