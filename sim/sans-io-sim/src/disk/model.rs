//! The options that make crashes harsher than on common file systems.

use std::fmt;

const VARIABLE: &str = "SIM_CRASH_MODEL";

/// Crash outcomes that ext4, XFS and APFS do not produce on ordinary drives. The default allows none of
/// them; the [module documentation](super) describes it.
///
/// Select a model with [`Campaign::crash_model`](crate::Campaign::crash_model) or
/// [`CrashTest::crash_model`](crate::storage::CrashTest::crash_model). The environment variable
/// `SIM_CRASH_MODEL` overrides both. Its value is `default`, `harsh`, or a comma-separated list of
/// `torn-sectors`, `arbitrary-lengths` and `reordered-names`. `Display` prints that form.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct CrashModel {
    /// A sector can be torn, and a write can be interrupted, at any byte. Select this for an engine that
    /// claims to need no atomic sector writes.
    pub torn_sectors: bool,
    /// A file that has grown since its last sync can end at any byte of the new part.
    pub arbitrary_lengths: bool,
    /// Unsynced changes to different names survive independently, as on ext2 and btrfs.
    pub reordered_names: bool,
}

impl CrashModel {
    /// Torn sectors, arbitrary lengths and reordered names.
    pub const HARSH: CrashModel =
        CrashModel { torn_sectors: true, arbitrary_lengths: true, reordered_names: true };

    /// The default model with torn sectors.
    pub const TORN_SECTORS: CrashModel =
        CrashModel { torn_sectors: true, arbitrary_lengths: false, reordered_names: false };

    /// The model that the environment selects. Panics if the variable is invalid.
    pub(crate) fn from_env() -> Option<CrashModel> {
        let text = std::env::var_os(VARIABLE).filter(|text| !text.is_empty())?;
        Some(text.to_str().and_then(CrashModel::parse).unwrap_or_else(|| {
            panic!(
                "{VARIABLE} is {text:?}; set it to default, harsh, or a comma-separated list of \
                 torn-sectors, arbitrary-lengths and reordered-names"
            )
        }))
    }

    /// The start of a shell command that selects the same model as this environment.
    pub(crate) fn command_prefix() -> String {
        CrashModel::from_env().map(|model| format!("{VARIABLE}={model} ")).unwrap_or_default()
    }

    /// The line that names the model in a summary.
    pub(crate) fn summary(self) -> String {
        if self == CrashModel::default() {
            format!("crash model: default (ext4, XFS, APFS); {VARIABLE}=harsh also tears writes at any byte")
        } else {
            format!("crash model: {self}")
        }
    }

    fn parse(text: &str) -> Option<CrashModel> {
        let mut model = CrashModel::default();
        for word in text.split(',').map(str::trim) {
            match word {
                "default" => {}
                "harsh" => model = CrashModel::HARSH,
                _ => *model.options().into_iter().find(|(name, _)| *name == word)?.1 = true,
            }
        }
        Some(model)
    }

    fn options(&mut self) -> [(&'static str, &mut bool); 3] {
        let CrashModel { torn_sectors, arbitrary_lengths, reordered_names } = self;
        [
            ("torn-sectors", torn_sectors),
            ("arbitrary-lengths", arbitrary_lengths),
            ("reordered-names", reordered_names),
        ]
    }
}

impl fmt::Display for CrashModel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut model = *self;
        let names = Vec::from_iter(model.options().into_iter().filter_map(|(name, on)| on.then_some(name)));
        match *self {
            CrashModel::HARSH => f.write_str("harsh"),
            _ if names.is_empty() => f.write_str("default"),
            _ => f.write_str(&names.join(",")),
        }
    }
}
