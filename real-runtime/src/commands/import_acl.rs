//! `quorate import-acl`: converts a mosquitto ACL file to `[[acl]]` rules.
//!
//! Mosquitto checks a user's denials first, then the user's grants, then the patterns that apply to
//! all clients, again denials first. In Quorate the first matching rule wins, so the rules are
//! emitted in that order.
//!
//! A line that cannot be converted with the same meaning fails the import, because a missing denial
//! would grant access. Only lines without an effect in mosquitto, and grants of topics with a literal
//! `%c` or `%u`, are skipped.
//!
//! The import fails on an unknown access type, a topic with a space and no access type, a tab after the access type,
//! `%c` or `%u` in a denial of a topic, and topics for a user name with `*`, which is a wildcard in Quorate.

use crate::commands::output::print;
use clap::Args;
use quorate_common::config::{ANONYMOUS, AclAccess, AclAction, AclRule, InvalidFilter};
use quorate_common::error::Failure;
use quorate_common::{mosquitto_conf, text_file};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;

/// Maximum size of the ACL file in bytes.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The reason why `$share` lines are skipped.
const INEFFECTIVE: &str =
    "a `$share` rule has no effect in mosquitto, which checks only the topics of messages";

/// The reason why `topic` lines that grant a topic with `%c` or `%u` are skipped.
const LITERAL_PLACEHOLDER: &str =
    "mosquitto does not substitute `%c` or `%u` in a `topic` line; spell out the name, or use `pattern`";

/// The note on a pattern such as `dev-%c/#`, which mosquitto 2.0 and 2.1 interpret differently.
pub(super) const PARTIAL_PLACEHOLDER: &str =
    "has `%c` or `%u` inside a topic level, which mosquitto 2.0 substitutes and 2.1 does not";

#[derive(Args)]
#[command(about = "Convert a mosquitto `acl_file` and print it as [[acl]] rules")]
pub(crate) struct ImportAclOptions {
    /// The mosquitto ACL file
    file: PathBuf,
}

/// Converts the ACL file at `path` and prints the rules. Comments in the output point out
/// differences from mosquitto.
///
/// # Errors
/// If the file cannot be read, or has a line that is invalid or cannot be converted.
pub(super) fn execute(ImportAclOptions { file: path }: &ImportAclOptions) -> Result<(), Failure> {
    let text = text_file::read_ignoring_comments(path, FILE_BYTES_MAX).map_err(|error| {
        let limit = match error.kind() {
            std::io::ErrorKind::FileTooLarge => format!(", the limit is {} MiB", FILE_BYTES_MAX >> 20),
            _ => String::new(),
        };
        Failure::run(format!("cannot read {}: {error}{limit}; pass mosquitto's `acl_file`", path.display()))
    })?;
    if mosquitto_conf::is_recognized(&text) {
        return Err(Failure::run(format!("{}: {}", path.display(), mosquitto_conf::ADVICE)));
    }
    let imported = convert(&text).map_err(|why| Failure::run(format!("{}:{why}", path.display())))?;
    print(&imported)
}

/// Converts the contents of an ACL file to `[[acl]]` rules in TOML.
///
/// # Errors
/// If a line is invalid or cannot be converted. The message gives the first such line's number and
/// the reason.
pub fn convert(text: &str) -> Result<String, ImportError> {
    AclFile::parse(text).map(|file| file.to_toml())
}

/// The error returned when a line of an ACL file is invalid or cannot be converted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{line}: {kind}")]
pub struct ImportError {
    /// The line number, from 1.
    line: usize,
    kind: LineError,
}

/// The defect of a line, with the offending text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum LineError {
    #[error("the file mixes CR with other line endings; save it with LF or CRLF")]
    CarriageReturn,
    #[error("{0:?} has a tab, which mosquitto does not treat as a separator; use a space")]
    Tab(String),
    #[error("{0:?} is not `user`, `topic` or `pattern` with a value; correct the line")]
    UnknownKeyword(String),
    #[error(
        "no [[acl]] rule can match exactly the user {0:?}, because `*` is a wildcard there and NUL is not \
         allowed; rename the user"
    )]
    WildcardInUser(String),
    #[error(
        "{0:?} has `%c` or `%u`, which is literal text in a `topic` line but always substituted in [[acl]] \
         rules; spell out the name, or use a `pattern` line, which applies to all clients"
    )]
    PlaceholderInTopic(String),
    #[error(
        "{0:?} is not an access type; write `read`, `write`, `readwrite` or `deny` (required if the topic \
         contains a space)"
    )]
    UnknownAccess(String),
    #[error("{0:?} has an invalid topic filter: {1}")]
    InvalidFilter(String, InvalidFilter),
}

