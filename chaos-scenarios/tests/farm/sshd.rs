//! An OpenSSH server on loopback with throwaway keys, which stands in for several hosts.

use crate::merge::Sandbox;
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

const SSHD: &str = "/usr/sbin/sshd";

/// Whether GNU parallel, OpenSSH and rsync are installed. Otherwise reports that the test is skipped.
///
/// # Panics
/// In CI, where no test may be skipped.
pub(super) fn is_installed() -> bool {
    // moreutils has another program named `parallel`.
    let check = format!(
        "test -x {SSHD} && command -v ssh && command -v ssh-keygen && command -v rsync && \
         parallel --version | grep 'GNU parallel'"
    );
    if Sandbox::new().command(&check).output().expect("the shell starts").status.success() {
        return true;
    }
    let reason = "this test needs GNU parallel, OpenSSH and rsync; ci/install installs them";
    assert!(std::env::var_os("CI").is_none(), "{reason}");
    // The test harness would capture `eprintln!`.
    writeln!(std::io::stderr(), "SKIPPED: {reason}").expect("standard error is open");
    false
}

/// Starts `sshd -i` for each connection, as inetd does. The test owns the port, and no daemon can
/// outlive it.
pub(super) struct SshServer {
    address: SocketAddr,
    is_stopped: Arc<AtomicBool>,
    acceptor: Option<JoinHandle<Vec<Child>>>,
}

impl SshServer {
    /// Gives each of `hosts` a home directory of that name. The sandbox's `ssh` connects to this
    /// server for every host name, and the login fails for names outside `hosts`.
    pub(super) fn start(sandbox: &Sandbox, hosts: &[&str]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
        let address = listener.local_addr().expect("the listener is bound");
        configure(sandbox, hosts, address.port());
        let (config, log) = (sandbox.path("sshd_config"), sandbox.path("sshd.log"));
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&is_stopped);
        let acceptor = std::thread::spawn(move || {
            let serve = |stream: std::io::Result<TcpStream>| {
                let socket = OwnedFd::from(stream.expect("the connection is accepted"));
                let mut sshd = Command::new(SSHD);
                sshd.arg("-i").arg("-f").arg(&config).arg("-E").arg(&log).stderr(Stdio::null());
                sshd.stdin(socket.try_clone().expect("a free descriptor")).stdout(socket);
                sshd.spawn().expect("sshd starts")
            };
            listener.incoming().take_while(|_| !stop.load(Ordering::SeqCst)).map(serve).collect()
        });
        let server = SshServer { address, is_stopped, acceptor: Some(acceptor) };
        sandbox.expect(&format!("ssh {} true || ! cat sshd.log", hosts[0]), 0, &[]);
        server
    }
}

impl Drop for SshServer {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        // The connection wakes the acceptor. It fails only if the acceptor has panicked.
        if TcpStream::connect(self.address).is_ok()
            && let Some(Ok(children)) = self.acceptor.take().map(JoinHandle::join)
        {
            for mut child in children {
                child.kill().and_then(|()| child.wait()).expect("sshd is a child of this process");
            }
        }
    }
}

fn configure(sandbox: &Sandbox, hosts: &[&str], port: u16) {
    let is_root = rustix::process::geteuid().is_root();
    if is_root && cfg!(target_os = "linux") {
        // As root, sshd needs this empty directory, which only the system's service creates.
        std::fs::create_dir_all("/run/sshd").expect("root can write to /run");
    }
    // Without PAM, sshd refuses an account whose password is locked, as on cloud images.
    let shadow = std::fs::read_to_string("/etc/shadow").unwrap_or_default();
    let pam = if is_root && shadow.lines().any(|line| line.starts_with("root:!")) { "yes" } else { "no" };
    let root = sandbox.path("").display().to_string();
    let new_key = |name: &str| {
        sandbox.expect(&format!("ssh-keygen -q -t ed25519 -N '' -f {name}.key"), 0, &[]);
        sandbox.read(&format!("{name}.key.pub"))
    };
    sandbox.write("known_hosts", &format!("[127.0.0.1]:{port} {}", new_key("server")));
    sandbox.write(
        "sshd_config",
        &format!(
            "HostKey \"{root}server.key\"\nAuthorizedKeysFile \"{root}authorized_keys\"\nStrictModes no\n\
             AuthenticationMethods publickey\nUsePAM {pam}\nSetEnv \"HOME={root}\"\n"
        ),
    );
    let (mut authorized_keys, mut client) = (String::new(), String::new());
    for host in hosts {
        std::fs::create_dir(sandbox.path(host)).expect("the directory is writable");
        let login = format!(r#"cd '{root}{host}' && HOME=$PWD exec sh -c \"$SSH_ORIGINAL_COMMAND\""#);
        authorized_keys += &format!("restrict,command=\"{login}\" {}", new_key(host));
        client += &format!("Host {host}\nIdentityFile \"{root}{host}.key\"\n");
    }
    sandbox.write("authorized_keys", &authorized_keys);
    sandbox.write(
        "ssh_config",
        &format!(
            "{client}Host *\nHostName 127.0.0.1\nPort {port}\nBatchMode yes\nIdentityFile none\nIdentityAgent none\n\
             UserKnownHostsFile \"{root}known_hosts\"\nKexAlgorithms curve25519-sha256\n"
        ),
    );
    let wrapper = r#"printf '#!/bin/sh\nexec "%s" -F "%s/ssh_config" "$@"\n' "$(command -v ssh)" "$PWD""#;
    sandbox.expect(&format!("{wrapper} >ssh && chmod +x ssh && mv ssh bin"), 0, &[]);
}
