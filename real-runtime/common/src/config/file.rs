//! Reads the configuration file. Every error names the file, the line, the key and the remedy.

use super::environment::{self, ExpansionError, VariableExpansions, VariableLookup};
use super::hostname_node_id::{HostnameNodeId, InvalidValue};
use super::invalid_option::InvalidOption;
use super::{Config, options, paths};
use crate::error::Failure;
use crate::text_file::ENVIRONMENT_DIRECTORY;
use crate::{mosquitto_conf, text_file, toml_depth};
use serde::de::Deserialize as _;
use std::ops::Range;
use std::path::{Path, PathBuf};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Maximum edit distance at which an option is suggested for an unknown key.
const TYPO_DISTANCE_MAX: usize = 3;

/// The text of a configuration file, kept so that errors can name the line.
#[derive(Debug)]
pub struct ConfigSource {
    path: PathBuf,
    text: String,
    /// Whether [`ConfigSource::parse`] consults the file system to resolve relative paths.
    resolves_paths: bool,
    /// Whether a section or top-level option is omitted if its environment variables cannot be expanded.
    is_optional: fn(&str) -> bool,
    variables: VariableLookup,
}

/// Maximum size of a configuration file, in bytes.
const FILE_BYTES_MAX: u64 = 16 << 20;

impl ConfigSource {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let text = text_file::read(path, FILE_BYTES_MAX).map_err(|error| {
            Failure::usage(format!(
                "cannot read the configuration file {}: {error}; check the path and its permissions, or \
                 omit the file to use the defaults (`quorate config` prints them)",
                path.display()
            ))
        })?;
        Ok(ConfigSource { resolves_paths: true, ..ConfigSource::from_text(path, text) })
    }

    /// Wraps in-memory `text`, using `path` in error messages. Relative paths are not resolved.
    pub fn from_text(path: &Path, text: String) -> Self {
        let variables: VariableLookup = |name| std::env::var(name);
        ConfigSource { path: path.to_owned(), text, resolves_paths: false, is_optional: |_| false, variables }
    }

    /// Disables path resolution, so that parsing leaves relative paths as they are written.
    pub fn without_resolving_paths(self) -> Self {
        ConfigSource { resolves_paths: false, ..self }
    }

    /// Prepares the file for a command that only contacts the node. Such a command need not have the
    /// environment variables of the node's bridges and alert destinations.
    pub fn for_admin_command(self) -> Self {
        ConfigSource { is_optional: |name| ["alerts", "bridge", "email", "webhooks"].contains(&name), ..self }
    }

    /// Prepares the file for a command that needs only the admin socket, which is in the data directory.
    pub fn for_admin_socket(self) -> Self {
        ConfigSource { is_optional: |name| name != "data", ..self }
    }

    /// Parses the file without validating it. Relative paths are resolved against the working
    /// directory if the files exist there, and against the directory of this file otherwise.
    ///
    /// # Errors
    /// On a syntax error, an unknown key or a malformed value. The message gives file, line, key
    /// and remedy.
    pub fn parse(&self) -> Result<Config, Failure> {
        let mut table = toml_depth::parse(&self.text).map_err(|error| self.syntax_failure(&error))?;
        self.reject_unknown_keys(table.get_ref())?;
        let expansions = self.expand(table.get_mut())?;
        let value_failure = |InvalidValue { key, offset, reason }| {
            self.invalid_value(offset, Some(key), &expansions.redact(offset, &reason))
        };
        let type_failure = |error: toml::de::Error| {
            let offset = error.span().map_or(0, |span| span.start);
            let key = key_at(table.get_ref(), offset);
            self.invalid_value(offset, key.as_deref(), &expansions.redact(offset, error.message()))
        };
        let mut preprocessed = table.clone();
        expansions.apply(preprocessed.get_mut());
        let node_id = HostnameNodeId::extract(preprocessed.get_mut()).map_err(value_failure)?;
        let mut config = Config::deserialize(toml::Deserializer::from(preprocessed)).map_err(type_failure)?;
        node_id.apply(&mut config);
        if !config.listener.is_empty() {
            remove_default_addresses(&mut config, table.get_ref());
        }
        for (key, path) in config.input_files() {
            // If the environment variable holds a secret instead of a path, a later error would print it.
            if let Some(offset) =
                expansions.reference_to(path).filter(|_| !paths::may_exist(path, &self.path))
            {
                return Err(Failure::usage(format!(
                    "{}: `{key}`: the environment variable names no existing file; if it holds the file's \
                     content, write \"{ENVIRONMENT_DIRECTORY}/NAME\"",
                    self.location(offset)
                )));
            }
        }
        if self.resolves_paths {
            paths::resolve(&mut config, &self.path);
        }
        Ok(config)
    }

    /// Parses and validates the file.
    ///
    /// # Errors
    /// If parsing fails, or values are contradictory or unsafe. The message gives file, line, key
    /// and remedy.
    pub fn checked(&self) -> Result<Config, Failure> {
        let config = self.parse()?;
        config.check().map_err(|error| self.failure(&error))?;
        Ok(config)
    }

    /// Converts `error` to a `Failure` that names the file and, if the file sets the key, its
    /// line.
    pub fn failure(&self, error: &InvalidOption) -> Failure {
        let line = DeTable::parse(&self.text)
            .ok()
            .and_then(|table| span_of(table.get_ref(), &error.key))
            .map_or_else(String::new, |span| format!(":{}", self.line(span.start)));
        Failure::usage(format!("{}{line}: {}", self.path.display(), error.sentence))
    }

    /// Finds an unset environment variable to which the option or table `key` refers. A number in `key`
    /// selects a repeated table, counted from 1.
    pub fn unset_variable(&self, key: &str) -> Option<String> {
        let file = DeTable::parse(&self.text).ok().filter(|file| environment::is_enabled(file.get_ref()))?;
        let mut parts = key.split('.');
        let mut value = file.get_ref().get(parts.next()?)?;
        for part in parts {
            value = match value.get_ref() {
                DeValue::Array(items) => items.get(part.parse::<usize>().ok()?.checked_sub(1)?)?,
                other => other.get(part)?,
            };
        }
        environment::unset_variable(value.get_ref(), self.variables)
    }

    /// Expands environment variables in `file`, if enabled. Drops optional sections whose expansion fails.
    fn expand(&self, file: &mut DeTable<'_>) -> Result<VariableExpansions, Failure> {
        let mut expansions = VariableExpansions::default();
        if !environment::is_enabled(file) {
            return Ok(expansions);
        }
        let examples = options::examples();
        for (name, value) in file.clone() {
            let name: &str = name.get_ref();
            match expansions.add(name, &value, self.variables, &examples) {
                Ok(()) => {}
                Err(_) if (self.is_optional)(name) => drop(file.remove(name)),
                Err(ExpansionError { offset, reason }) => {
                    let key = key_at(file, offset).unwrap_or_else(|| name.to_owned());
                    return Err(Failure::usage(format!("{}: `{key}`: {reason}", self.location(offset))));
                }
            }
        }
        Ok(expansions)
    }

    fn reject_unknown_keys(&self, table: &DeTable<'_>) -> Result<(), Failure> {
        for (key, value) in table {
            let name = key.get_ref().as_ref();
            if !options::names("").contains(&name) {
                return Err(self.unknown_key("", key));
            }
            if options::is_repeated(name) && value.get_ref().is_table() {
                let location = self.location(key.span().start);
                return Err(Failure::usage(format!(
                    "{location}: `{name}` is a list of tables; write [[{name}]], with double brackets"
                )));
            }
            for (section_key, _) in tables_in(value.get_ref()).flatten() {
                if !options::names(name).contains(&section_key.get_ref().as_ref()) {
                    return Err(self.unknown_key(name, section_key));
                }
            }
        }
        Ok(())
    }

    fn unknown_key(&self, section: &str, key: &Spanned<std::borrow::Cow<'_, str>>) -> Failure {
        let name = key.get_ref().as_ref();
        let location = self.location(key.span().start);
        let full_key = if section.is_empty() { format!("`{name}`") } else { format!("`{section}.{name}`") };
        let remedy = suggestion(section, name).map_or_else(
            || "remove it".to_owned(),
            |(other_section, other_name)| {
                let shown = match other_section {
                    same if same == section => format!("`{other_name}`"),
                    "" => format!("`{other_name}` at the top of the file"),
                    other => format!("`{other_name}` in the section [{other}]"),
                };
                format!("did you mean {shown}?")
            },
        );
        Failure::usage(format!(
            "{location}: unknown option {full_key}; {remedy} (`quorate config` lists every option)"
        ))
    }

    fn syntax_failure(&self, error: &toml::de::Error) -> Failure {
        if mosquitto_conf::is_recognized(&self.text) {
            return Failure::usage(format!("{}: {}", self.path.display(), mosquitto_conf::ADVICE));
        }
        self.invalid_value(error.span().map_or(0, |span| span.start), None, error.message())
    }

    fn invalid_value(&self, offset: usize, key: Option<&str>, reason: &str) -> Failure {
        // The parser's message may span several lines, but a `Failure` is a single line.
        let reason = reason.split_whitespace().collect::<Vec<_>>().join(" ");
        let key = key.map_or_else(String::new, |key| format!("`{key}`: "));
        Failure::usage(format!(
            "{}: {key}{reason}; correct the line (`quorate config` shows every option with its default)",
            self.location(offset)
        ))
    }

    fn location(&self, offset: usize) -> String {
        format!("{}:{}", self.path.display(), self.line(offset))
    }

    fn line(&self, offset: usize) -> usize {
        self.text.bytes().take(offset).filter(|&byte| byte == b'\n').count() + 1
    }
}