/// A parsed ACL file.
#[derive(Default)]
pub(super) struct AclFile<'a> {
    /// The name in the last `user` line. Topics before the first one are for anonymous clients.
    user: Option<&'a str>,
    /// The order in which users first appear.
    ranks: BTreeMap<Option<&'a str>, usize>,
    /// Each rule with its user's position in `ranks`. Rules from `pattern` lines have the highest
    /// rank, so they sort last.
    rules: Vec<(usize, AclRule)>,
    /// The number of each skipped line, with the reason.
    pub(super) skipped_lines: Vec<(usize, &'static str)>,
    /// The number and the rule of each `pattern` line with a placeholder inside a level.
    pub(super) partial_patterns: Vec<(usize, AclRule)>,
}

impl<'a> AclFile<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self, ImportError> {
        let mut file = AclFile::default();
        for (line, number) in text_file::lines(text).zip(1..) {
            // Trim ASCII only: mosquitto treats other whitespace as part of a name or topic.
            file.add(line.trim_ascii(), number).map_err(|kind| ImportError { line: number, kind })?;
        }
        Ok(file)
    }

    /// The rules in the order of their precedence. Never empty, because an empty list allows everything.
    pub(super) fn ordered_rules(&self) -> Vec<AclRule> {
        if self.rules.is_empty() {
            let (access, action) = (AclAccess::Deny, AclAction::All);
            return vec![AclRule { user: None, client: None, access, action, filter: "#".to_owned() }];
        }
        let mut rules = self.rules.clone();
        // The sort is stable: rules with the same key keep their order.
        rules.sort_by_key(|(rank, rule)| (*rank, rule.access != AclAccess::Deny));
        rules.into_iter().map(|(_, rule)| rule).collect()
    }

    /// Removes allow rules with `%c` or `%u` inside a topic level, where mosquitto 2.1 substitutes nothing.
    pub(super) fn remove_partial_grants(&mut self) {
        self.rules
            .retain(|(_, rule)| rule.access == AclAccess::Deny || !has_partial_placeholder(&rule.filter));
    }

    fn add(&mut self, line: &'a str, number: usize) -> Result<(), LineError> {
        if line.contains('\r') {
            return Err(LineError::CarriageReturn);
        }
        if line.is_empty() || line.starts_with('#') {
            return Ok(());
        }
        let (keyword, value) = line.split_once([' ', '\t']).unwrap_or((line, ""));
        // Mosquitto splits at spaces only: `topic deny<TAB>a` allows the topic "deny<TAB>a".
        let mut words = line.split(' ').filter(|word| !word.is_empty());
        let has_tab_in_access =
            words.next() == Some(keyword) && words.next().is_some_and(|word| word.contains('\t'));
        match (keyword, value.trim_ascii()) {
            ("user", name) if !name.is_empty() => self.user = Some(name),
            ("topic" | "pattern", _) if has_tab_in_access => {
                return Err(LineError::Tab(line.to_owned()));
            }
            ("topic" | "pattern", value) if split_access(value)?.2.starts_with("$share") => {
                self.skipped_lines.push((number, INEFFECTIVE));
            }
            ("pattern", value) if !value.is_empty() => {
                let rule = rule(None, value)?;
                if has_partial_placeholder(&rule.filter) {
                    self.partial_patterns.push((number, rule.clone()));
                }
                self.rules.push((usize::MAX, rule));
            }
            ("topic", value) if !value.is_empty() => self.add_topic(value, number)?,
            _ => return Err(LineError::UnknownKeyword(line.to_owned())),
        }
        Ok(())
    }

    fn add_topic(&mut self, value: &str, number: usize) -> Result<(), LineError> {
        if let Some(name) = self.user.filter(|name| name.contains(['*', '\0'])) {
            return Err(LineError::WildcardInUser(name.to_owned()));
        }
        if has_placeholder(value) {
            if rule(None, value)?.access == AclAccess::Deny {
                return Err(LineError::PlaceholderInTopic(value.to_owned()));
            }
            self.skipped_lines.push((number, LITERAL_PLACEHOLDER));
            return Ok(());
        }
        let next = self.ranks.len();
        let rank = *self.ranks.entry(self.user).or_insert(next);
        self.rules.push((rank, rule(Some(self.user.unwrap_or(ANONYMOUS)), value)?));
        Ok(())
    }

    fn to_toml(&self) -> String {
        let mut out = format!(
            "# {} rules from mosquitto. Quorate allows everything if there are no rules.\n\
             # Keep this option at the top of the file, before any section. As in mosquitto, clients may\n\
             # subscribe to wider filters than their rules allow, and receive only the permitted messages.\n\
             wide_subscriptions = true\n",
            self.rules.len()
        );
        let has = |is_pattern, access| {
            self.rules.iter().any(|(_, rule)| rule.user.is_none() == is_pattern && rule.access == access)
        };
        if has(true, AclAccess::Deny) && has(false, AclAccess::Allow) {
            out.push_str(
                "\n# As in mosquitto, a `topic` line that allows access wins over `pattern deny`. To reverse that,\n\
                 # move the denials that have neither `user` nor `anonymous` to the top.\n",
            );
        }
        for (line, reason) in &self.skipped_lines {
            writeln!(out, "\n# Line {line} is left out: {reason}.").expect("writing to a String cannot fail");
        }
        for (line, _) in &self.partial_patterns {
            writeln!(out, "\n# Line {line} {PARTIAL_PLACEHOLDER}.\n# Its rule follows 2.0.")
                .expect("writing to a String cannot fail");
        }
        if self.rules.is_empty() {
            out.push_str("\n# The file has no rules, so mosquitto refuses everything.\n");
        }
        for rule in self.ordered_rules() {
            let text = toml::to_string(&rule).expect("a rule can be written as TOML");
            write!(out, "\n[[acl]]\n{text}").expect("writing to a String cannot fail");
        }
        out
    }
}

