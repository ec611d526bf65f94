//! Reads `mosquitto.conf` and its included files, and groups their lines as mosquitto does.

use super::directive::{Directive, Section};
use super::locator::{self, Locator};
use super::unsupported;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::mosquitto_conf::{self, Scope};
use std::path::Path;
use std::rc::Rc;

const DIRECTIVES_MAX: usize = 100_000;
/// Maximum number of listeners, bridges and included directories together.
const SECTIONS_MAX: usize = 1_000;

#[derive(Default)]
pub(super) struct Conf {
    pub(super) global: Section,
    /// `port`, `bind_address`, and the listener options that precede the first `listener` of a file.
    pub(super) default_listener: Section,
    pub(super) listeners: Vec<Section>,
    pub(super) bridges: Vec<Section>,
    is_per_listener: bool,
    has_security_options: bool,
    sections: usize,
    /// All lines, in the order in which they were read.
    directives: Vec<Rc<Directive>>,
}

impl Conf {
    pub(super) fn read(path: &Path, locator: &Locator) -> Result<Self, Failure> {
        if path.is_dir() {
            return Err(Failure::run(format!(
                "{} is a directory; name the configuration file, such as {}",
                path.display(),
                path.join("mosquitto.conf").display()
            )));
        }
        let mut conf = Conf::default();
        conf.add_file(path, &locator::read(path).map_err(Failure::run)?, Some(locator))?;
        Ok(conf)
    }

    /// The section with the password file, ACL file and `allow_anonymous` of `listener`.
    pub(super) fn security_of<'a>(&'a self, listener: &'a Section) -> &'a Section {
        if self.is_per_listener { listener } else { &self.global }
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

    /// Only the main file has a `locator`, because mosquitto does not follow nested includes.
    fn add_file(&mut self, path: &Path, text: &str, locator: Option<&Locator>) -> Result<(), Failure> {
        // A listener or bridge does not continue into an included file, or out of it.
        let (mut listener, mut bridge) = (None, None);
        for line in mosquitto_conf::lines(text) {
            let (directive, scope) = self.add_line(path, line)?;
            match directive.name {
                "include_dir" => self.include(directive.mark_used(), locator)?,
                "listener" => {
                    listener = Some(self.listeners.len());
                    self.listeners.push(Section::default());
                }
                "connection" => {
                    bridge = Some(self.bridges.len());
                    self.bridges.push(Section::default());
                }
                "per_listener_settings" => {
                    let value = directive.mark_used().boolean()?;
                    if self.has_security_options && value != self.is_per_listener {
                        return Err(
                            directive.error("it must precede all security options; move it to the top")
                        );
                    }
                    self.is_per_listener = value;
                }
                _ => {}
            }
            self.has_security_options |= scope == Scope::Security;
            let section = match scope {
                Scope::Global => &mut self.global,
                Scope::Security if !self.is_per_listener => &mut self.global,
                Scope::Security | Scope::Listener => match listener {
                    Some(index) if !matches!(directive.name, "port" | "bind_address") => {
                        &mut self.listeners[index]
                    }
                    _ => &mut self.default_listener,
                },
                Scope::Bridge => {
                    let misplaced =
                        "it is a bridge option; put it after a `connection` line of the same file";
                    &mut self.bridges[bridge.ok_or_else(|| directive.error(misplaced))?]
                }
            };
            section.push(directive);
        }
        Ok(())
    }

    fn add_line(
        &mut self,
        path: &Path,
        line: (usize, &str, &str),
    ) -> Result<(Rc<Directive>, Scope), Failure> {
        let (number, word, value) = line;
        let Some((name, scope)) = mosquitto_conf::option(word) else {
            // In a file of another kind, a secret could follow the separator.
            let word: String = word.chars().take_while(|c| !matches!(c, ':' | '=')).take(40).collect();
            return Err(Failure::run(plain(&format!(
                "{}:{number}: the line that begins with {word:?} is not a known mosquitto option, a \
                 space and a value; correct or remove it",
                path.display()
            ))));
        };
        let directive = Rc::new(Directive::new(name, line, path));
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
        self.directives.push(directive.clone());
        if self.directives.len() > DIRECTIVES_MAX || self.sections > SECTIONS_MAX {
            return Err(directive.error(format!(
                "the import is limited to {DIRECTIVES_MAX} options, and {SECTIONS_MAX} listeners, \
                 bridges and included directories; shorten the configuration"
            )));
        }
        Ok((directive, scope))
    }

    fn include(&mut self, directive: &Directive, locator: Option<&Locator>) -> Result<(), Failure> {
        let Some(locator) = locator else {
            directive.note("mosquitto ignores it in an included file, and so does the import");
            return Ok(());
        };
        for path in locator.list(directive)? {
            if path.extension().is_some_and(|extension| extension == "conf") {
                self.add_file(&path, &locator::read(&path).map_err(|why| directive.error(why))?, None)?;
            }
        }
        Ok(())
    }
}