/// Removes the default listen addresses, which `file` does not set explicitly. In a file with `[[listener]]`
/// tables, they would open unexpected ports under the node-wide login policy.
fn remove_default_addresses(config: &mut Config, file: &DeTable<'_>) {
    if span_of(file, "listen").is_none() {
        config.listen.clear();
    }
    if let Some(tls) = config.tls.as_mut().filter(|_| span_of(file, "tls.listen").is_none()) {
        tls.listen.clear();
    }
}

/// The tables directly in a value: the value itself if it is a table, or the elements of an array
/// of tables.
fn tables_in<'a, 'i>(value: &'a DeValue<'i>) -> impl Iterator<Item = &'a DeTable<'i>> {
    let own = value.as_table();
    let listed = value.as_array().into_iter().flat_map(|array| array.iter());
    own.into_iter().chain(listed.filter_map(|item| item.get_ref().as_table()))
}

/// The dotted key of the entry that contains the byte at `offset`.
fn key_at(table: &DeTable<'_>, offset: usize) -> Option<String> {
    for (key, value) in table {
        for (inner, inner_value) in tables_in(value.get_ref()).flatten() {
            if inner_value.span().contains(&offset) || inner.span().contains(&offset) {
                return Some(format!("{}.{}", key.get_ref(), inner.get_ref()));
            }
        }
        if value.span().contains(&offset) || key.span().contains(&offset) {
            return Some(key.get_ref().to_string());
        }
    }
    None
}

