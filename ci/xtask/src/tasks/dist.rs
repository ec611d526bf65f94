//! `cargo xtask dist`: archives and Debian packages of `quorate`, with checksums.

use crate::error::{Error, Result};
use crate::process::{CommandExt, is_installed};
use crate::{args, cargo, files};
use std::env;
use std::path::Path;
use std::process::Command;

pub(super) const HELP: &str = "\
Builds stripped archives and Debian packages of quorate, with checksums.

Usage: ci/dist [ARCH...]

ARCH is amd64 (x86_64) or arm64 (aarch64); the default is both. Replaces the contents of
target/dist. A foreign architecture needs Rust's standard library for it, Debian's cross
compiler and qemu-user. Each package's dependencies are printed; libc6 is the minimum glibc
version, for the archive too.

DEBFULLNAME and DEBEMAIL set the package's maintainer. File times are SOURCE_DATE_EPOCH
(default: the time of the commit), so the same binary gives the same checksums.";

const ARCHITECTURES: [CpuArchitecture; 2] =
    [CpuArchitecture { debian: "amd64", cpu: "x86_64" }, CpuArchitecture { debian: "arm64", cpu: "aarch64" }];

pub(super) fn run(args: &[String]) -> Result<()> {
    let architectures = select(args)?;
    if env::consts::OS != "linux" {
        return Err(Error::Usage("packages can only be built on Linux".to_owned()));
    }
    architectures.iter().try_for_each(CpuArchitecture::check_tools)?;
    let epoch = env::var("SOURCE_DATE_EPOCH").ok().or_else(|| git(&["log", "-1", "--format=%ct"]));
    if git(&["status", "--porcelain", "--untracked-files=no"]).is_some_and(|changes| !changes.is_empty()) {
        eprintln!("warning: there are uncommitted changes, which `quorate --version` does not show");
    }

    let dist = cargo::target_dir().join("dist");
    files::remove_dir(&dist)?;
    for architecture in architectures {
        architecture.package(&dist, epoch.as_deref().unwrap_or("1"))?;
    }
    let paths = files::list(&dist)?;
    let names = paths.iter().filter_map(|path| path.file_name());
    let checksums = Command::new("sha256sum").args(names).current_dir(&dist).read()?;
    print!("{}:\n{checksums}", dist.display());
    files::write(dist.join("SHA256SUMS"), checksums)
}

fn select(args: &[String]) -> Result<Vec<CpuArchitecture>> {
    if args.is_empty() {
        return Ok(ARCHITECTURES.to_vec());
    }
    let find = |name: &str| ARCHITECTURES.into_iter().find(|arch| [arch.debian, arch.cpu].contains(&name));
    args.iter().map(|arg| find(&arg.replace('-', "_")).ok_or_else(|| args::unexpected(arg))).collect()
}

/// Git's output, or `None` if the sources are not a checkout.
fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--git-dir=.git").args(args).capture().ok()?.success().ok()?;
    Some(output.last_line().to_owned())
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct CpuArchitecture {
    debian: &'static str,
    /// The name of the CPU architecture, as Rust, GCC and QEMU spell it.
    cpu: &'static str,
}

impl CpuArchitecture {
    fn is_host(&self) -> bool {
        self.cpu == env::consts::ARCH
    }

    fn triple(&self) -> String {
        format!("{}-unknown-linux-gnu", self.cpu)
    }

    /// Checks that the packaging tools are installed. The error lists the commands that install the missing
    /// tools.
    fn check_tools(&self) -> Result<()> {
        let CpuArchitecture { debian, cpu } = self;
        let mut fixes = Vec::new();
        if !["dpkg-deb", "objdump", "strip"].iter().all(is_installed) {
            fixes.push("apt install dpkg binutils".to_owned());
        }
        if !self.is_host() {
            let libc = format!("/usr/{cpu}-linux-gnu/lib/libc.so");
            if !is_installed(format!("{cpu}-linux-gnu-gcc")) || !Path::new(&libc).exists() {
                let cpu = cpu.replace('_', "-");
                fixes.push(format!("apt install gcc-{cpu}-linux-gnu libc6-dev-{debian}-cross"));
            }
            if !is_installed(format!("qemu-{cpu}")) {
                fixes.push("apt install qemu-user".to_owned());
            }
            let triple = self.triple();
            let libdir = Command::new("rustc").args(["--print=target-libdir", "--target", &triple]).read()?;
            if !Path::new(libdir.trim_end()).is_dir() {
                fixes.push(format!("rustup target add {triple}"));
            }
        }
        if fixes.is_empty() {
            return Ok(());
        }
        let fixes = fixes.join("\n  ");
        Err(Error::Usage(format!(
            "tools for {debian} are missing; name another architecture, or run:\n  {fixes}"
        )))
    }

    /// Builds the binary, and writes its package and archive to `dist`.
    fn package(&self, dist: &Path, epoch: &str) -> Result<()> {
        let CpuArchitecture { debian, cpu } = self;
        println!("building quorate for {debian}");
        let mut build = Command::new("real-runtime/deploy/debian/build");
        build.env("DEB_HOST_ARCH", debian).env("SOURCE_DATE_EPOCH", epoch);
        let program = if self.is_host() {
            // Build for the host without `--target`, so that cargo reuses an ordinary release build.
            build.env_remove("CROSS_COMPILE").env_remove("EMULATOR");
            cargo::release_quorate().run()?
        } else {
            build.env("CROSS_COMPILE", format!("{cpu}-linux-gnu-"));
            build.env("EMULATOR", format!("qemu-{cpu} -L /usr/{cpu}-linux-gnu"));
            cargo::cross_compile_quorate(&self.triple(), &format!("{cpu}-linux-gnu-gcc"))?
        };
        let package = build.arg(program).arg(dist).read()?;
        Command::new("real-runtime/deploy/archive").arg(package.trim_end()).read()?;
        Command::new("dpkg-deb").args(["--field", package.trim_end(), "Maintainer", "Depends"]).run()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn architectures_are_selected_by_either_name() {
        assert_eq!(select(&[]).unwrap(), ARCHITECTURES);
        assert_eq!(select(&["x86-64".to_owned(), "arm64".to_owned()]).unwrap(), ARCHITECTURES);
        assert_eq!(select(&["armhf".to_owned()]).unwrap_err().exit_code(), 2);
    }
}
