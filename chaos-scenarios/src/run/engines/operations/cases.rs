//! The statements that a run judges.

macro_rules! cases {
    ($($number:literal $invariant:literal { $($case:ident $minimum:literal $statement:literal,)* })*) => {
        /// One statement of an invariant.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum InvariantCase {
            $($(#[doc = $statement] $case,)*)*
        }

        impl InvariantCase {
            /// All cases, each with the number of times that an average run must judge it.
            pub const MINIMUMS: &[(InvariantCase, u32)] = &[$($((InvariantCase::$case, $minimum),)*)*];

            /// The name of this case among the coverage points of a run.
            pub fn statement(self) -> &'static str {
                match self {
                    $($(InvariantCase::$case => $statement,)*)*
                }
            }

            /// The number and the name of the invariant.
            pub(super) fn invariant(self) -> (u8, &'static str) {
                match self {
                    $($(InvariantCase::$case)|* => ($number, $invariant),)*
                }
            }
        }
    };
}

cases! {
    210 "LoginsMatchModel" {
        ValidLogin 100 "a valid login is accepted",
        UnknownUser 10 "a removed user is refused",
        OldPassword 20 "an old password is refused",
        Banned 5 "a banned client is refused",
        Revoked 2 "a revoked certificate is refused",
        ConnectionEnds 3 "a connection ends with its access",
        ConnectionStays 50 "a connection with access stays open",
        CacheShared 5 "verified passwords are cached at every node",
    }
    211 "RulesMatchModel" {
        Allowed 50 "an allowed request succeeds",
        Denied 20 "a denied request fails",
        Delivery 20 "a subscription delivers exactly while it is allowed",
        AddressLimit 5 "the connection limit of an address applies",
        Token 5 "only the current token is accepted",
    }
    212 "AdministrationWorks" {
        Change 20 "a change of the settings completes",
        Reload 5 "a reload applies valid files",
        Listed 10 "a node lists the destinations of its file",
        BadReload 1 "a reload reports an invalid file",
        SessionDeleted 1 "the session of a removed user is deleted",
        SessionKept 20 "the session of an existing user is kept",
        Invitation 1 "an invited node gets the current files",
        Lifecycle 3 "a node starts, joins and stops on request",
    }
    213 "AlertsMatchCauses" {
        Fired 5 "an alert has a cause",
        Resolved 1 "a resolved alert has lost its cause",
        Once 3 "a notification is not repeated",
        Active 3 "a lasting cause has an active alert",
        Inactive 10 "an ended cause has no active alert",
        Retried 3 "a failed notification is retried after its pause",
        Destination 1 "a removed destination gets no notification",
        History 5 "the alert history has each notification",
    }
    214 "DevicesConverge" {
        Survivors 1 "the survivors agree on the devices of a lost node",
        DeviceRecord 50 "a device record matches the device",
    }
    215 "BalancingConverges" {
        Moved 5 "a moved client was movable",
        Balanced 1 "balancing converges and stops",
    }
    216 "ArchiveIsComplete" {
        Exported 5 "an export has each acknowledged reading once",
        Answered 2 "an undisturbed node answers an export",
        Deleted 1 "a deleted reading does not return",
        CopiesEqual 1 "all copies of the archive become equal",
    }
}
