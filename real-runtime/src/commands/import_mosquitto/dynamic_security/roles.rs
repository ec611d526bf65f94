//! Sorts the ACLs of each role into lists in which the first match decides, and reports the ACLs
//! that Quorate cannot express.

use super::file::{DynsecAcl, DynsecRole, File};
use crate::commands::import_acl::{has_partial_placeholder, has_placeholder};
use crate::commands::import_mosquitto::conf::MosquittoVersion;
use crate::commands::import_mosquitto::directive::MosquittoOptionLine;
use broker_core::TopicFilter;
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::error::Failure;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// One ACL of a role. Any `%c` or `%u` in its filter is a whole topic level, and gets substituted.
#[derive(Clone)]
pub(super) struct RoleAcl {
    pub(super) filter: String,
    pub(super) allows: bool,
}

#[derive(Default)]
pub(super) struct AclLists {
    pub(super) send: Vec<RoleAcl>,
    pub(super) receive: Vec<RoleAcl>,
    pub(super) subscribe_literal: Vec<RoleAcl>,
    pub(super) subscribe_pattern: Vec<RoleAcl>,
    /// The topics of the shared subscriptions that the role allows.
    pub(super) shared: Vec<RoleAcl>,
}

impl AclLists {
    pub(super) fn len(&self) -> usize {
        let AclLists { send, receive, subscribe_literal, subscribe_pattern, shared } = self;
        [send, receive, subscribe_literal, subscribe_pattern, shared].map(Vec::len).iter().sum()
    }
}

/// Maximum number of distinct first topic levels that begin with `$`, over all ACLs.
const DOLLAR_LEVELS_MAX: usize = 32;

pub(super) struct RoleConverter<'a> {
    line: &'a MosquittoOptionLine,
    version: Option<MosquittoVersion>,
    /// The first topic levels that begin with `$`, from all ACLs in the file.
    dollar_levels: BTreeSet<&'a str>,
}

impl<'a> RoleConverter<'a> {
    pub(super) fn new(
        file: &'a File,
        line: &'a MosquittoOptionLine,
        version: Option<MosquittoVersion>,
    ) -> Result<Self, Failure> {
        let levels =
            file.roles.iter().flat_map(|role| &role.acls).filter_map(|acl| acl.topic.split('/').next());
        let dollar_levels: BTreeSet<_> = levels
            .filter(|level| level.starts_with('$') && *level != "$share")
            .chain(["$SYS"])
            .collect_btree();
        if dollar_levels.len() > DOLLAR_LEVELS_MAX && version != Some(MosquittoVersion::V2_1) {
            return Err(line.error(format!(
                "the import is limited to {DOLLAR_LEVELS_MAX} first levels with `$`; use fewer in the ACLs"
            )));
        }
        Ok(RoleConverter { line, version, dollar_levels })
    }

    pub(super) fn convert(&self, role: &DynsecRole) -> Result<AclLists, Failure> {
        if role.allowwildcardsubs == Some(false) {
            self.line.widens_access(format!(
                "the role {:?} forbids wildcard subscriptions, which Quorate cannot do, so its clients could \
                 discover all topics that they may read; set `allowwildcardsubs` to true",
                role.rolename
            ))?;
        }
        let (mut lists, mut seen) = (AclLists::default(), BTreeMap::new());
        let mut acls: Vec<&DynsecAcl> = role.acls.iter().collect();
        acls.sort_by_key(|acl| Reverse(acl.priority()));
        for acl in acls {
            let place = format!("the role {:?}, {} {:?}", role.rolename, acl.acltype, acl.topic);
            let kind = acl.acltype.to_ascii_lowercase();
            match seen.insert((kind.clone(), &acl.topic), (acl.allow, acl.priority())) {
                None => self.add(acl, &kind, &place, &mut lists)?,
                Some(earlier) if earlier == (acl.allow, acl.priority()) => {}
                Some(_) => return Err(self.line.error(format!("{place}: the ACL occurs twice; remove one"))),
            }
        }
        Ok(lists)
    }

