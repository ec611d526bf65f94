//! Merges the listeners' password files, ACL files and dynamic security into a node's one set of
//! users and rules.
//!
//! A rule cannot name a listener, but it can tell anonymous clients from users. Each of these two
//! groups must therefore have the same rules on all listeners that admit it.

use super::conf::{MosquittoConf, MosquittoVersion};
use super::directive::{ConfSection, MosquittoOptionLine};
use super::dynamic_security::{self, DynamicSecurity};
use super::files::OutputFiles;
use super::listeners::{ImportedListener, UserNameSource};
use super::locator::FileLocator;
use super::plugins::DYNAMIC_SECURITY;
use super::unsupported::WILL_DIFFERENCE;
use crate::commands::import_acl::{AclFile, PARTIAL_PLACEHOLDER};
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::config::{ANONYMOUS, AclAccess, AclAction, AclRule};
use quorate_common::error::Failure;
use quorate_common::text_file;
use quorate_node::auth::password_line;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use toml_edit::{Array, Table, value};

/// Password hashes by user name.
type PasswordHashes = BTreeMap<String, String>;

pub(super) struct AccessConfig {
    pub(super) users: PasswordHashes,
    /// Empty if everything is allowed.
    pub(super) rules: Vec<AclRule>,
    /// The prefix that every client identifier must have.
    pub(super) client_id_prefix: String,
    pub(super) uses_name_as_client_id: bool,
}

/// The inputs for reading the listeners' files.
struct AccessSources<'a> {
    locator: &'a FileLocator,
    version: Option<MosquittoVersion>,
    dynamic: Option<DynamicSecurity>,
}

/// Converts the users and rules, and sets the related top-level `options`.
pub(super) fn convert(
    conf: &MosquittoConf,
    listeners: &[ImportedListener<'_>],
    locator: &FileLocator,
    options: &mut Table,
    files: &mut OutputFiles,
) -> Result<AccessConfig, Failure> {
    let dynamic = dynamic_security_file(listeners)?;
    let dynamic = dynamic.map(|line| dynamic_security::convert(line, locator, conf.version)).transpose()?;
    let version = conf.version.or(dynamic.as_ref().and_then(|dynamic| dynamic.version));
    let sources = AccessSources { locator, version, dynamic };
    let with_passwords =
        listeners.iter().filter(|listener| listener.authentication == UserNameSource::Password);
    let users = common_file(with_passwords, "password_file", &mut BTreeMap::new(), |line| {
        sources.dynamic(line).map_or_else(|| read_users(line, locator), |dynamic| Ok(dynamic.users.clone()))
    })?;
    let client_id_prefix = convert_client_ids(&conf.global, listeners, options)?;
    let uses_name_as_client_id = options.contains_key("user_name_as_client_id");
    let needs_file = users.is_some() || uses_name_as_client_id;
    let users = users.unwrap_or_default();
    if needs_file {
        let text = users.iter().flat_map(|(name, hash)| [name, ":", hash, "\n"]).collect();
        options["password_file"] = files.add("passwords".to_owned(), text);
    }
    let rules = convert_rules(listeners, &users, &sources)?;
    // Mosquitto checks a SUBSCRIBE only with its dynamic security plugin, not with an ACL file.
    let checks_subscriptions = sources.dynamic.is_some_and(|dynamic| !dynamic.needs_wide_subscriptions)
        && listeners.iter().all(|listener| listener.security.peek(DYNAMIC_SECURITY).is_some());
    if !rules.is_empty() && !checks_subscriptions {
        options["wide_subscriptions"] = value(true);
        if let Some(line) = dynamic_security_file(listeners)? {
            line.note(
                "some clients may subscribe to more than they may receive, so Quorate grants every SUBSCRIBE \
                 (`wide_subscriptions`), and withholds the forbidden messages",
            );
        }
    }
    Ok(AccessConfig { users, rules, client_id_prefix, uses_name_as_client_id })
}

impl AccessSources<'_> {
    /// The converted file of dynamic security, if `line` names that file.
    fn dynamic(&self, line: &MosquittoOptionLine) -> Option<&DynamicSecurity> {
        self.dynamic.as_ref().filter(|dynamic| dynamic.path == line.value)
    }
}