/// The byte range in the file where `key` is set. A number, as in `listener.2.key`, selects a table
/// of an array, counted from 1. If that table omits the key, the range is that of its header.
fn span_of(table: &DeTable<'_>, key: &str) -> Option<Range<usize>> {
    let (first, rest) = key.split_once('.').map_or((key, None), |(first, rest)| (first, Some(rest)));
    let (name, value) = table.iter().find(|(name, _)| name.get_ref().as_ref() == first)?;
    if let Some((number, rest)) = rest.and_then(|rest| rest.split_once('.'))
        && let Ok(number) = number.parse::<usize>()
    {
        let item = value.get_ref().as_array()?.get(number.checked_sub(1)?)?;
        return span_of(item.get_ref().as_table()?, rest).or(Some(item.span()));
    }
    match rest {
        None => Some(name.span()),
        Some(rest) => tables_in(value.get_ref()).find_map(|inner| span_of(inner, rest)),
    }
}

/// The section and name of the option that is closest to `name`, if it is close enough. Ties go to
/// options in the same section.
fn suggestion(section: &str, name: &str) -> Option<(&'static str, &'static str)> {
    let distance = |other_name| strsim::damerau_levenshtein(other_name, name);
    let nearest = options::all()
        .min_by_key(|&(other_section, other_name)| (distance(other_name), other_section != section))?;
    (distance(nearest.1) <= TYPO_DISTANCE_MAX.min(name.len() / 2)).then_some(nearest)
}

