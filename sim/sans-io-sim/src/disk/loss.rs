//! Describes the unsynced changes that a power loss undid.

use std::fmt;

/// An unsynced change that a power loss undid.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DataLoss {
    /// Unsynced writes to a file were lost or torn, or its length changed.
    Write {
        /// The file.
        file: String,
        /// The number of sectors that reverted to their old contents.
        sectors_lost: u64,
        /// The number of sectors that kept only a prefix of their new contents.
        sectors_torn: u64,
        /// The length in bytes before the power loss.
        len_before: u64,
        /// The length in bytes after the power loss.
        len_after: u64,
    },
    /// The creation of a file was undone.
    Create {
        /// The file.
        file: String,
    },
    /// A rename was undone.
    Rename {
        /// The old name.
        from: String,
        /// The new name.
        to: String,
    },
    /// The removal of a file was undone.
    Remove {
        /// The file.
        file: String,
    },
}

/// Continues the sentence "the power loss ...".
impl fmt::Display for DataLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DataLoss::Write { file, sectors_torn, len_before, len_after, .. } => {
                let verb = if *sectors_torn > 0 { "tore" } else { "dropped" };
                write!(f, "{verb} unsynced writes to '{file}'")?;
                if len_before != len_after {
                    write!(f, " (length {len_before} -> {len_after})")?;
                }
                Ok(())
            }
            DataLoss::Create { file } => write!(f, "undid the unsynced creation of '{file}'"),
            DataLoss::Rename { from, to } => write!(f, "undid the unsynced rename of '{from}' to '{to}'"),
            DataLoss::Remove { file } => write!(f, "undid the unsynced removal of '{file}'"),
        }
    }
}
