//! The admin socket: a Unix socket in the data directory that serves the HTTP API. Its file mode is
//! the credential, so only the node's user and root can connect.

use socket2::{Domain, SockAddr, Socket, Type};
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::os::unix::net as std_net;
use std::path::{Path, PathBuf};
use tokio::net::{UnixListener, UnixStream};

const NAME: &str = "admin.sock";
const MODE: u16 = 0o600;
const BACKLOG: i32 = 128;

/// The file of a bound socket. Dropping this value removes the file.
#[derive(Debug)]
pub struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.0)
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(
                name: "admin_socket_not_removed", target: "monitoring",
                path = %self.0.display(), %error, "cannot remove the admin socket"
            );
        }
    }
}

/// The path of the socket in the data directory `data`.
pub fn path(data: &Path) -> PathBuf {
    data.join(NAME)
}

/// Creates the socket. The caller holds the lock on `data`, so an existing socket is the remnant of
/// a killed process, and is replaced.
pub(super) fn bind(data: &Path) -> io::Result<(UnixListener, SocketFile)> {
    let path = path(data);
    if fs::symlink_metadata(&path).is_ok_and(|existing| existing.file_type().is_socket()) {
        fs::remove_file(&path)?;
    }
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    // Linux creates the file with the mode of the descriptor. On other systems the file has the
    // default mode at first, but connecting fails until `listen` is called.
    #[cfg(target_os = "linux")]
    rustix::fs::fchmod(&socket, rustix::fs::Mode::from_raw_mode(MODE.into()))?;
    socket.bind(&SockAddr::unix(&ShortSocketPath::new(data)?.path)?)?;
    let file = SocketFile(path);
    fs::set_permissions(&file.0, Permissions::from_mode(MODE.into()))?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    Ok((UnixListener::from_std(OwnedFd::from(socket).into())?, file))
}

/// Connects to the socket in `data`.
pub(super) async fn connect(data: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(&ShortSocketPath::new(data)?.path).await
}

/// Checks that a node listens on the socket in `data`, and that this process may connect.
pub fn probe(data: &Path) -> io::Result<()> {
    std_net::UnixStream::connect(&ShortSocketPath::new(data)?.path).map(drop)
}

/// A path to the socket that fits into a socket address, which has room for about 100 bytes.
struct ShortSocketPath {
    path: PathBuf,
    /// On Linux, the open data directory. If the socket's path is too long, a short path through this
    /// descriptor is used instead.
    _directory: Option<File>,
}

impl ShortSocketPath {
    fn new(data: &Path) -> io::Result<Self> {
        let direct = path(data);
        if SockAddr::unix(&direct).is_ok() || !cfg!(target_os = "linux") {
            return Ok(ShortSocketPath { path: direct, _directory: None });
        }
        let directory = File::open(data)?;
        let path = format!("/proc/self/fd/{}/{NAME}", directory.as_raw_fd()).into();
        Ok(ShortSocketPath { path, _directory: Some(directory) })
    }
}

#[cfg(test)]
mod tests {
    use super::{bind, fs, path, probe};
    use std::os::unix::fs::PermissionsExt as _;
    use tokio::runtime::{Builder, Runtime};

    fn runtime() -> Runtime {
        Builder::new_current_thread().enable_io().build().expect("a runtime")
    }

    #[test]
    fn socket_is_private_replaces_a_stale_socket_and_is_removed() {
        let (runtime, root) = (runtime(), tempfile::tempdir().expect("a temporary directory"));
        let _context = runtime.enter();
        let long = root.path().join("d".repeat(if cfg!(target_os = "linux") { 200 } else { 1 }));
        fs::create_dir(&long).expect("writable");
        for data in [root.path(), &long] {
            let (listener, file) = bind(data).expect("a new socket");
            drop(listener);
            std::mem::forget(file);
            let (_listener, file) = bind(data).expect("the stale socket is replaced");
            probe(data).expect("the socket listens");
            assert_eq!(fs::metadata(path(data)).expect("it exists").permissions().mode() & 0o777, 0o600);
            drop(file);
            assert!(!path(data).exists());
        }
    }

    #[test]
    fn regular_file_of_the_same_name_is_kept() {
        let (runtime, data) = (runtime(), tempfile::tempdir().expect("a temporary directory"));
        let _context = runtime.enter();
        fs::write(path(data.path()), "notes").expect("writable");
        assert!(bind(data.path()).is_err());
        assert_eq!(fs::read_to_string(path(data.path())).expect("the file is kept"), "notes");
    }
}