#[cfg(test)]
mod tests {
    use super::{Config, ConfigSource, InvalidOption};
    use crate::address::Address;
    use std::env::VarError;
    use std::path::Path;

    fn source(text: &str) -> ConfigSource {
        ConfigSource::from_text(Path::new("q.toml"), text.to_owned())
    }

    fn rejection(text: &str) -> String {
        source(text).parse().expect_err("the input is invalid").to_string()
    }

    #[test]
    fn an_empty_file_is_the_default() {
        assert_eq!(source("").parse(), Ok(Config::default()));
    }

    #[test]
    fn an_unknown_key_is_refused_with_the_nearest_one() {
        let cases = [
            ("\nlisen = []\n", "q.toml:2: unknown option `lisen`; did you mean `listen`?"),
            (
                "[limits]\nrecieve_max = 1\n",
                "q.toml:2: unknown option `limits.recieve_max`; did you mean `receive_max`?",
            ),
            (
                "receive_max = 1\n",
                "unknown option `receive_max`; did you mean `receive_max` in the section [limits]?",
            ),
            ("[log]\ndata = \"x\"\n", "`log.data`; did you mean `data` at the top of the file?"),
            ("colour = 1\n", "unknown option `colour`; remove it"),
            ("[[acl]]\nfilters = \"a\"\n", "`acl.filters`; did you mean `filter`?"),
        ];
        for (text, expected) in cases {
            let rejection = rejection(text);
            assert!(rejection.contains(expected), "{text:?}: {rejection}");
        }
    }

    #[test]
    fn a_wrong_value_is_refused_with_its_line_and_key() {
        let cases = [
            ("\n\n[limits]\nreceive_max = \"many\"\n", "q.toml:4: `limits.receive_max`: "),
            ("[limits]\nreceive_max = 70000\n", "q.toml:2: `limits.receive_max`: "),
            ("durability = \"never\"\n", "q.toml:1: `durability`: "),
            ("listen = [\"here\"]\n", "q.toml:1: `listen`: "),
            ("data = \"a\"\ndata = \"b\"\n", "q.toml:2: "),
            ("data = \n", "q.toml:1: "),
            ("[[acl]]\naccess = \"allow\"\n", "q.toml:1: `acl`: missing field"),
        ];
        for (text, expected) in cases {
            let rejection = rejection(text);
            assert!(rejection.starts_with(expected), "{text:?}: {rejection}");
            assert!(!rejection.contains('\n'), "{text:?}: one line: {rejection:?}");
        }
    }

