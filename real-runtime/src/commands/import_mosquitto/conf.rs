//! Reads `mosquitto.conf` and its included files, and groups their lines as mosquitto does.

use super::directive::{ConfSection, MosquittoOptionLine};
use super::locator::{self, FileLocator};
use super::plugins::{DYNAMIC_SECURITY, MosquittoPlugin};
use super::unsupported;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::mosquitto_conf::{self, OptionScope};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

const DIRECTIVES_MAX: usize = 100_000;
/// Maximum number of listeners, bridges, plugins and included directories together.
const SECTIONS_MAX: usize = 1_000;
/// Maximum size of all options together, in bytes.
const OPTION_BYTES_MAX: usize = 16 << 20;

/// The versions of mosquitto that read the same files differently.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MosquittoVersion {
    /// 2.0 or older.
    V2_0,
    V2_1,
}

#[derive(Default)]
pub(super) struct MosquittoConf {
    pub(super) global: ConfSection,
    /// `port`, `bind_address`, and the listener options that precede the first `listener` of a file.
    pub(super) default_listener: ConfSection,
    pub(super) listeners: Vec<ConfSection>,
    pub(super) bridges: Vec<ConfSection>,
    /// `None` if neither the command line nor an option shows the version.
    pub(super) version: Option<MosquittoVersion>,
    accepts_wider_access: bool,
    is_per_listener: bool,
    has_security_options: bool,
    sections: usize,
    option_bytes: usize,
    plugins: Vec<MosquittoPlugin>,
    /// Each use of a plugin: its index in `plugins`, and the section that it applies to.
    plugin_uses: Vec<(usize, TargetSection)>,
    /// All lines, in the order in which they were read.
    directives: Vec<Rc<MosquittoOptionLine>>,
}

/// The section that a line belongs to.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum TargetSection {
    Global,
    #[default]
    DefaultListener,
    Listener(usize),
    Bridge(usize),
}

/// The current listener, bridge and plugin. They do not continue into an included file, or out of it.
#[derive(Default)]
struct ParserCursor {
    listener: TargetSection,
    bridge: Option<usize>,
    plugin: Option<usize>,
}

/// A line, with the number of its file in the order of reading.
type ConfLine = (usize, Rc<MosquittoOptionLine>, OptionScope);

impl MosquittoConf {
    pub(super) fn read(
        path: &Path,
        locator: &FileLocator,
        version: Option<MosquittoVersion>,
        accepts_wider_access: bool,
    ) -> Result<Self, Failure> {
        if path.is_dir() {
            return Err(Failure::run(format!(
                "{} is a directory; name the configuration file, such as {}",
                path.display(),
                path.join("mosquitto.conf").display()
            )));
        }
        let (mut conf, mut lines) =
            (MosquittoConf { accepts_wider_access, ..MosquittoConf::default() }, Vec::new());
        conf.add_file(path, &locator::read(path).map_err(Failure::run)?, Some(locator), &mut lines)?;
        let newest = conf.directives.iter().find(|directive| needs_2_1(directive));
        if let Some(line) = newest.filter(|_| version == Some(MosquittoVersion::V2_0)) {
            return Err(line.error("this line needs mosquitto 2.1; correct --mosquitto-version"));
        }
        conf.version = version.or(newest.map(|_| MosquittoVersion::V2_1));
        let mut cursors = BTreeMap::new();
        for (file, directive, scope) in lines {
            conf.group(directive, scope, cursors.entry(file).or_default())?;
        }
        let plugins = std::mem::take(&mut conf.plugins);
        for (plugin, target) in std::mem::take(&mut conf.plugin_uses) {
            plugins[plugin].apply(conf.section(target))?;
        }
        Ok(conf)
    }

    /// The password file, ACL file, dynamic security and `allow_anonymous` that apply to `listener`.
    pub(super) fn security_of(&self, listener: &ConfSection) -> ConfSection {
        self.global.merged(listener, &["acl_file", "allow_anonymous", "password_file", DYNAMIC_SECURITY])
    }

    /// The differences that give clients more access, and that the user has accepted.
    pub(super) fn widenings(&self) -> Vec<String> {
        self.directives.iter().flat_map(|directive| directive.take_widenings()).collect()
    }