pub(super) fn has_placeholder(text: &str) -> bool {
    text.contains("%c") || text.contains("%u")
}

/// Whether a level of `filter` has `%c` or `%u` and further text.
pub(super) fn has_partial_placeholder(filter: &str) -> bool {
    filter.split('/').any(|level| level.len() > 2 && has_placeholder(level))
}

/// Parses `[read|write|readwrite|deny] TOPIC`.
fn split_access(value: &str) -> Result<(AclAccess, AclAction, &str), LineError> {
    let (word, filter) = value.split_once([' ', '\t']).unwrap_or(("readwrite", value));
    let (access, action) = match word {
        "read" => (AclAccess::Allow, AclAction::Subscribe),
        "write" => (AclAccess::Allow, AclAction::Publish),
        "readwrite" => (AclAccess::Allow, AclAction::All),
        "deny" => (AclAccess::Deny, AclAction::All),
        _ => return Err(LineError::UnknownAccess(word.to_owned())),
    };
    Ok((access, action, filter.trim_ascii()))
}

fn rule(user: Option<&str>, value: &str) -> Result<AclRule, LineError> {
    let (access, action, filter) = split_access(value)?;
    let filter = filter.to_owned();
    let rule = AclRule { user: user.map(str::to_owned), client: None, access, action, filter };
    rule.check().map_err(|error| LineError::InvalidFilter(value.to_owned(), error))?;
    Ok(rule)
}

#[cfg(test)]
mod tests {
    use super::convert;
    use broker_core::TopicName;
    use broker_core::auth::Action;
    use quorate_common::config::{Config, permissions};