    fn add(&self, acl: &DynsecAcl, kind: &str, place: &str, lists: &mut AclLists) -> Result<(), Failure> {
        let note = |text: &str| self.line.note(format!("{place}: {text}"));
        let list = match kind {
            "publishclientsend" => &mut lists.send,
            "publishclientreceive" => &mut lists.receive,
            "subscribeliteral" => &mut lists.subscribe_literal,
            "subscribepattern" => &mut lists.subscribe_pattern,
            "unsubscribeliteral" | "unsubscribepattern" if acl.allow => return Ok(()),
            "unsubscribeliteral" | "unsubscribepattern" => {
                note("in Quorate a client may always unsubscribe");
                return Ok(());
            }
            _ => return Err(self.line.error(format!("{place}: the ACL type is unknown; correct it"))),
        };
        if !self.has_same_placeholders(acl, kind, place)? {
            return Ok(());
        }
        let entry = |filter: &str| match TopicFilter::parse(&filter.into()) {
            Ok(parsed) if parsed.share().is_none() => {
                Ok(RoleAcl { filter: filter.to_owned(), allows: acl.allow })
            }
            _ => Err(self.line.error(format!("{place}: the topic filter is invalid; correct it"))),
        };
        if acl.topic.split('/').next() == Some("$share") {
            // No message has a `$share` topic, so this ACL can match only subscriptions.
            let topics = match acl.topic.splitn(3, '/').collect::<Vec<_>>()[..] {
                _ if !kind.starts_with("subscribe") => return Ok(()),
                [_, "#"] => "#",
                [_, _, topics] => topics,
                _ => return Ok(()),
            };
            if !acl.allow {
                return self.line.widens_access(format!(
                    "{place}: Quorate lets a client share every subscription that it may make; remove the ACL"
                ));
            }
            self.line.widens_access(format!(
                "{place}: Quorate's rules name no groups, so a client that may read these topics can do so in \
                 any group, and in none; grant the topics without `$share`"
            ))?;
            lists.shared.push(entry(topics)?);
            return Ok(());
        }
        list.push(entry(&acl.topic)?);
        match (kind, acl.allow, acl.topic.contains(['+', '#'])) {
            ("subscribeliteral", true, true) => note("Quorate also allows narrower filters"),
            ("subscribeliteral", false, true) => self.line.widens_access(format!(
                "{place}: Quorate's rules concern topics, so it refuses this filter only if no rule covers it; \
                 deny the topics with `subscribePattern`, or remove the ACL"
            ))?,
            ("subscribeliteral" | "subscribepattern", false, _) => {
                note("Quorate also withholds these topics from a wider subscription");
            }
            ("publishclientreceive", false, _) => {
                note("Quorate may also refuse a subscription to these topics");
            }
            _ => {}
        }
        // In mosquitto 2.0, a leading wildcard in a `subscribePattern` ACL also matches `$` topics.
        if kind == "subscribepattern" && acl.topic.starts_with(['+', '#']) {
            match (self.version, acl.allow) {
                (Some(MosquittoVersion::V2_1), _) => {}
                (None, true) => note("it allows no `$` topics, as in mosquitto 2.1; see --mosquitto-version"),
                (Some(MosquittoVersion::V2_0), _) | (None, false) => {
                    let rest = if acl.topic == "#" { "/#" } else { &acl.topic[1..] };
                    for level in &self.dollar_levels {
                        list.push(entry(&format!("{level}{rest}"))?);
                    }
                }
            }
        }
        Ok(())
    }

    /// Whether mosquitto substitutes every `%c` and `%u` of `acl`, as Quorate does. Reports it if not.
    fn has_same_placeholders(&self, acl: &DynsecAcl, kind: &str, place: &str) -> Result<bool, Failure> {
        if !has_placeholder(&acl.topic) {
            return Ok(true);
        }
        if kind != "subscribeliteral" && !has_partial_placeholder(&acl.topic) {
            match self.version {
                Some(MosquittoVersion::V2_1) => return Ok(true),
                Some(MosquittoVersion::V2_0) => {}
                None => {
                    return Err(self.line.error(format!(
                        "{place}: mosquitto 2.1 substitutes `%c` and `%u` here, and 2.0 does not; pass \
                         --mosquitto-version"
                    )));
                }
            }
        }
        let literal = "`%c` and `%u` are literal text here, which no rule of Quorate can match";
        match acl.allow {
            true => self.line.note(format!("{place}: the ACL is left out, because {literal}")),
            false => self.line.widens_access(format!("{place}: {literal}; correct the ACL"))?,
        }
        Ok(false)
    }
}