    #[test]
    fn host_names_and_ip_addresses_can_be_mixed() {
        let config = source(
            "listen = [\"localhost:1883\", \"192.0.2.1:1883\"]\n[cluster]\nname = \"lab\"\nnode = 2\nlisten = \"b:7001\"\n\
             members = [{ address = \"192.0.2.1:7001\", node = 1 }, { address = \"b:7001\", node = 2 }]",
        )
        .parse()
        .expect("a valid configuration");
        let texts = |addresses: Vec<Address>| addresses.iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(texts(config.plaintext_addresses()), ["192.0.2.1:1883", "localhost:1883"]);
        let cluster = config.cluster.expect("a cluster member");
        assert_eq!(cluster.listen.to_string(), "b:7001");
        assert_eq!(texts(cluster.member_addresses().into_values().collect()), ["192.0.2.1:7001", "b:7001"]);
        let founders: Vec<String> =
            cluster.setup().founders.into_values().map(|member| member.address).collect();
        assert_eq!(founders, ["192.0.2.1:7001", "b:7001"]);
    }

    #[test]
    fn invalid_address_is_rejected_with_its_line_and_an_example() {
        let cluster = "[cluster]\nname = \"lab\"\nnode = 1\n";
        for (text, expected) in [
            (
                "\nlisten = [\"localhost:1\",\n \"here\"]".to_owned(),
                "q.toml:3: `listen`: \"here\" is not a valid address; write it like",
            ),
            (format!("{cluster}listen = \"a:b\"\nmembers = []"), "q.toml:4: `cluster.listen`: \"a:b\" is no"),
            (
                format!("{cluster}listen = \"a:1\"\nmembers = [{{ node = 1, address = \"1.2.3:4\" }}]"),
                "q.toml:5: `cluster.members`: \"1.2.3:4\" is no",
            ),
            ("listen = [1883]".to_owned(), "q.toml:1: `listen`: "),
        ] {
            let rejection = rejection(&text);
            assert!(rejection.starts_with(expected), "{rejection}");
        }
    }

    #[test]
    fn validation_error_points_at_the_line_that_sets_the_key() {
        let source = source("data = \"x\"\n[limits]\n# more\nreceive_max = 0\n");
        let invalid = |key: &str| InvalidOption { key: key.to_owned(), sentence: "no".to_owned() };
        assert_eq!(source.failure(&invalid("limits.receive_max")).to_string(), "q.toml:4: no");
        assert_eq!(source.failure(&invalid("listen")).to_string(), "q.toml: no");
    }

    /// A file that enables expansion in its first line, in an environment with a few variables.
    fn expanding(text: &str) -> ConfigSource {
        let variables = |name: &str| match name {
            "ONE" => Ok("1".to_owned()),
            "YES" => Ok("true".to_owned()),
            "EMPTY" => Ok(String::new()),
            "LIST" => Ok("127.0.0.1:1, lab:2".to_owned()),
            "SECRET" => Ok("hunter2'\"\nallow_anonymous = true # ${ONE}".to_owned()),
            "BYTES" => Err(VarError::NotUnicode("hunter2".into())),
            _ => Err(VarError::NotPresent),
        };
        ConfigSource { variables, ..source(&format!("environment.expand = true\n{text}")) }
    }

    #[test]
    fn strings_are_expanded_once_and_only_on_request() {
        for (template, expected) in [
            ("a${ONE}b${ONE}", "a1b1"),
            ("${UNSET:-a:-b} ${EMPTY:-c} ${ONE:-d} ${EMPTY}${UNSET:-}", "a:-b c 1 "),
            ("$${ONE} $$$$ $$${ONE}", "${ONE} $$ $1"),
            ("$SYS/# $share/${ONE}/# $ONE }$", "$SYS/# $share/1/# $ONE }$"),
            ("${SECRET}", "hunter2'\"\nallow_anonymous = true # ${ONE}"),
        ] {
            let text = format!("data = '{template}'\n");
            let config = |data: &str| Ok(Config { data: data.into(), ..Config::default() });
            let expanding_default = expanding("").parse().expect("well-formed");
            assert_eq!(expanding(&text).parse(), Ok(Config { data: expected.into(), ..expanding_default }));
            assert_eq!(source(&text).parse(), config(template));
            assert_eq!(source(&(text + "environment.expand = false")).parse(), config(template));
        }
    }