    /// The permissions of client `c1` on `topic` after importing `file`: "r", "w", "rw" or "".
    fn rights(file: &str, user: Option<&str>, topic: &str) -> String {
        let text = convert(file).expect("a valid ACL file");
        let config: Config = toml::from_str(&text).unwrap_or_else(|error| panic!("{error}\n{text}"));
        assert_eq!(config.check(), Ok(()));
        let permissions = permissions(&config.acl, "c1", user).expect("safe names");
        let topic = TopicName::parse(topic.into()).expect("a topic");
        let actions = [(Action::Subscribe, 'r'), (Action::Publish, 'w')].into_iter();
        actions.filter(|(action, _)| permissions.allows(*action, &topic)).map(|(_, letter)| letter).collect()
    }

    #[test]
    fn imported_rules_decide_as_mosquitto_does() {
        let file = "# ours\ntopic read news/#\ntopic deny lab/door\n\n\
            user alice\ntopic home/#\ntopic deny home/safe\ntopic read a topic\ntopic read lab/vault\n\
            pattern lab/#\npattern deny lab/vault\npattern write dev/%c/%u\n\
            user bob\ntopic  write   log\r\nuser alice\ntopic deny home/attic\n";
        let (alice, bob) = (Some("alice"), Some("bob"));
        for (user, topic, expected) in [
            (None, "news/today", "r"),
            (alice, "news/today", ""),
            (None, "lab/door", ""),
            (None, "lab/light", "rw"),
            (bob, "lab/door", "rw"),
            (alice, "home/hall", "rw"),
            (alice, "home/safe", ""),
            (alice, "home/attic", ""),
            (alice, "a topic", "r"),
            (bob, "home/hall", ""),
            (bob, "log", "w"),
            (bob, "lab/vault", ""),
            (alice, "lab/vault", "r"),
            (bob, "dev/c1/bob", "w"),
            (bob, "dev/c1/alice", ""),
            (None, "dev/c1/", ""),
        ] {
            assert_eq!(rights(file, user, topic), expected, "{user:?} on {topic}");
        }
    }

    #[test]
    fn any_line_ending_and_indented_comments_are_accepted() {
        for end in ["\n", "\r\n", "\r", "\r\r\n"] {
            let file = ["  # ours", " topic #", "topic deny $share/g/a", "topic deny b ", ""].join(end);
            assert_eq!([rights(&file, None, "a"), rights(&file, None, "b")], ["rw", ""], "{end:?}");
        }
    }

    #[test]
    fn a_placeholder_inside_a_level_gets_a_comment() {
        let text = convert("pattern a/%c\npattern dev-%c/#\n").expect("a valid ACL file");
        assert!(text.contains("# Line 2 has `%c` or `%u` inside") && !text.contains("# Line 1"), "{text}");
    }

    #[test]
    fn a_file_without_rules_allows_nothing() {
        for file in ["", "# none\n", "user alice\n", "topic $share/group/a\n"] {
            assert_eq!(rights(file, None, "a") + &rights(file, Some("alice"), "a"), "", "{file:?}");
        }
    }

    #[test]
    fn a_line_that_is_invalid_or_would_change_its_meaning_fails_the_import() {
        for (text, expected) in [
            ("user a\ntopc b\n", "2: \"topc b\" is not `user`, `topic` or `pattern`"),
            ("user\n", "1: \"user\" is not"),
            ("pattern read a/#/b\n", "1: \"read a/#/b\" has an invalid topic filter: "),
            ("topic deny a/#/b\n", "1: \"deny a/#/b\" has an invalid topic filter: "),
            ("user a\ntopic Deny b\n", "2: \"Deny\" is not an access type"),
            ("pattern none %u/b\n", "1: \"none\" is not an access type"),
            ("topic living room\n", "1: \"living\" is not an access type"),
            ("topic read\ta\n", "1: \"topic read\\ta\" has a tab"),
            ("user a*\ntopic deny b\n", "2: no [[acl]] rule can match exactly the user \"a*\""),
            ("user a\ntopic deny %u/b\n", "2: \"deny %u/b\" has `%c` or `%u`"),
            ("# ours\rtopic a\ntopic b\n", "1: the file mixes CR with"),
        ] {
            let why = convert(text).expect_err(text).to_string();
            assert!(why.starts_with(expected), "{why}");
        }
    }
}