    /// The differences that the conversion has noted, and the lines that it has not used.
    pub(super) fn notes(&self) -> Vec<String> {
        for directive in self.directives.iter().filter(|directive| !directive.is_used()) {
            if let Some(reason) = unsupported::omission(directive) {
                directive.note(reason);
            }
        }
        self.directives.iter().flat_map(|directive| directive.take_notes()).collect()
    }

    /// Reads the lines of one file, and follows its `include_dir` lines. `locator` is `None` for an included
    /// file, because mosquitto does not follow nested includes.
    fn add_file(
        &mut self,
        path: &Path,
        text: &str,
        locator: Option<&FileLocator>,
        lines: &mut Vec<ConfLine>,
    ) -> Result<(), Failure> {
        let file = lines.len();
        for line in mosquitto_conf::lines(text) {
            let (directive, scope) = self.add_line(path, line)?;
            lines.push((file, directive.clone(), scope));
            if directive.name == "include_dir" {
                self.include(directive.mark_used(), locator, lines)?;
            }
        }
        Ok(())
    }

    /// Adds a line to its section.
    fn group(
        &mut self,
        directive: Rc<MosquittoOptionLine>,
        scope: OptionScope,
        cursor: &mut ParserCursor,
    ) -> Result<(), Failure> {
        let opens_default_listener = matches!(directive.name, "port" | "bind_address");
        match directive.name {
            "listener" => {
                cursor.listener = TargetSection::Listener(self.listeners.len());
                self.listeners.push(ConfSection::default());
            }
            _ if opens_default_listener && cursor.listener != TargetSection::DefaultListener => match self
                .version
            {
                Some(MosquittoVersion::V2_1) => cursor.listener = TargetSection::DefaultListener,
                Some(MosquittoVersion::V2_0) => {}
                None => directive.note(
                    "later options stay with the preceding `listener`, as in mosquitto 2.0; for 2.1, which \
                     applies them to this listener, pass --mosquitto-version 2.1",
                ),
            },
            "connection" => {
                cursor.bridge = Some(self.bridges.len());
                self.bridges.push(ConfSection::default());
            }
            "per_listener_settings" => {
                let value = directive.mark_used().boolean()?;
                if self.has_security_options && value != self.is_per_listener {
                    return Err(directive.error("it must precede all security options; move it to the top"));
                }
                // Once `per_listener_settings` is true, mosquitto 2.1 ignores a later `false`.
                self.is_per_listener =
                    value || (self.is_per_listener && self.version == Some(MosquittoVersion::V2_1));
            }
            _ => {}
        }
        self.has_security_options |= scope == OptionScope::Security || directive.name == "plugin";
        let security = if self.is_per_listener { cursor.listener } else { TargetSection::Global };
        let target = match scope {
            OptionScope::Global => TargetSection::Global,
            OptionScope::Security => security,
            OptionScope::Listener if opens_default_listener => TargetSection::DefaultListener,
            OptionScope::Listener => cursor.listener,
            OptionScope::Bridge => {
                let misplaced = "it is a bridge option; put it after a `connection` line of the same file";
                TargetSection::Bridge(cursor.bridge.ok_or_else(|| directive.error(misplaced))?)
            }
            OptionScope::Plugin => return self.group_plugin_line(directive, security, cursor),
        };
        match directive.name {
            "listener_allow_anonymous" => self.section(target).push_as("allow_anonymous", directive),
            _ => self.section(target).push(directive),
        }
        Ok(())
    }