/// The line that names the file of dynamic security, if a listener uses that plugin.
fn dynamic_security_file<'a>(
    listeners: &'a [ImportedListener<'_>],
) -> Result<Option<&'a MosquittoOptionLine>, Failure> {
    let mut first: Option<&MosquittoOptionLine> = None;
    for ImportedListener { security, .. } in listeners {
        let Some(line) = security.single(DYNAMIC_SECURITY)? else { continue };
        if let Some(other) = security.peek("password_file").or(security.peek("acl_file")) {
            return Err(other.error(
                "the same listener uses dynamic security, and the import cannot combine the two; move \
                 this file's contents to dynamic security, and remove the line",
            ));
        }
        if first.get_or_insert(line).value != line.value {
            return Err(line.error("mosquitto loads dynamic security only once; use one file"));
        }
    }
    Ok(first)
}

/// The contents of the file that `option` names, or their equivalent from the dynamic security plugin. Fails
/// unless they are the same for all `listeners`. `None` if no listener has such a file.
fn common_file<'a, T: Clone + PartialEq>(
    listeners: impl Iterator<Item = &'a ImportedListener<'a>>,
    option: &str,
    cache: &mut BTreeMap<&'a str, T>,
    read: impl Fn(&MosquittoOptionLine) -> Result<T, Failure>,
) -> Result<Option<T>, Failure> {
    let lines = listeners.map(|ImportedListener { security, .. }| {
        Ok(security.single(option)?.or(security.peek(DYNAMIC_SECURITY)))
    });
    let lines = lines.collect::<Result<Vec<_>, Failure>>()?;
    for line in lines.iter().flatten() {
        if !cache.contains_key(&*line.value) {
            cache.insert(&line.value, read(line)?);
        }
    }
    let Some(first) = lines.iter().flatten().next() else { return Ok(None) };
    let contents = &cache[&*first.value];
    match lines.iter().find(|line| line.is_none_or(|line| cache[&*line.value] != *contents)) {
        None => Ok(Some(contents.clone())),
        Some(line) => Err(line.unwrap_or(first).error(
            "another listener has a different file or none, and merging them would grant more access; \
             give these listeners the same file",
        )),
    }
}

/// Reads a password or ACL file, and reports line endings that mosquitto does not recognize.
fn read_file(directive: &MosquittoOptionLine, locator: &FileLocator) -> Result<(PathBuf, String), Failure> {
    let (path, text) = locator.read(directive)?;
    if text_file::has_cr_endings(&text) {
        directive.widens_access(format!(
            "{} has CR line endings, so mosquitto reads it as one line, and importing every line can grant \
             more access; review the file, and save it with LF",
            path.display()
        ))?;
    }
    Ok((path, text))
}

/// Reads a password file. Like mosquitto, this skips invalid lines.
fn read_users(directive: &MosquittoOptionLine, locator: &FileLocator) -> Result<PasswordHashes, Failure> {
    let (path, text) = read_file(directive, locator)?;
    let mut users = PasswordHashes::new();
    for (line, number) in text_file::lines(&text).zip(1_usize..) {
        let note = |text: String| directive.note(format!("{}:{number}: {text}", path.display()));
        // Mosquitto trims the name and ignores further fields, also for Argon2id.
        let trimmed = match line.split(':').map(str::trim_ascii).take(2).collect::<Vec<_>>()[..] {
            [name, hash] if hash.starts_with("$argon2id$") => format!("{name}:{hash}"),
            _ => line.to_owned(),
        };
        match password_line::parse(&trimmed) {
            Ok(Some((name, hash))) => {
                if users.insert(name.to_owned(), hash.to_owned()).is_some() {
                    note(format!("this password of {name:?} replaces an earlier one"));
                }
            }
            Ok(None) => {}
            Err(why) => {
                note(format!("the line is left out, because {why}; add the user with `quorate passwd`"));
            }
        }
    }
    Ok(users)
}

