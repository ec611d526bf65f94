//! Tests how replicated settings combine with files, and their transfer through a backup.

use super::bans::{self, Ban, BanIndex, BannedClients};
use super::rules::{self, RuleList};
use super::{FileUsersAndRules, SettingUpdate, monitoring, transfer, users};
use crate::auth::Passwords;
use broker_core::auth::Action;
use broker_core::internal::activity::SilenceRule;
use broker_core::internal::admin::{Settings, SettingsChange};
use broker_core::{TopicFilter, TopicName};
use bytes::Bytes;
use quorate_common::config::{self, AclAccess, AclAction, AclRule};
use std::sync::Arc;

fn apply(settings: &mut Settings, entries: Vec<SettingUpdate>) {
    settings.apply(&SettingsChange { expected_revision: None, entries }).expect("within the size limit");
}

fn allow(filter: &str) -> AclRule {
    let (access, action) = (AclAccess::Allow, AclAction::All);
    AclRule { user: None, client: None, access, action, filter: filter.to_owned() }
}

fn files(users: &[(&str, &str)], filters: &[&str]) -> FileUsersAndRules {
    let passwords =
        Passwords::default().overlaid(users.iter().map(|(name, hash)| (*name, Some((*hash).into()))));
    FileUsersAndRules {
        passwords: Some(Arc::new(passwords)),
        acl: filters.iter().copied().map(allow).collect(),
    }
}

fn effective_users(files: &FileUsersAndRules, settings: &Settings) -> Vec<String> {
    let passwords = users::effective(files, settings).expect("passwords are checked");
    passwords.entries().map(|(name, hash)| format!("{name}:{hash}")).collect()
}

fn import(
    files: &FileUsersAndRules,
    settings: &Settings,
    entries: Vec<(String, Bytes)>,
) -> (Vec<SettingUpdate>, Vec<String>) {
    transfer::import(files, settings, &users::effective(files, settings).unwrap_or_default(), entries)
}

fn may_publish(settings: &Settings, topic: &str) -> bool {
    let acl = rules::effective(&FileUsersAndRules::default(), settings);
    let topic = TopicName::parse(topic.into()).expect("a valid topic");
    config::permissions(&acl, "c", None).expect("a safe name").allows(Action::Publish, &topic)
}

#[test]
fn replicated_users_override_and_hide_file_entries() {
    let (files, mut settings) = (files(&[("a", "1"), ("b", "2"), ("c", "3")], &[]), Settings::default());
    let entries = [users::set("a", "4"), users::remove(&settings, "b"), users::set("d", "5")].concat();
    apply(&mut settings, entries);
    assert_eq!(effective_users(&files, &settings), ["a:4", "c:3", "d:5"]);
    apply(&mut settings, users::unset("b"));
    assert_eq!(effective_users(&files, &settings), ["a:4", "b:2", "c:3", "d:5"]);
}

#[test]
fn updating_the_changed_users_equals_a_rebuild() {
    let (files, mut settings) = (files(&[("a", "1"), ("b", "SCRAM-SHA-256$2")], &[]), Settings::default());
    let mut passwords = users::effective(&files, &settings).expect("passwords are checked");
    let removal = |name| users::remove(&Settings::default(), name);
    for entries in [
        users::set("a", "SCRAM-SHA-256$3"),
        users::set("c", "4"),
        removal("b"),
        users::unset("a"),
        removal("c"),
    ] {
        let earlier = settings.clone();
        apply(&mut settings, entries);
        let keys = settings.changed_keys(&earlier);
        let names: Vec<&str> = keys.iter().filter_map(|key| key.strip_prefix(users::PREFIX)).collect();
        assert_eq!(names.len(), 1);
        passwords = users::updated(&passwords, &files, &settings, &names);
        assert_eq!(Some(&passwords), users::effective(&files, &settings).as_ref());
    }
}

#[test]
fn import_counts_the_users_that_the_target_keeps() {
    let names: Vec<String> = (10..24).map(|number| number.to_string()).collect();
    let target = files(&names.iter().map(|name| (name.as_str(), "1")).collect::<Vec<_>>(), &[]);
    let backup =
        transfer::export(&files(&[("10", "1"), ("12", "2"), ("new", "3")], &[]), &Settings::default());
    let (_, notes) = import(&target, &Settings::default(), backup);
    assert!(notes[0].ends_with("of the target: 12"), "{notes:?}");
    assert!(notes[1].ends_with(": 11, 13, 14, 15, 16, 17, 18, 19, 20, 21 and 2 more"), "{notes:?}");
}

#[test]
fn removing_the_last_user_or_rule_does_not_open_the_broker() {
    let (files, mut settings) = (FileUsersAndRules::default(), Settings::default());
    assert!(users::effective(&files, &settings).is_none() && may_publish(&settings, "a"));
    apply(&mut settings, users::set("a", "1"));
    apply(&mut settings, [users::unset("a"), vec![RuleList::default().entry()]].concat());
    assert_eq!(effective_users(&files, &settings), [""; 0]);
    assert!(!may_publish(&settings, "a"));
}

