//! Edits the text of a node's configuration, and keeps its comments and its layout.

use quorate_common::address::{Address, Host};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::text_file;
use std::fmt::{self, Display};
use std::path::Path;
use toml_edit::visit_mut::{VisitMut, visit_table_like_kv_mut};
use toml_edit::{DocumentMut, Item, KeyMut, Value};

const FILE_BYTES_MAX: u64 = 64 << 20;

#[derive(Clone)]
pub(super) struct NodeFile(DocumentMut);

impl NodeFile {
    /// `origin` names the file in an error.
    pub(super) fn parse(text: &str, origin: &dyn Display) -> Result<Self, Failure> {
        let invalid = |error: toml_edit::TomlError| {
            Failure::run(format!("{origin} is not valid TOML: {}", plain(error.message())))
        };
        text.parse().map(NodeFile).map_err(invalid)
    }

    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let text = text_file::read(path, FILE_BYTES_MAX)
            .map_err(|error| Failure::run(format!("cannot read {}: {error}", path.display())))?;
        Self::parse(&text, &path.display())
    }

    pub(super) fn write(&self, path: &Path) -> Result<(), Failure> {
        text_file::replace(path, &self.to_string(), 0o600)
            .map_err(|error| Failure::run(format!("cannot write {}: {error}", path.display())))
    }

    /// The value of an option such as `limits.receive_max`, or a section.
    pub(super) fn get(&self, option: &str) -> Option<&Item> {
        option.split('.').try_fold(self.0.as_item(), |item, key| item.get(key))
    }

    /// Sets an option, or removes it if there is no `value`.
    pub(super) fn set(&mut self, option: &str, value: Option<Item>) -> Result<(), Failure> {
        if value.is_none() && self.get(option).is_none() {
            return Ok(());
        }
        let no_section = || Failure::usage(format!("{option} is not an option; `quorate config` lists them"));
        let mut keys = option.split('.');
        let name = keys.next_back().unwrap_or_default();
        let mut section = self.0.as_item_mut();
        for key in keys {
            section =
                section.as_table_like_mut().ok_or_else(no_section)?.entry(key).or_insert(toml_edit::table());
        }
        let section = section.as_table_like_mut().ok_or_else(no_section)?;
        match (section.get_mut(name), value) {
            (Some(old), Some(mut new)) => {
                if let (Some(old), Some(new)) = (old.as_value(), new.as_value_mut()) {
                    *new.decor_mut() = old.decor().clone();
                }
                *old = new;
            }
            (None, Some(new)) => drop(section.insert(name, new)),
            (_, None) => drop(section.remove(name)),
        }
        Ok(())
    }

    /// Moves the listeners at any of the `old` hosts to `new`.
    pub(super) fn move_listeners(&mut self, old: &[Host], new: &Host) {
        ListenerMove { old, new }.visit_document_mut(&mut self.0);
    }
}

impl Display for NodeFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

struct ListenerMove<'a> {
    old: &'a [Host],
    new: &'a Host,
}

impl ListenerMove<'_> {
    fn apply(&self, value: &mut Value) {
        let address = value.as_str().and_then(|text| text.parse::<Address>().ok());
        if let Some(address) = address.filter(|it| self.old.contains(&it.host()) && it.host() != *self.new) {
            let decor = value.decor().clone();
            *value = self.new.at(address.port()).to_string().into();
            *value.decor_mut() = decor;
        }
        value.as_array_mut().into_iter().flat_map(|list| list.iter_mut()).for_each(|it| self.apply(it));
    }
}

impl VisitMut for ListenerMove<'_> {
    fn visit_table_like_kv_mut(&mut self, key: KeyMut<'_>, item: &mut Item) {
        match item.as_value_mut() {
            Some(value) if ["listen", "listen_tls"].contains(&key.get()) => self.apply(value),
            _ => visit_table_like_kv_mut(self, key, item),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::NodeFile;
    use toml_edit::value;

    #[test]
    fn an_edit_changes_only_its_option() {
        let mut file =
            NodeFile::parse("# ours\nlisten = []\n[log]\nlevel = 'info' # why\n", &"").expect("TOML");
        file.set("log.level", Some(value("debug"))).expect("an option");
        file.set("limits.receive_max", Some(value(9))).expect("an option");
        file.set("storage.absent", None).expect("nothing to remove");
        assert!(file.set("listen.port", Some(value(1))).is_err());
        assert_eq!(
            file.to_string(),
            "# ours\nlisten = []\n[log]\nlevel = \"debug\" # why\n\n[limits]\nreceive_max = 9\n"
        );
    }

    #[test]
    fn only_listeners_move_to_another_host() {
        let text = r#"listen = ["127.0.0.1:1", "192.0.2.1:2"]
            cluster = { listen = "192.0.2.1:3" }
            [[bridge]]
            address = "192.0.2.1:4"
            [[listener]]
            listen = ["192.0.2.1:5", "192.0.2.10:6"]
        "#;
        let mut file = NodeFile::parse(text, &"").expect("TOML");
        let host = |text: &str| text.parse().expect("a host");
        file.move_listeners(&[host("192.0.2.1")], &host("2001:db8::7"));
        let moved =
            |text: String, port| text.replace(&format!("192.0.2.1:{port}"), &format!("[2001:db8::7]:{port}"));
        assert_eq!(file.to_string(), [2, 3, 5].into_iter().fold(text.to_owned(), moved));
    }
}
