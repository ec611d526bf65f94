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
/// The name that `uname` prints, and the number in an ELF header.
const PROCESSORS: [(&str, u8); 2] = [("x86_64", 62), ("aarch64", 183)];
/// The C library of Debian 10 and RHEL 8. A binary that is linked against it runs on all later systems.
const OLDEST_GLIBC: &str = "2.28";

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
        let paths = if given.is_empty() {
            env::current_exe().map_or(Vec::new(), |own| release_builds(&own))
        } else {
            given.to_vec()
        };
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
                    "{} does not run there ({}); its C library is {library}. Build the program for any glibc from \
                     {OLDEST_GLIBC} on with {}",
                    path.display(),
                    outcome.errors,
                    build_advice(&host.facts.processor)
                )));
            }
            version = outcome.output;
        }
        let Some(version) = version.trim().strip_prefix("quorate ") else {
            return Err(Failure::usage(format!("{} is not the program `quorate`", path.display())));
        };
        if !is_given && version != version::text() {
            return Err(Failure::run(format!(
                "{} has the version {version}, but this program has {}; run {}, or choose it with --binary",
                path.display(),
                version::text(),
                build_advice(&host.facts.processor)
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
        let Some((_, machine)) = PROCESSORS.iter().find(|(name, ..)| name == processor && bits == 64) else {
            return Err(host.failure(&format!(
                "it has a {bits}-bit system on {processor}; install a 64-bit Linux for x86_64 or aarch64"
            )));
        };
        let fits = |path: &&PathBuf| {
            text_file::read_prefix(path, 20)
                .is_ok_and(|it| it.starts_with(b"\x7fELF") && it.ends_with(&[*machine, 0]))
        };
        let Some(path) = self.paths.iter().find(fits) else {
            let command = build_advice(processor);
            if self.is_given {
                return Err(host.failure(&format!(
                    "no file of --binary is for its processor, {processor}; build one with {command}"
                )));
            }
            return Err(host.failure(&format!(
                "there is no release binary for its processor, {processor}; build one with {command} in the \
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

/// The release builds for any C library in the Cargo target directory of `own`, and then the ordinary release build.
fn release_builds(own: &Path) -> Vec<PathBuf> {
    let triples = PROCESSORS.map(|(name, _)| format!("{name}-unknown-linux-gnu"));
    let mut target = own.ancestors().nth(2).unwrap_or(own);
    if triples.iter().any(|triple| target.ends_with(triple)) {
        target = target.parent().unwrap_or(target);
    }
    let native = if cfg!(debug_assertions) { target.join("release/quorate") } else { own.to_owned() };
    triples.iter().map(|triple| target.join(triple).join("release/quorate")).chain([native]).collect()
}

fn build_advice(processor: &str) -> String {
    format!(
        "`cargo zigbuild --release --bin quorate --target {processor}-unknown-linux-gnu.{OLDEST_GLIBC}` \
         (docs/guide/install.md#for-deployment)"
    )
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    Failure::usage(format!("cannot read the binary {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::{Path, build_advice, release_builds};

    #[test]
    fn the_builds_for_any_c_library_come_first_from_wherever_the_program_runs() {
        for own in ["/t/debug/quorate", "/t/release/quorate", "/t/x86_64-unknown-linux-gnu/release/quorate"] {
            let expected =
                ["x86_64", "aarch64"].map(|name| format!("/t/{name}-unknown-linux-gnu/release/quorate"));
            assert_eq!(release_builds(Path::new(own))[..2], expected.each_ref().map(Path::new));
        }
    }

    #[test]
    fn the_advice_is_the_command_of_the_guide() {
        let advice = build_advice("x86_64");
        let command = advice.split('`').nth(1).expect("a command");
        assert!(include_str!("../../../../docs/guide/install.md").contains(command));
    }
}