#[test]
fn values_of_a_newer_version_grant_no_access() {
    let mut settings = Settings::default();
    let newer = |key: &str| (key.to_owned(), Some(Bytes::from_static(b"\x02{}")));
    apply(&mut settings, ["user/a", "acl", "ban/client/c"].map(newer).into());
    assert_eq!(effective_users(&files(&[("a", "1")], &[]), &settings), [""; 0]);
    assert!(!may_publish(&settings, "a"));
    assert!(BanIndex::read(&settings).matches("c", None, "", 0));
}

#[test]
fn stored_format_is_stable() {
    let text =
        |(key, value): &SettingUpdate| format!("{key} {}", value.clone().unwrap_or_default().escape_ascii());
    let (settings, mut list) = (Settings::default(), RuleList::default());
    list.insert(0, allow("a"));
    let ban = bans::set(&settings, &BannedClients::User("a".into()), Some(&Ban::default()), 0);
    let entries =
        [&users::set("a", "h")[..2], &users::remove(&settings, "a"), &ban, &[list.entry()]].concat();
    let lines: Vec<String> = entries.iter().map(|entry| text(entry).replace("\\\"", "'")).collect();
    let expected = [
        r"user/a \x01{'hash':'h'}",
        r"passwords-required \x01true",
        r"user/a \x01'removed'",
        r"purge/a \x010",
        r"ban/user/a \x01{'until_ms':null,'reason':null}",
        r"acl \x01{'last_id':1,'rules':[{'id':1,'rule':{'access':'allow','action':'all','filter':'a'}}]}",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn network_ban_matches_until_it_expires_and_is_then_pruned() {
    let mut settings = Settings::default();
    let network = BannedClients::Address("10.1.0.0/16".parse().expect("a network"));
    let entries = bans::set(&settings, &network, Some(&Ban { until_ms: Some(100), reason: None }), 0);
    apply(&mut settings, entries);
    let index = BanIndex::read(&settings);
    assert!(
        index.matches("c", None, "10.1.2.3:4", 99) && index.matches("c", None, "[::ffff:10.1.2.3]:4", 99)
    );
    assert!(!index.matches("c", None, "10.2.0.1:4", 99) && !index.matches("c", None, "10.1.2.3:4", 100));
    let entries = bans::set(&settings, &BannedClients::Client("a/b".into()), Some(&Ban::default()), 100);
    apply(&mut settings, entries);
    assert_eq!(
        bans::all(&settings).map(|(target, _)| target).collect::<Vec<_>>(),
        [BannedClients::Client("a/b".into())]
    );
}

#[test]
fn import_reproduces_the_effective_access_and_is_idempotent() {
    let (source, mut settings) = (files(&[("a", "1"), ("b", "2")], &["file"]), Settings::default());
    let mut list = RuleList::default();
    list.insert(0, allow("replicated"));
    let entries = [users::set("c", "3"), users::remove(&settings, "b"), vec![list.entry()]].concat();
    apply(&mut settings, entries);
    let backup = transfer::export(&source, &settings);
    for target in [source, FileUsersAndRules::default(), files(&[("a", "other"), ("b", "2")], &[])] {
        let mut restored = Settings::default();
        let (change, _) = import(&target, &restored, backup.clone());
        apply(&mut restored, change);
        assert_eq!(effective_users(&target, &restored), ["a:1", "c:3"]);
        assert_eq!(*rules::effective(&target, &restored), [allow("replicated"), allow("file")]);
        assert_eq!(users::get(&restored, "a").is_none(), target.hash_of("a") == Some("1"));
        assert_eq!(import(&target, &restored, backup.clone()).0, []);
    }
}

#[test]
fn a_silence_rule_stores_exclusions_only_if_it_has_some_and_keeps_them_in_a_backup() {
    let filter = |text: &str| TopicFilter::parse(&text.into()).expect("valid");
    for (except, stored) in [
        (vec![], r#"{"after_s":5,"since_ms":7}"#),
        (vec![filter("a/+/s")], r#"{"after_s":5,"since_ms":7,"except":["a/+/s"]}"#),
    ] {
        let rule = SilenceRule { filter: filter("a/#"), except, after_ms: 5_000, since_ms: 7 };
        let entry = monitoring::silence_entry(&rule.filter, Some(&rule));
        assert_eq!(entry, ("silence/a/#".to_owned(), Some(format!("\x01{stored}").into())));
        let (files, mut source, mut restored) =
            (FileUsersAndRules::default(), Settings::default(), Settings::default());
        apply(&mut source, vec![entry]);
        let (change, _) = import(&files, &restored, transfer::export(&files, &source));
        apply(&mut restored, change);
        assert_eq!(monitoring::silence_rules(&restored), [rule]);
    }
}