fn convert_rules(
    listeners: &[ImportedListener<'_>],
    users: &PasswordHashes,
    sources: &AccessSources<'_>,
) -> Result<Vec<AclRule>, Failure> {
    let anonymous = || listeners.iter().filter(|listener| listener.admits_anonymous);
    let named = || listeners.iter().filter(|listener| listener.authentication != UserNameSource::None);
    let mut cache = BTreeMap::new();
    let read = |line: &MosquittoOptionLine| match sources.dynamic(line) {
        Some(dynamic) => Ok(dynamic.rules.clone()),
        None => read_rules(line, users, sources),
    };
    let of_anonymous = common_file(anonymous(), "acl_file", &mut cache, read)?;
    let of_users = common_file(named(), "acl_file", &mut cache, read)?;
    let unverified = anonymous().find(|listener| listener.authentication == UserNameSource::None);
    if let Some(line) = unverified.and_then(|listener| listener.security.peek("acl_file")) {
        check_unverified_names(line, of_anonymous.as_deref().unwrap_or_default())?;
    }
    let [of_anonymous, of_users] = [of_anonymous, of_users].map(|rules| rules.map(restrict_patterns));
    if of_anonymous == of_users || anonymous().next().is_none() || named().next().is_none() {
        return Ok(of_users.or(of_anonymous).unwrap_or_default());
    }
    if (of_anonymous.is_none() || of_users.is_none())
        && let Some(line) = listeners.iter().find_map(|ImportedListener { security, .. }| {
            security.peek("acl_file").or(security.peek(DYNAMIC_SECURITY))
        })
    {
        line.note(
            "listeners without this file get rules for `#` and `$SYS/#`, but none for other `$` topics",
        );
    }
    let restrict =
        |rule: AclRule, group: &str| AclRule { user: rule.user.or_else(|| Some(group.to_owned())), ..rule };
    let [mut of_anonymous, mut of_users] =
        [of_anonymous, of_users].map(|rules| rules.unwrap_or_else(allow_all));
    of_anonymous.retain(|rule| !needs_user(rule));
    of_users.retain(|rule| rule.user.as_deref() != Some(ANONYMOUS));
    let mut rules: Vec<_> = of_anonymous.into_iter().map(|rule| restrict(rule, ANONYMOUS)).collect();
    rules.extend(of_users.into_iter().map(|rule| restrict(rule, "*")));
    Ok(if rules.is_empty() { AclFile::default().ordered_rules() } else { rules })
}

/// Fails if `rules` depend on a user name, which Quorate ignores on a listener without authentication.
fn check_unverified_names(acl_file: &MosquittoOptionLine, rules: &[AclRule]) -> Result<(), Failure> {
    let mut by_user: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for rule in rules {
        if let Some(user) = &rule.user {
            by_user.entry(user).or_default().push((rule.access, rule.action, &rule.filter));
        }
    }
    let of_anonymous = by_user.remove(ANONYMOUS).unwrap_or_default();
    let user = by_user.iter().find(|(_, rules)| **rules != of_anonymous);
    let pattern = rules.iter().find(|rule| rule.filter.contains("%u"));
    let affected = user
        .map(|(name, _)| format!("the rules of the user {name:?}"))
        .or_else(|| pattern.map(|rule| format!("the pattern {:?}", rule.filter)));
    if let Some(affected) = affected {
        return Err(acl_file.error(format!(
            "on a listener without a `password_file`, Quorate treats every client as anonymous, so \
             {affected} would not apply; add a `password_file` (an empty one if all users have \
             certificates), or remove the `user` sections and `%u` patterns"
        )));
    }
    if !of_anonymous.is_empty() {
        acl_file.note("without a `password_file`, clients that send a user name get the anonymous rules too");
    }
    Ok(())
}

/// Mosquitto's `pattern` rules grant nothing to a client whose user name or identifier contains `+` or `#`.
/// Inserts deny rules for such clients before the converted patterns.
fn restrict_patterns(mut rules: Vec<AclRule>) -> Vec<AclRule> {
    let patterns = rules.split_off(rules.partition_point(|rule| rule.user.is_some()));
    for placeholder in ["%u", "%c"] {
        // Skip the rules that use this placeholder, because they already refuse such a client. A filter that
        // may start with `$` needs its own deny rule, because `#` does not match `$` topics.
        let filters: BTreeSet<&str> = patterns
            .iter()
            .filter(|rule| rule.access == AclAccess::Allow && !rule.filter.contains(placeholder))
            .map(|rule| if rule.filter.starts_with(['$', '%']) { rule.filter.as_str() } else { "#" })
            .collect_btree();
        for filter in filters {
            rules.extend(["*+*", "*#*"].map(|name| AclRule {
                user: (placeholder == "%u").then(|| name.to_owned()),
                client: (placeholder == "%c").then(|| name.to_owned()),
                access: AclAccess::Deny,
                action: AclAction::All,
                filter: filter.to_owned(),
            }));
        }
    }
    rules.extend(patterns);
    rules
}

fn needs_user(rule: &AclRule) -> bool {
    rule.user.as_deref().is_some_and(|user| user != ANONYMOUS) || rule.filter.contains("%u")
}

fn allow_all() -> Vec<AclRule> {
    let (access, action) = (AclAccess::Allow, AclAction::All);
    ["#", "$SYS/#"]
        .map(|filter| AclRule { user: None, client: None, access, action, filter: filter.to_owned() })
        .into()
}

fn read_rules(
    directive: &MosquittoOptionLine,
    users: &PasswordHashes,
    sources: &AccessSources<'_>,
) -> Result<Vec<AclRule>, Failure> {
    let (path, text) = read_file(directive, sources.locator)?;
    let mut file =
        AclFile::parse(&text).map_err(|why| directive.error(format!("{}:{why}", path.display())))?;
    for (line, reason) in &file.skipped_lines {
        directive.note(format!("{}:{line}: the line is left out: {reason}", path.display()));
    }
    for (line, rule) in &file.partial_patterns {
        let pattern =
            format!("{}:{line}: the pattern {:?} {PARTIAL_PLACEHOLDER}", path.display(), rule.filter);
        match (sources.version, rule.access) {
            (Some(MosquittoVersion::V2_0), _) => {}
            (None, _) => directive.note(format!(
                "{pattern}; it is imported as in 2.0, so pass --mosquitto-version 2.1 if you ran that version"
            )),
            (Some(MosquittoVersion::V2_1), AclAccess::Allow) => {
                directive.note(format!("{pattern}; the line is left out"));
            }
            (Some(MosquittoVersion::V2_1), AclAccess::Deny) => directive.widens_access(format!(
                "{pattern}; Quorate would deny the substituted topics in place of the literal ones, so \
                 correct the line"
            ))?,
        }
    }
    if sources.version == Some(MosquittoVersion::V2_1) {
        file.remove_partial_grants();
    }
    directive.note(WILL_DIFFERENCE);
    let rules = file.ordered_rules();
    let uses = |placeholder: &str| rules.iter().any(|rule| rule.filter.contains(placeholder));
    for (placeholder, name) in [("%c", "identifier"), ("%u", "user name")] {
        if uses(placeholder) {
            directive.note(format!(
                "patterns with `{placeholder}` grant nothing to a client whose {name} contains `/`, and \
                 refuse its connection if it contains `+` or `#`; rename such clients"
            ));
        }
    }
    match users.keys().find(|name| name.contains(['+', '#'])).filter(|_| uses("%u")) {
        None => Ok(rules),
        Some(name) => Err(directive.error(format!(
            "Quorate would refuse the user {name:?}, because `%u` would insert a wildcard into a pattern; \
             rename the user"
        ))),
    }
}

/// Returns the prefix of all client identifiers.
fn convert_client_ids(
    global: &ConfSection,
    listeners: &[ImportedListener<'_>],
    options: &mut Table,
) -> Result<String, Failure> {
    let prefix = global.single("clientid_prefixes")?;
    if let Some(line) = prefix {
        if line.value.contains("%u") {
            return Err(line.error("Quorate would replace `%u` with the user name; choose another prefix"));
        }
        let assigned = "mosquitto refuses a client that sends no identifier, but Quorate assigns it one with \
                        the prefix";
        match listeners.iter().any(|listener| listener.admits_anonymous) {
            true => line.widens_access(format!("{assigned}; require a password from all clients"))?,
            false => line.note(assigned),
        }
        options["client_id_prefixes"] = value(Array::from_iter([&line.value]));
    }
    let lines = listeners.iter().map(|listener| listener.section.enabled("use_username_as_clientid"));
    let lines = lines.collect::<Result<Vec<_>, _>>()?;
    let Some(line) = lines.iter().flatten().next() else {
        return Ok(prefix.map(|line| line.value.clone()).unwrap_or_default());
    };
    if lines.iter().any(Option::is_none)
        || listeners.iter().any(|listener| listener.admits_anonymous)
        || prefix.is_some()
    {
        return Err(line.error(
            "in Quorate it applies to all listeners, and excludes anonymous clients and \
             `clientid_prefixes`; configure it that way, or remove it and use `%u` in place of `%c` in \
             the ACL file",
        ));
    }
    options["user_name_as_client_id"] = value(true);
    Ok(String::new())
}
