//! Splits the file descriptor limit between the node and its clients. Every connection and every
//! open WAL file uses one descriptor.

/// Descriptors reserved for a standalone node: WAL, listeners, tokio runtime and standard streams.
const NODE_RESERVE: u64 = 40;
/// Additional descriptors reserved for a cluster member: peer links, peer handshakes in progress,
/// and admin connections.
const MEMBER_RESERVE: u64 = 120;
/// Descriptors for connections over the limit, which are accepted only to send the client a
/// refusal.
const REFUSAL_RESERVE: u64 = 64;

/// The number of file descriptors available for client connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FdBudget {
    /// Maximum number of client connections that the node accepts and serves.
    pub served: u32,
    /// Maximum number of additional connections that are accepted only to send the client a
    /// refusal.
    pub refused: u32,
}

impl FdBudget {
    /// Computes the clients' share of a limit of `files` descriptors.
    pub fn new(files: u64, is_member: bool) -> Self {
        let own = if is_member { NODE_RESERVE + MEMBER_RESERVE } else { NODE_RESERVE };
        // If the file limit is low, cap the descriptors reserved for the node itself, so that
        // clients get at least a quarter.
        let left = files - own.min(files / 4 * 3);
        let refused = REFUSAL_RESERVE.min(left / 4);
        let narrow = |files| u32::try_from(files).unwrap_or(u32::MAX);
        FdBudget { served: narrow(left - refused), refused: narrow(refused) }
    }
}

#[cfg(test)]
mod tests {
    use super::FdBudget;

    #[test]
    fn clients_get_the_descriptors_left_after_the_reserve() {
        let of = |files, is_member| {
            let share = FdBudget::new(files, is_member);
            (share.served, share.refused)
        };
        assert_eq!((of(1_024, false), of(1_024, true)), ((920, 64), (800, 64)));
        assert_eq!((of(200, false), of(200, true)), ((120, 40), (38, 12)));
        assert_eq!((of(40, false), of(0, false), of(u64::MAX, true).0), ((8, 2), (0, 0), u32::MAX));
    }
}
