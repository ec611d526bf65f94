//! Merges the listeners' password and ACL files into a node's one set of users and rules.
//!
//! A rule cannot name a listener, but it can tell anonymous clients from users. Each of these two
//! groups must therefore have the same rules on all listeners that admit it.

use super::directive::{Directive, Section};
use super::files::Files;
use super::listeners::{Authentication, Listener};
use super::locator::Locator;
use crate::auth::password_line;
use crate::commands::import_acl::{AclFile, INEFFECTIVE};
use crate::config::{ANONYMOUS, AclAccess, AclAction, AclRule};
use crate::error::Failure;
use crate::util::text_file;
use std::collections::BTreeMap;
use toml_edit::{Array, Table, value};

/// Password hashes by user name.
type Users = BTreeMap<String, String>;

pub(super) struct Access {
    pub(super) users: usize,
    /// Empty if everything is allowed.
    pub(super) rules: Vec<AclRule>,
}

/// Converts the users and rules, and sets the related top-level `options`.
pub(super) fn convert(
    global: &Section,
    listeners: &[Listener<'_>],
    locator: &Locator,
    options: &mut Table,
    files: &mut Files,
) -> Result<Access, Failure> {
    let with_passwords =
        listeners.iter().filter(|listener| listener.authentication == Authentication::Password);
    let mut password_files = BTreeMap::new();
    let users =
        common_file(with_passwords, "password_file", &mut password_files, |line| read_users(line, locator))?;
    convert_client_ids(global, listeners, options)?;
    let needs_file = users.is_some() || options.contains_key("user_name_as_client_id");
    let users = users.unwrap_or_default();
    if needs_file {
        let text = users.iter().flat_map(|(name, hash)| [name, ":", hash, "\n"]).collect();
        options["password_file"] = files.add("passwords".to_owned(), text);
    }
    let rules = convert_rules(listeners, &users, locator)?;
    if !rules.is_empty() {
        options["wide_subscriptions"] = value(true);
    }
    Ok(Access { users: users.len(), rules })
}

/// The contents of the file `option`, which all `listeners` must share. `None` if none has the option.
fn common_file<'a, T: Clone + PartialEq>(
    listeners: impl Iterator<Item = &'a Listener<'a>>,
    option: &str,
    cache: &mut BTreeMap<&'a str, T>,
    read: impl Fn(&Directive) -> Result<T, Failure>,
) -> Result<Option<T>, Failure> {
    let lines = listeners.map(|listener| listener.security.single(option)).collect::<Result<Vec<_>, _>>()?;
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

/// Reads a password file. Like mosquitto, this skips invalid lines.
fn read_users(directive: &Directive, locator: &Locator) -> Result<Users, Failure> {
    let (path, text) = locator.read(directive)?;
    let mut users = Users::new();
    for (line, number) in text_file::lines(&text).zip(1_usize..) {
        let note = |text: String| directive.note(format!("{}:{number}: {text}", path.display()));
        match password_line::parse(line) {
            Ok(Some((name, hash))) => {
                if users.insert(name.to_owned(), hash.to_owned()).is_some() {
                    note(format!("this password of {name:?} replaces an earlier one"));
                }
            }
            Ok(None) => {}
            Err(why) => {
                note(format!("the line is left out, because {why}; add the user with `quorate passwd`"))
            }
        }
    }
    Ok(users)
}

fn convert_rules(
    listeners: &[Listener<'_>],
    users: &Users,
    locator: &Locator,
) -> Result<Vec<AclRule>, Failure> {
    let anonymous = || listeners.iter().filter(|listener| listener.admits_anonymous);
    let named = || listeners.iter().filter(|listener| listener.authentication != Authentication::None);
    let (mut cache, read) = (BTreeMap::new(), |line: &Directive| read_rules(line, users, locator));
    let of_anonymous = common_file(anonymous(), "acl_file", &mut cache, read)?;
    let of_users = common_file(named(), "acl_file", &mut cache, read)?;
    if of_anonymous.iter().flatten().any(needs_user) {
        let unverified = anonymous().filter(|listener| listener.authentication == Authentication::None);
        for line in unverified.filter_map(|listener| listener.security.peek("acl_file")) {
            line.note(
                "without a `password_file` all clients are anonymous, so the rules for users do not apply",
            );
        }
    }
    if of_anonymous == of_users || anonymous().next().is_none() || named().next().is_none() {
        return Ok(of_users.or(of_anonymous).unwrap_or_default());
    }
    if (of_anonymous.is_none() || of_users.is_none())
        && let Some(line) = listeners.iter().find_map(|listener| listener.security.peek("acl_file"))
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

fn needs_user(rule: &AclRule) -> bool {
    rule.user.as_deref().is_some_and(|user| user != ANONYMOUS) || rule.filter.contains("%u")
}

fn allow_all() -> Vec<AclRule> {
    let (access, action) = (AclAccess::Allow, AclAction::All);
    ["#", "$SYS/#"]
        .map(|filter| AclRule { user: None, client: None, access, action, filter: filter.to_owned() })
        .into()
}

fn read_rules(directive: &Directive, users: &Users, locator: &Locator) -> Result<Vec<AclRule>, Failure> {
    let (path, text) = locator.read(directive)?;
    let file = AclFile::parse(&text).map_err(|why| directive.error(format!("{}:{why}", path.display())))?;
    for line in &file.ineffective_lines {
        directive.note(format!("{}:{line}: {INEFFECTIVE}", path.display()));
    }
    let rules = file.ordered_rules();
    let has_patterns = rules.iter().any(|rule| rule.user.is_none() && rule.access == AclAccess::Allow);
    match users.keys().find(|name| has_patterns && name.contains(['+', '#'])) {
        None => Ok(rules),
        Some(name) => Err(directive.error(format!(
            "mosquitto withholds all `pattern` lines from the user {name:?}, whose name has a wildcard, and \
             Quorate does not; rename the user"
        ))),
    }
}

fn convert_client_ids(
    global: &Section,
    listeners: &[Listener<'_>],
    options: &mut Table,
) -> Result<(), Failure> {
    let prefix = global.single("clientid_prefixes")?;
    if let Some(line) = prefix {
        if line.value.contains("%u") {
            return Err(line.error("Quorate would replace `%u` with the user name; choose another prefix"));
        }
        options["client_id_prefixes"] = value(Array::from_iter([&line.value]));
    }
    let lines = listeners.iter().map(|listener| listener.section.enabled("use_username_as_clientid"));
    let lines = lines.collect::<Result<Vec<_>, _>>()?;
    let Some(line) = lines.iter().flatten().next() else { return Ok(()) };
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
    Ok(())
}