    /// `security` is the section that a `plugin` line applies to.
    fn group_plugin_line(
        &mut self,
        directive: Rc<MosquittoOptionLine>,
        security: TargetSection,
        cursor: &mut ParserCursor,
    ) -> Result<(), Failure> {
        let (plugin, target) = match directive.name {
            "plugin_opt_" => {
                let misplaced = "it is a plugin's option; put it after a `plugin` line of the same file";
                let plugin = cursor.plugin.ok_or_else(|| directive.error(misplaced))?;
                self.plugins[plugin].options.push(directive);
                return Ok(());
            }
            "plugin_use" => {
                let plugin = self.plugins.iter().position(|plugin| plugin.is_named(&directive.value));
                let unknown = "no earlier `plugin_load` line has this name; correct it";
                if cursor.listener == TargetSection::DefaultListener {
                    return Err(directive.error("it protects no listener; put it after a `listener` line"));
                }
                (plugin.ok_or_else(|| directive.error(unknown))?, Some(cursor.listener))
            }
            name => {
                self.plugins.push(MosquittoPlugin::new(directive.clone()));
                let target = if name == "plugin" { security } else { TargetSection::Global };
                (self.plugins.len() - 1, (name != "plugin_load").then_some(target))
            }
        };
        if directive.name == "plugin_use" {
            directive.mark_used();
        }
        cursor.plugin = Some(plugin);
        self.plugin_uses.extend(target.map(|target| (plugin, target)));
        Ok(())
    }

    fn section(&mut self, target: TargetSection) -> &mut ConfSection {
        match target {
            TargetSection::Global => &mut self.global,
            TargetSection::DefaultListener => &mut self.default_listener,
            TargetSection::Listener(index) => &mut self.listeners[index],
            TargetSection::Bridge(index) => &mut self.bridges[index],
        }
    }

    fn add_line(
        &mut self,
        path: &Path,
        line: (usize, &str, &str),
    ) -> Result<(Rc<MosquittoOptionLine>, OptionScope), Failure> {
        let (number, word, value) = line;
        let Some((name, scope)) = mosquitto_conf::option(word) else {
            // Quote the word only up to `:` or `=`, in case a file of secrets was passed by mistake.
            let word: String = word.chars().take_while(|c| !matches!(c, ':' | '=')).take(40).collect();
            return Err(Failure::run(plain(&format!(
                "{}:{number}: the line that begins with {word:?} is not a known mosquitto option, a \
                 space and a value; correct or remove it",
                path.display()
            ))));
        };
        let directive = Rc::new(MosquittoOptionLine::new(name, line, path, self.accepts_wider_access));
        if let Some(reason) = unsupported::refusal(name) {
            return Err(directive.error(reason));
        }
        if value.is_empty() {
            return Err(directive.error("the value is missing; complete or remove the line"));
        }
        if value.contains(|c: char| c.is_control() && c != '\t') {
            return Err(directive.error("the value has a control character; check the file's line endings"));
        }
        self.sections += usize::from(matches!(name, "listener" | "connection" | "include_dir"));
        self.sections += usize::from(scope == OptionScope::Plugin && name != "plugin_opt_");
        self.option_bytes += word.len() + value.len();
        self.directives.push(directive.clone());
        if self.directives.len() > DIRECTIVES_MAX
            || self.sections > SECTIONS_MAX
            || self.option_bytes > OPTION_BYTES_MAX
        {
            return Err(directive.error(format!(
                "the import is limited to {DIRECTIVES_MAX} options of {} MiB in all, and {SECTIONS_MAX} \
                 listeners, bridges, plugins and included directories; shorten the configuration",
                OPTION_BYTES_MAX >> 20
            )));
        }
        Ok((directive, scope))
    }

    fn include(
        &mut self,
        directive: &MosquittoOptionLine,
        locator: Option<&FileLocator>,
        lines: &mut Vec<ConfLine>,
    ) -> Result<(), Failure> {
        let Some(locator) = locator else {
            directive.note("mosquitto ignores it in an included file, and so does the import");
            return Ok(());
        };
        for path in locator.list(directive)? {
            if path.extension().is_some_and(|extension| extension == "conf") {
                self.add_file(
                    &path,
                    &locator::read(&path).map_err(|why| directive.error(why))?,
                    None,
                    lines,
                )?;
            }
        }
        Ok(())
    }
}

fn needs_2_1(directive: &Rc<MosquittoOptionLine>) -> bool {
    match directive.name {
        "plugin" => MosquittoPlugin::new(directive.clone()).needs_2_1(),
        "protocol" => directive.word() == "http_api",
        "persistent_client_expiration" => directive.word().ends_with('s'),
        name => mosquitto_conf::needs_2_1(name),
    }
}
