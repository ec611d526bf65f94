//! Recognizes the plugins that come with mosquitto, and reduces them to the files that they read.

use super::directive::{ConfSection, MosquittoOptionLine};
use quorate_common::error::Failure;
use std::rc::Rc;

/// The keys under which a [`ConfSection`] stores the dynamic security plugin's file, and the SQLite plugin.
pub(super) const DYNAMIC_SECURITY: &str = "dynamic security";
pub(super) const SQLITE: &str = "SQLite persistence";

#[derive(Clone, Copy, PartialEq, Eq)]
enum PluginKind {
    PasswordFile,
    AclFile,
    DynamicSecurity,
    Sqlite,
    Sparkplug,
    Other,
}

/// A `plugin`, `global_plugin` or `plugin_load` line, with its options.
pub(super) struct MosquittoPlugin {
    origin: Rc<MosquittoOptionLine>,
    kind: PluginKind,
    pub(super) options: Vec<Rc<MosquittoOptionLine>>,
}

impl MosquittoPlugin {
    pub(super) fn new(origin: Rc<MosquittoOptionLine>) -> Self {
        let file = origin.value.rsplit(['/', '\\', ' ']).next().unwrap_or_default();
        let kind = match file.split('.').next().unwrap_or_default() {
            "mosquitto_password_file" => PluginKind::PasswordFile,
            "mosquitto_acl_file" => PluginKind::AclFile,
            "mosquitto_dynamic_security" => PluginKind::DynamicSecurity,
            "mosquitto_persist_sqlite" => PluginKind::Sqlite,
            "mosquitto_sparkplug_aware" => PluginKind::Sparkplug,
            _ => PluginKind::Other,
        };
        MosquittoPlugin { origin, kind, options: Vec::new() }
    }

    pub(super) fn needs_2_1(&self) -> bool {
        !matches!(self.kind, PluginKind::DynamicSecurity | PluginKind::Other)
    }

    /// Whether `plugin_load` has given the plugin this name.
    pub(super) fn is_named(&self, name: &str) -> bool {
        self.origin.name == "plugin_load" && self.origin.word() == name
    }

    /// Adds the plugin's file to `section`, as the option with the same effect.
    pub(super) fn apply(&self, section: &mut ConfSection) -> Result<(), Failure> {
        let is_first_use = !self.origin.is_used();
        self.origin.mark_used();
        let (key, option) = match self.kind {
            PluginKind::PasswordFile => ("password_file", "password_file"),
            PluginKind::AclFile => ("acl_file", "acl_file"),
            PluginKind::DynamicSecurity => ("config_file", DYNAMIC_SECURITY),
            PluginKind::Sqlite => {
                section.push_as(SQLITE, self.origin.clone());
                return Ok(());
            }
            PluginKind::Sparkplug => {
                self.origin.note("Quorate does not republish birth messages under `$sparkplug/certificates`");
                return Ok(());
            }
            PluginKind::Other if is_first_use => {
                return self.origin.widens_access(
                    "Quorate cannot run plugins, and this one may restrict access; move its users and rules \
                     to a `password_file` and an `acl_file`, and remove the plugin's lines",
                );
            }
            PluginKind::Other => return Ok(()),
        };
        let has_key = |line: &&Rc<MosquittoOptionLine>| {
            line.spelling.split_once("_opt_").is_some_and(|(_, own)| own.eq_ignore_ascii_case(key))
        };
        let file = self.options.iter().rfind(has_key).ok_or_else(|| {
            self.origin.error(format!("the plugin has no file; add `plugin_opt_{key}` after this line"))
        })?;
        section.push_as(option, file.clone());
        Ok(())
    }
}