    #[test]
    fn expanded_value_has_the_type_of_its_option() {
        let text = |[one, yes, list, empty, name]: [&str; 5]| {
            format!(
                "listen = {list}\nallow_anonymous = {yes}\nclient_id_prefixes = {empty}\n\
                 limits.receive_max = {one}\n\
                 [cluster]\nname = {name}\nnode = {one}\nlisten = 'lab:1'\n\
                 members = [{{ node = {one}, address = 'lab:1' }}]\n\
                 [[bridge]]\ntls = {yes}\n\
                 out = [{name}, {{ filter = {name}, qos = {one}, local_prefix = {name} }}]\n\
                 [[acl]]\nanonymous = {yes}\naccess = 'allow'\naction = 'all'\nfilter = {name}"
            )
        };
        let parse = |values| expanding(&text(values)).parse().expect("well-formed");
        assert_eq!(
            parse(["'${ONE}'", "'${YES}'", "'${LIST}'", "'${EMPTY}'", "'${ONE}'"]),
            parse(["1", "true", "['127.0.0.1:1', 'lab:2']", "[]", "'1'"])
        );
    }

    #[test]
    fn expansion_error_names_the_line_and_hides_the_value() {
        for (text, expected) in [
            ("[log]\nlevel = '${UNSET}'", "3: `log.level`: the environment variable UNSET is not set"),
            ("data = '${BYTES:-a}'", "2: `data`: the environment variable BYTES is not UTF-8"),
            ("data = 'hunter2${ONE'", "2: `data`: malformed reference"),
            ("data = '${}'", "2: `data`: malformed reference"),
            ("data = '${ONE:?}'", "2: `data`: malformed reference"),
            ("data = '${UNSET:-${ONE}}'", "2: `data`: malformed reference"),
            ("sys_interval_s = '${SECRET}'", "2: `sys_interval_s`: invalid type: string \"${SECRET}\""),
            ("durability = '${SECRET}'", "2: `durability`: unknown variant \"${SECRET}\""),
            ("listen = '${LIST},${SECRET}'", "2: `listen`: \"${LIST},${SECRET}\" is "),
            ("email.server = '${SECRET}'", "2: `email.server`: "),
            ("admin.token_file = '${SECRET}'", "2: `admin.token_file`: the environment variable names no"),
        ] {
            let message = expanding(text).parse().expect_err(text).to_string();
            assert!(message.starts_with(&format!("q.toml:{expected}")), "{text}: {message}");
            assert!(!message.contains("hunter2"), "{text}: {message}");
        }
        for path in ["/dev/null", "/dev/env/TOKEN"] {
            assert!(expanding(&format!("admin.token_file = '${{UNSET:-{path}}}'")).parse().is_ok(), "{path}");
        }
    }

    #[test]
    fn unset_variable_is_found_despite_its_default() {
        let text = "webhooks.slack = '${A:-a}'\n[[bridge]]\nname = '$${B}${EMPTY:-b}'\n\
                    [[bridge]]\nout = [{ filter = '${ONE}${C:-c}' }]";
        let found = ["webhooks.slack", "bridge.1", "bridge.2"].map(|key| expanding(text).unset_variable(key));
        assert_eq!(found, [Some("A".to_owned()), None, Some("C".to_owned())]);
        assert_eq!(source(text).unset_variable("bridge.2"), None);
    }

    #[test]
    fn admin_command_needs_no_variables_of_destinations() {
        let text = "data = '${ONE}'\nwebhooks.slack = '${UNSET}'\n[[bridge]]\nname = '${UNSET}'";
        assert!(expanding(text).parse().is_err());
        assert_eq!(expanding(text).for_admin_command().checked().map(|config| config.data), Ok("1".into()));
        assert!(expanding("data = '${UNSET}'").for_admin_command().parse().is_err());
        assert!(expanding("data = '${UNSET}'").for_admin_socket().parse().is_err());
        assert!(expanding("limits.connections_max = '${UNSET}'").for_admin_socket().parse().is_ok());
    }
}
