//! Released top-level modules that have been renamed or moved.

pub mod accept {
    pub use quorate_node::node::accept_loop::accept;
}

pub mod address {
    pub use quorate_common::address::{
        Address, Host, HostName, ParseAddressError as NoAddress, ParseHostError as NoHost,
    };
}

pub mod admission {
    pub use quorate_node::transport::admission::{
        Admission, AdmissionLimits as AdmissionBounds, Permit as Seat,
    };
}

pub mod alarm {
    pub use quorate_node::util::deadline_timer::DeadlineTimer as Alarm;
}

pub mod attend {
    pub use quorate_node::node::run::{
        NodeHandles as Post, RunError as Ended, ShutdownSignal as Stop, run_node as attend,
    };
}

pub mod audit {
    pub use quorate_node::observability::audit::Audit;
}

pub mod belongs {
    pub use quorate_node::storage::data_dir_identity::{PendingIdentity as Mark, check, verify as judge};
}

pub mod certs {
    pub use crate::commands::certs::run;
    pub use quorate_node::certs::{DAYS, DAYS_MAX, Progress as Tell, issue as make};
}

pub mod check {
    pub use crate::commands::check::run;
}

pub mod child {
    pub use quorate_node::os::child::{Child, ChildEvent as News};
}

pub mod cli {
    pub use crate::compat::cli::{CertsArgs, DevArgs, MembersArgs, PasswdArgs, Request, ServeArgs, parse};
}

pub mod clock {
    pub use quorate_node::util::clock::{Clock, wall};
}

pub mod dev {
    pub use crate::commands::dev::run;
}

pub mod disk {
    pub use quorate_node::storage::file_disk::FileDisk;
}

pub mod failure {
    pub use quorate_common::error::Failure;
}

pub mod files {
    pub use quorate_node::os::fd_budget::FdBudget as ClientFiles;
}

pub mod import_acl {
    pub use crate::commands::import_acl::run;

    /// Like [`convert`](crate::commands::import_acl::convert), with the error as text.
    pub fn import(text: &str) -> Result<String, String> {
        crate::commands::import_acl::convert(text).map_err(|error| error.to_string())
    }
}

pub mod invitation {
    pub use crate::commands::invite::{InviteArgs, run as invite};
    pub use crate::commands::join::{JoinArgs, run as join};
}

pub mod io_threads {
    pub use quorate_node::transport::io_threads::{IoThreads, OffloadedSocket as Distant};
}

pub mod lock {
    pub use quorate_node::storage::dir_lock::{DataDirError as FolderError, DirLock as FolderLock, NAME};
}

pub mod log {
    pub use quorate_node::observability::log::{EventLog, Line, Recent, change, recent, start};
}

pub mod measure {
    pub use quorate_loadgen::{BenchClient, Endpoint as Door, cpu, peak, resident};
}

pub mod members {
    pub use crate::commands::members::run;
}

pub mod memory {
    pub use quorate_node::node::memory_monitor::{limit_bytes as bound, watch};
}

pub mod net {
    pub use quorate_node::transport::{
        Listener, Net, RejectedConnection as Unserved, Stream, TokioNet, connect_to_any,
    };
}

pub mod passwd {
    pub use crate::commands::passwd::{run, run_for_scram};
}

pub mod peers {
    pub use quorate_common::secret::{SECRET_BYTES_MIN as SECRET_BYTES_LEAST, Secret, new_secret};
    pub use quorate_node::peer::Refusal;

    pub mod frames {
        pub use quorate_node::peer::frames::{
            FRAME_BYTES_MAX, FrameTooLong as TooLong, HEADER_BYTES, KEEP_ALIVE, KEPT_BYTES_MAX, Splitter,
            put_header, read_frame, take_all,
        };
    }

    pub mod handshake {
        pub use quorate_node::peer::handshake::{
            ANY_NODE as ANYBODY, HandshakeError, INVITED, Identity, NAME_BYTES_MAX, Nonce, OPERATOR, Peer,
            accept as answer, dial, nonce, with_timeout as in_time,
        };
    }

    pub mod operator {
        pub use quorate_node::peer::admin_protocol::{
            AdminRequest as Question, AdminResponse as Answer, JoinBundle as Papers, decode, encode,
            is_valid_change as is_feasible, uses_host_name as has_name,
        };
    }
}

pub mod prepare {
    pub use crate::commands::prepare::{PrepareArgs, run};
}

pub mod process {
    pub use quorate_node::os::limits::{open_files, raise_open_files};
}

pub mod reload {
    pub use crate::compat::reload::reload_certificates;
    pub use quorate_server::serve::reload::{
        AccessFiles, log_nothing_to_reload as say_nothing_is_reloaded, reload_access, reload_log,
        reload_passwords,
    };
}

pub mod serve {
    pub use quorate_server::serve::run;
}

pub mod signals {
    pub use quorate_node::os::signals::{ReloadSignal, StopSignals};
}

pub mod systemd {
    pub use quorate_node::os::systemd::{Reload, ready, run_watchdog as reassure, status, stopping};
}

pub mod text_file {
    pub use quorate_common::text_file::{is_utf16, read, replace};
}

pub mod tls {
    pub use quorate_node::transport::tls::{Accepted, KeyFiles, Keys};
    pub use quorate_node::transport::{
        HANDSHAKES_MAX, Handshakes, ProxyListener as Door, SecureListener, SecureNet, SecureStream,
        WebSocketLimits as WebBounds, WebSockets,
    };
}
