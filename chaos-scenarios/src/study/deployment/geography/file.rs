//! Reads the geography from the keys of a site file.

use super::{ClientGroupPlacement, DELAY_MS_MAX, NamedLink, Site, SiteTopology, ZipfDistribution, link_file};
use crate::study::deployment::{ARRIVAL_MS, ClientGroup, Deployment, NODES_MAX, units};
use crate::study::experiment::{FaultClass, Link, OutageSchedule};
use quorate_common::duration::{MILLISECOND, parse_exact};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::path::Path;
use toml::{Table, Value};

/// The top-level keys of a geography.
pub(crate) const KEYS: [&str; 7] = ["sites", "links", "clusters", "hub", "fault_site", "locality", "warm_up"];
/// The keys of a geography in a `[[clients]]` table.
pub(crate) const GROUP_KEYS: [&str; 6] = ["site", "locality", "move_every", "move_every_s", "topics", "skew"];

const SITES_MAX: usize = 32;
const NAME_CHARS_MAX: usize = 32;
const TOPICS_MAX: u64 = 1_000_000;
const MOVES_MAX: f64 = 200_000.0;
const WARM_UP_MS_MAX: u64 = 600_000;
/// The limits of the times of a link's outages.
const OUTAGE_MS_MAX: u64 = 86_400_000;
const OUTAGE_EVERY_MS_MIN: u64 = 1_000;
/// The nodes of a site that is a bridged cluster of its own, unless the file gives their number.
const BRIDGED_NODES: u32 = 3;
/// After the last client has connected, its subscriptions get this time and these one-way delays to take effect.
const SETTLE_MS: u64 = 1_000;
const SETTLE_DELAYS: u64 = 16;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SiteTable {
    name: String,
    nodes: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LinkTable {
    /// Lets `--vary` select the table.
    #[serde(rename = "name")]
    _name: Option<String>,
    between: [String; 2],
    delay: Option<Value>,
    kbit_per_s: Option<u64>,
    loss: Option<f64>,
    outage: Option<OutageTable>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OutageTable {
    at: Option<String>,
    r#for: String,
    every: Option<String>,
}

/// The top-level `delay` and `loss`, which apply to each link that has none of its own.
#[derive(Clone, Copy)]
pub(crate) struct LinkDefaults {
    pub(crate) delay_ms: Option<u64>,
    pub(crate) loss_percent: f64,
}

impl SiteTopology {
    /// Parses a site file from the folder `dir`. `scale` changes its clients.
    pub(crate) fn parse(
        mut file: Table,
        dir: &Path,
        mut defaults: LinkDefaults,
        is_bridged: bool,
        scale: impl FnOnce(Deployment) -> Result<Deployment, String>,
    ) -> Result<(Deployment, Self), String> {
        let mut keys = remove_keys(&mut file, &KEYS);
        let tables = file.get_mut("clients").and_then(Value::as_array_mut).into_iter().flatten();
        let group_keys: Vec<Table> =
            tables.filter_map(Value::as_table_mut).map(|it| remove_keys(it, &GROUP_KEYS)).collect();
        let apart_ms = take_number(&mut file, "apart_ms", 0.0, DELAY_MS_MAX as f64)?;
        defaults.delay_ms = defaults.delay_ms.or(apart_ms.map(|ms| ms as u64));
        let nodes = if is_bridged { BRIDGED_NODES } else { 1 };
        let named = SiteTopology::named(&mut keys, dir, defaults, nodes)?;
        if let Some(named) = &named
            && file.insert("nodes".to_owned(), Value::Integer(named.sites.len() as i64)).is_some()
        {
            return Err("the sites have the nodes; remove `nodes`, and place them with `clusters`".to_owned());
        }
        let model = scale(Deployment::from_table(file)?)?;
        let mut geography = named.unwrap_or_default();
        if !geography.is_named {
            geography.sites = sites_with((1..=model.nodes).map(|number| (number.to_string(), nodes)));
            geography
                .add_missing_links(LinkDefaults { delay_ms: defaults.delay_ms.or(Some(0)), ..defaults })?;
        }
        geography.read_rules(keys, group_keys, &model)?;
        geography.check_nodes(is_bridged)?;
        Ok((model, geography))
    }

    /// The sites and the links, if the file names any. A site has `nodes` by default.
    fn named(
        keys: &mut Table,
        dir: &Path,
        defaults: LinkDefaults,
        nodes: u32,
    ) -> Result<Option<Self>, String> {
        let link_file = keys.get("links").and_then(Value::as_str).map(|path| dir.join(path));
        let tables = keys.get("links").and_then(Value::as_array);
        let uses_delay = tables.into_iter().flatten().any(|table| table.get("delay").is_none());
        let links = match &link_file {
            Some(path) => link_file::read(path, defaults.loss_percent)?,
            None => {
                let tables = take::<Vec<LinkTable>>(keys, "links")?.unwrap_or_default();
                tables.into_iter().map(|table| table.parse(defaults)).collect::<Result<_, _>>()?
            }
        };
        let sites: Vec<_> = match take::<Vec<Value>>(keys, "sites")? {
            Some(sites) => sites.into_iter().map(|site| parse_site(site, nodes)).collect::<Result<_, _>>()?,
            None if links.is_empty() => return Ok(None),
            None => ends_of(&links).map(|name| (name, nodes)).collect(),
        };
        let mut geography =
            SiteTopology { sites: sites_with(sites), is_named: true, link_file, ..SiteTopology::default() };
        geography.check_names()?;
        geography.set_links(links)?;
        if !geography.add_missing_links(defaults)? && !uses_delay && defaults.delay_ms.is_some() {
            return Err(
                "`delay` has no effect, because each link has its own; remove it, or vary `links.NAME.delay`"
                    .to_owned(),
            );
        }
        Ok(Some(geography))
    }

    fn check_names(&self) -> Result<(), String> {
        if !(2..=SITES_MAX).contains(&self.sites.len()) {
            return Err(format!(
                "there must be 2 to {SITES_MAX} named sites; for a single site, write only `nodes`"
            ));
        }
        for (index, Site { name, .. }) in self.sites.iter().enumerate() {
            let is_plain = name.starts_with(char::is_alphanumeric) && !name.contains(char::is_control);
            if !is_plain || name.chars().count() > NAME_CHARS_MAX {
                return Err(format!(
                    "a site's name must begin with a letter or a digit, and have at most {NAME_CHARS_MAX} characters"
                ));
            }
            if self.sites[..index].iter().any(|earlier| earlier.name == *name) {
                return Err(format!("two sites have the name {name:?}"));
            }
        }
        Ok(())
    }

    fn check_nodes(&self, is_bridged: bool) -> Result<(), String> {
        let nodes: u64 = self.sites.iter().map(|site| u64::from(site.nodes)).sum();
        if !(1..=NODES_MAX.into()).contains(&nodes) {
            return Err(format!("the sites have {nodes} nodes, and must have 1 to {NODES_MAX}"));
        }
        let clusters = BTreeSet::from_iter(self.sites.iter().filter(|it| it.nodes > 0).map(|it| it.cluster));
        match is_bridged && clusters.len() < 2 {
            true => {
                Err("`bridged` needs nodes at two sites, which a `/` must separate in `clusters`".to_owned())
            }
            false => Ok(()),
        }
    }

    fn set_links(&mut self, links: Vec<NamedLink>) -> Result<(), String> {
        for NamedLink { between: [one, other], link } in links {
            // A CSV file may describe more sites than the experiment uses.
            let ends = self.find(&one).and_then(|one| Ok((one, self.find(&other)?)));
            let (a, b) = match ends {
                Err(_) if self.link_file.is_some() => continue,
                ends => ends?,
            };
            if a == b {
                return Err(format!("a link must join two sites, and both of its ends are {one:?}"));
            }
            link.check().map_err(|why| format!("in the link between {one:?} and {other:?}, {why}"))?;
            if self.links.insert((a.min(b), a.max(b)), link).is_some() {
                return Err(format!("{one:?} and {other:?} have two links; one covers both directions"));
            }
        }
        Ok(())
    }

    /// Returns whether any link was missing.
    fn add_missing_links(
        &mut self,
        LinkDefaults { delay_ms, loss_percent }: LinkDefaults,
    ) -> Result<bool, String> {
        let listed = self.links.len();
        for (a, b) in (0..self.sites.len()).flat_map(|b| (0..b).map(move |a| (a, b))) {
            if !self.links.contains_key(&(a, b)) {
                let (one, other) = (&self.sites[a].name, &self.sites[b].name);
                let missing = format!(
                    "there is no link between {one:?} and {other:?}; add one, or set `delay` for all such pairs"
                );
                self.links.insert(
                    (a, b),
                    Link { delay_ms: delay_ms.ok_or(missing)?, loss_percent, ..Link::default() },
                );
            }
        }
        Ok(self.links.len() > listed)
    }

    fn read_rules(
        &mut self,
        mut keys: Table,
        group_keys: Vec<Table>,
        deployment: &Deployment,
    ) -> Result<(), String> {
        let site = |key: &str| {
            keys.get(key).map(|value| self.site(value).map_err(|why| format!("`{key}`: {why}"))).transpose()
        };
        (self.hub, self.fault_site) = (site("hub")?, site("fault_site")?);
        if let Some(clusters) = keys.get("clusters") {
            self.set_clusters(&text_of(clusters)).map_err(|why| format!("`clusters`: {why}"))?;
            self.is_named = true;
        }
        if self.links.values().filter_map(|link| link.outage).any(|it| it.at_ms >= deployment.seconds * 1_000)
        {
            return Err(
                "the first outage of a link begins after the run; lower its `at`, or raise `duration`"
                    .to_owned(),
            );
        }
        let needs_node = !matches!(deployment.fault, None | Some(FaultClass::None | FaultClass::SiteCut));
        for (key, site) in [("hub", self.hub), ("fault_site", self.fault_site.filter(|_| needs_node))] {
            if let Some(Site { name, nodes: 0, .. }) = site.map(|site| &self.sites[site]) {
                return Err(format!("`{key}` needs a site with a node, and {name:?} has none"));
            }
        }
        if self.fault_site.is_some()
            && matches!(deployment.fault, Some(FaultClass::LeaderCrash | FaultClass::RollingRestart))
        {
            return Err("this `fault` selects its own nodes; remove `fault_site`".to_owned());
        }
        let longest_ms = self.links.values().map(|link| link.delay_ms).fold(0, u64::max);
        self.warm_up_ms = match take::<String>(&mut keys, "warm_up")? {
            Some(text) => millis("warm_up", &text, WARM_UP_MS_MAX)?,
            None => ARRIVAL_MS + SETTLE_MS + SETTLE_DELAYS * longest_ms,
        };
        self.locality_percent = take_number(&mut keys, "locality", 0.0, 100.0)?;
        let parse = |(keys, group): (Table, &ClientGroup)| {
            self.group_rules(keys, group).map_err(|why| format!("in the [[clients]] '{}', {why}", group.name))
        };
        self.groups = group_keys.into_iter().zip(&deployment.clients).map(parse).collect::<Result<_, _>>()?;
        if self.locality_percent.is_some() && self.groups.iter().all(|rules| rules.locality_percent.is_none())
        {
            return Err(
                "`locality` places the groups that only subscribe and have no `site`, and there is none"
                    .to_owned(),
            );
        }
        let moves = |(rules, group): (&ClientGroupPlacement, &ClientGroup)| {
            Some((group.count * deployment.seconds) as f64 / rules.move_every_s?)
        };
        if self.groups.iter().zip(&deployment.clients).filter_map(moves).sum::<f64>() > MOVES_MAX {
            return Err(format!("the clients would move more than {MOVES_MAX} times; raise `move_every`"));
        }
        Ok(())
    }

    fn group_rules(&self, mut keys: Table, group: &ClientGroup) -> Result<ClientGroupPlacement, String> {
        let listed = match keys.remove("site") {
            Some(Value::Array(sites)) if sites.is_empty() => return Err("`site` is empty".to_owned()),
            Some(Value::Array(sites)) => sites,
            site => site.into_iter().collect(),
        };
        let mut sites = listed.iter().map(|site| self.site(site)).collect::<Result<Vec<_>, _>>()?;
        sites.sort_unstable();
        sites.dedup();
        let can_follow = sites.is_empty() && group.publish.is_none() && !group.subscribe.is_empty();
        let own_locality = take_number(&mut keys, "locality", 0.0, 100.0)?;
        if own_locality.is_some() && !can_follow {
            return Err("`locality` needs a group that only subscribes and has no `site`".to_owned());
        }
        let locality_percent = own_locality.or(self.locality_percent.filter(|_| can_follow));
        if locality_percent.is_some() && group.subscribe.iter().any(|filter| filter.contains("{site}")) {
            return Err(
                "`locality` selects the site by the filters, so they cannot contain {site}".to_owned()
            );
        }
        let move_every = keys.remove("move_every").or_else(|| keys.remove("move_every_s"));
        let move_every_s =
            move_every.map(units::seconds).transpose().map_err(|error| error.message().to_owned())?;
        if move_every_s.is_some_and(|seconds| seconds.is_nan() || seconds < 0.1) {
            return Err("`move_every` must be at least 100ms".to_owned());
        }
        let move_every_s = move_every_s.filter(|seconds| seconds.is_finite());
        if move_every_s.is_some() && (sites.len() == 1 || self.sites.len() == 1) {
            return Err("`move_every` needs at least two sites to move between".to_owned());
        }
        let (topics, skew) = (take::<u64>(&mut keys, "topics")?, take_number(&mut keys, "skew", 0.0, 10.0)?);
        let popularity = (topics.is_some() || skew.is_some())
            .then(|| ZipfDistribution { topics: topics.unwrap_or(group.count), skew: skew.unwrap_or(0.0) });
        if popularity.is_some_and(|it| !(1..=TOPICS_MAX).contains(&it.topics)) {
            return Err(format!("`topics` must be from 1 to {TOPICS_MAX}"));
        }
        if popularity.is_some() && !group.publish.iter().chain(&group.subscribe).any(|it| it.contains("{n")) {
            return Err(
                "`topics` and `skew` draw the value of {n}, which no topic of the group contains".to_owned()
            );
        }
        Ok(ClientGroupPlacement { sites, locality_percent, move_every_s, popularity })
    }

    /// The site that `value` names. Sites without names have their numbers.
    fn site(&self, value: &Value) -> Result<usize, String> {
        self.find(&text_of(value))
    }

    fn find(&self, name: &str) -> Result<usize, String> {
        self.sites.iter().position(|site| site.name == name).ok_or_else(|| self.unknown_site(name))
    }

    pub(super) fn unknown_site(&self, name: &str) -> String {
        let names: Vec<&str> = self.sites.iter().map(|site| site.name.as_str()).collect();
        format!("there is no site {name:?}; use one of: {}", names.join(", "))
    }
}

impl LinkTable {
    fn parse(self, defaults: LinkDefaults) -> Result<NamedLink, String> {
        let LinkTable { between, delay, kbit_per_s, loss, outage, .. } = self;
        let delay_ms = delay
            .map(|value| millis("delay", &text_of(&value), DELAY_MS_MAX))
            .transpose()?
            .or(defaults.delay_ms);
        let delay_ms = delay_ms.ok_or_else(|| {
            format!("the link between {:?} and {:?} needs a `delay`", between[0], between[1])
        })?;
        let (loss_percent, outage) =
            (loss.unwrap_or(defaults.loss_percent), outage.map(OutageTable::parse).transpose()?);
        Ok(NamedLink { between, link: Link { delay_ms, kbit_per_s, loss_percent, outage: outage.flatten() } })
    }
}

impl OutageTable {
    /// `None` if the outages have no length, so that a sweep can include a link without any.
    fn parse(self) -> Result<Option<OutageSchedule>, String> {
        let optional =
            |key, text: Option<String>| text.map(|text| millis(key, &text, OUTAGE_MS_MAX)).transpose();
        let (for_ms, every_ms) =
            (millis("outage.for", &self.r#for, OUTAGE_MS_MAX)?, optional("outage.every", self.every)?);
        if every_ms.is_some_and(|ms| ms <= for_ms || ms < OUTAGE_EVERY_MS_MIN) {
            return Err("`outage.every` must be at least 1s, and longer than `outage.for`".to_owned());
        }
        let at_ms = optional("outage.at", self.at)?.or(every_ms.map(|ms| (ms - for_ms) / 2));
        let at_ms = at_ms.ok_or("an `outage` needs `at` or `every`")?;
        Ok((for_ms > 0).then_some(OutageSchedule { at_ms, for_ms, every_ms }))
    }
}

/// The name and the number of nodes.
fn parse_site(value: Value, default_nodes: u32) -> Result<(String, u32), String> {
    if let Value::String(name) = value {
        return Ok((name, default_nodes));
    }
    let SiteTable { name, nodes } = convert("sites", value)?;
    Ok((name, nodes.unwrap_or(default_nodes)))
}

/// Each of the sites is a cluster of its own.
fn sites_with(nodes: impl IntoIterator<Item = (String, u32)>) -> Vec<Site> {
    nodes
        .into_iter()
        .enumerate()
        .map(|(cluster, (name, nodes))| Site { name, nodes, cluster, can_host: nodes > 0 })
        .collect()
}

/// The ends of `links` in the order of their first mention.
fn ends_of(links: &[NamedLink]) -> impl Iterator<Item = String> {
    let mut seen = BTreeSet::new();
    links.iter().flat_map(|link| &link.between).filter(move |name| seen.insert(*name)).cloned()
}

fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn remove_keys(table: &mut Table, keys: &[&str]) -> Table {
    keys.iter().filter_map(|key| Some(((*key).to_owned(), table.remove(*key)?))).collect()
}

fn take<T: DeserializeOwned>(keys: &mut Table, key: &str) -> Result<Option<T>, String> {
    keys.remove(key).map(|value| convert(key, value)).transpose()
}

fn convert<T: DeserializeOwned>(key: &str, value: Value) -> Result<T, String> {
    T::deserialize(value)
        .map_err(|error| format!("`{key}`: {}", error.to_string().trim_end().replace('\n', " ")))
}

fn take_number(keys: &mut Table, key: &str, min: f64, max: f64) -> Result<Option<f64>, String> {
    match take::<f64>(keys, key)? {
        Some(number) if !(min..=max).contains(&number) => Err(format!("`{key}` must be from {min} to {max}")),
        number => Ok(number),
    }
}

fn millis(key: &str, text: &str, max: u64) -> Result<u64, String> {
    let ms =
        parse_exact(text, MILLISECOND).ok().and_then(|ms| u64::try_from(ms).ok()).filter(|ms| *ms <= max);
    ms.ok_or_else(|| format!("`{key}` must be whole milliseconds with a unit, from 0ms to {max}ms"))
}
