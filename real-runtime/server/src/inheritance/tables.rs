//! The bridges and alert destinations that a new member inherits from a member's file, with their credentials.

use super::error::BundleError;
use quorate_common::config::definitions::{BridgeDefinition, DestinationDefinition, DestinationOptions};
use quorate_common::config::{Config, Credentials};
use quorate_common::error::Failure;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use toml::{Table, Value};

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct InheritedTables {
    bridges: Vec<(String, BridgeDefinition)>,
    destinations: Vec<DestinationDefinition>,
}

impl InheritedTables {
    /// Reads the files that the tables name.
    pub(super) fn collect(config: &Config) -> Result<Self, BundleError> {
        let unreadable = |why| BundleError::Config(Failure::run(why));
        let bridges =
            config.bridge.iter().map(|table| Ok((table.name.clone(), BridgeDefinition::read(table)?)));
        let destinations = DestinationOptions::in_file(config);
        let destinations = destinations.iter().map(DestinationDefinition::read);
        Ok(InheritedTables {
            bridges: bridges.collect::<Result<_, String>>().map_err(unreadable)?,
            destinations: destinations.collect::<Result<_, String>>().map_err(unreadable)?,
        })
    }

    /// Adds the tables to the `config` of the new member, and their credentials to `files`, which maps
    /// names to contents.
    ///
    /// # Errors
    /// If this version does not know an option.
    pub fn apply<'a>(
        &'a self,
        config: &mut Table,
        files: &mut BTreeMap<String, &'a str>,
    ) -> Result<(), Failure> {
        let unknown =
            |why| Failure::run(format!("cannot use a table of the member: {why}; upgrade this node"));
        let mut add_files = |table: &mut Table, prefix: &str, credentials: &'a Credentials| {
            for (option, text) in credentials.files() {
                let name = format!("{prefix}-{}", option.trim_end_matches("_file"));
                table.insert(option.to_owned(), format!("./{name}").into());
                files.insert(name, text);
            }
        };
        let mut bridges = Vec::new();
        for (number, (name, definition)) in (1..).zip(&self.bridges) {
            let options = definition.to_options(name).map_err(unknown)?;
            let mut table = Table::try_from(options).expect("the options are representable as TOML");
            table.retain(|option, _| option == "name" || definition.options.contains_key(option));
            add_files(&mut table, &format!("bridge-{number}"), &definition.credentials);
            bridges.push(Value::Table(table));
        }
        if !bridges.is_empty() {
            config.insert("bridge".to_owned(), bridges.into());
        }
        for definition in &self.destinations {
            match definition.to_options().map_err(unknown)? {
                DestinationOptions::Webhook(kind, url) => {
                    let (section, option) = kind.option().split_once('.').expect("a webhook is in a section");
                    let section = config.entry(section).or_insert_with(|| Table::new().into());
                    section
                        .as_table_mut()
                        .expect("a section is a table")
                        .insert(option.to_owned(), url.into());
                }
                DestinationOptions::Email(options) => {
                    let mut table = Table::try_from(options).expect("the options are representable as TOML");
                    add_files(&mut table, "email", &definition.credentials);
                    config.insert("email".to_owned(), table.into());
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, InheritedTables, Table};
    use quorate_common::config::ConfigSource;
    use std::path::Path;

    #[test]
    fn a_new_member_gets_the_same_tables_and_the_contents_of_their_files() {
        let secret = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(&secret, "secret").expect("writable");
        let text = |[bridge, email]: [&str; 2]| {
            format!(
                "alerts.webhook = 'http://localhost/a'\nwebhooks.ntfy = 'http://localhost/b'\n\
                 [[bridge]]\nname = 'a'\naddress = 'localhost:1'\nout = ['a', {{ filter = 'b', qos = 2 }}]\n\
                 password_file = '{bridge}'\n[email]\nserver = 'localhost:25'\nfrom = 'a@b'\nto = ['c@d']\n\
                 user = 'a'\npassword_file = '{email}'"
            )
        };
        let parse = |text| ConfigSource::from_text(Path::new("q.toml"), text).checked().expect("valid");
        let config = parse(text([secret.path().to_str().expect("UTF-8"); 2]));
        let sent = serde_json::to_string(&InheritedTables::collect(&config).expect("readable"));
        let received: InheritedTables = serde_json::from_str(&sent.expect("JSON")).expect("JSON");
        let (mut table, mut files) = (Table::new(), BTreeMap::new());
        received.apply(&mut table, &mut files).expect("known options");
        assert_eq!(parse(table.to_string()), parse(text(["./bridge-1-password", "./email-password"])));
        assert_eq!(
            files,
            ["bridge-1-password", "email-password"].map(|name| (name.to_owned(), "secret")).into()
        );
    }
}
