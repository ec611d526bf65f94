//! Reads the geography from the keys of a site file.

use super::{ClientGroupPlacement, DELAY_MS_MAX, NamedLink, Site, SiteTopology, ZipfDistribution, link_file};
use crate::study::deployment::{ARRIVAL_MS, ClientGroup, Deployment, NODES_MAX};
use crate::study::experiment::{FaultClass, Link};
use quorate_common::duration::{MILLISECOND, parse_exact};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::path::Path;
use toml::{Table, Value};

/// The top-level keys of a geography.
pub(crate) const KEYS: [&str; 6] = ["sites", "links", "hub", "fault_site", "locality", "warm_up"];
/// The keys of a geography in a `[[clients]]` table.
pub(crate) const GROUP_KEYS: [&str; 5] = ["site", "locality", "move_every_s", "topics", "skew"];

const SITES_MAX: usize = 32;
const NAME_CHARS_MAX: usize = 32;
const TOPICS_MAX: u64 = 1_000_000;
const MOVES_MAX: f64 = 200_000.0;
const WARM_UP_MS_MAX: u64 = 600_000;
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
    delay: Option<String>,
    kbit_per_s: Option<u64>,
    #[serde(default)]
    loss: u8,
}

impl SiteTopology {
    /// Parses a site file from the folder `dir`. `delay_ms` is its `delay`, and `scale` changes its clients.
    pub(crate) fn parse(
        mut file: Table,
        dir: &Path,
        delay_ms: Option<u64>,
        scale: impl FnOnce(Deployment) -> Result<Deployment, String>,
    ) -> Result<(Deployment, Self), String> {
        let mut keys = remove_keys(&mut file, &KEYS);
        let tables = file.get_mut("clients").and_then(Value::as_array_mut).into_iter().flatten();
        let group_keys: Vec<Table> =
            tables.filter_map(Value::as_table_mut).map(|it| remove_keys(it, &GROUP_KEYS)).collect();
        let delay_ms = delay_ms.or_else(|| file.get("apart_ms")?.as_integer()?.try_into().ok());
        let named = SiteTopology::named(&mut keys, dir, delay_ms)?;
        if let Some(named) = &named
            && file.insert("nodes".to_owned(), Value::Integer(named.sites.len() as i64)).is_some()
        {
            return Err("the sites have the nodes; remove `nodes`, or set it in a [[sites]] table".to_owned());
        }
        let mut model = scale(Deployment::from_table(file)?)?;
        model.site_latency_ms = if named.is_some() { 0 } else { delay_ms.unwrap_or(0) };
        let mut geography = named.unwrap_or_else(|| SiteTopology::uniform(&model));
        geography.read_rules(keys, group_keys, &model)?;
        Ok((model, geography))
    }

    /// The sites and the links, if the file names any.
    fn named(keys: &mut Table, dir: &Path, delay_ms: Option<u64>) -> Result<Option<Self>, String> {
        let link_file = keys.get("links").and_then(Value::as_str).map(|path| dir.join(path));
        let tables = keys.get("links").and_then(Value::as_array);
        let uses_delay = tables.into_iter().flatten().any(|table| table.get("delay").is_none());
        let links = match &link_file {
            Some(path) => link_file::read(path)?,
            None => {
                let tables = take::<Vec<LinkTable>>(keys, "links")?.unwrap_or_default();
                tables.into_iter().map(|table| table.parse(delay_ms)).collect::<Result<_, _>>()?
            }
        };
        let sites = match take::<Vec<Value>>(keys, "sites")? {
            Some(sites) => sites.into_iter().map(parse_site).collect::<Result<_, _>>()?,
            None if links.is_empty() => return Ok(None),
            None => sites_of(&links),
        };
        let mut geography = SiteTopology { sites, link_file, ..SiteTopology::default() };
        geography.check_sites()?;
        geography.set_links(links)?;
        if !geography.add_missing_links(delay_ms)? && !uses_delay && delay_ms.is_some() {
            return Err(
                "`delay` has no effect, because each link has its own; remove it, or vary `links.NAME.delay`"
                    .to_owned(),
            );
        }
        Ok(Some(geography))
    }

    fn check_sites(&self) -> Result<(), String> {
        if !(2..=SITES_MAX).contains(&self.sites.len()) {
            return Err(format!("there must be 2 to {SITES_MAX} named sites"));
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
        let nodes: u64 = self.sites.iter().map(|site| u64::from(site.nodes)).sum();
        match (1..=NODES_MAX.into()).contains(&nodes) {
            true => Ok(()),
            false => Err(format!("the sites have {nodes} nodes, and must have 1 to {NODES_MAX}")),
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
    fn add_missing_links(&mut self, delay_ms: Option<u64>) -> Result<bool, String> {
        let listed = self.links.len();
        for (a, b) in (0..self.sites.len()).flat_map(|b| (0..b).map(move |a| (a, b))) {
            if !self.links.contains_key(&(a, b)) {
                let (one, other) = (&self.sites[a].name, &self.sites[b].name);
                let missing = format!(
                    "there is no link between {one:?} and {other:?}; add one, or set `delay` for all such pairs"
                );
                self.links.insert((a, b), Link { delay_ms: delay_ms.ok_or(missing)?, ..Link::default() });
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
        let needs_node = !matches!(deployment.fault, None | Some(FaultClass::None | FaultClass::SiteCut));
        for (key, site) in [("hub", self.hub), ("fault_site", self.fault_site.filter(|_| needs_node))] {
            if let Some(Site { name, nodes: 0 }) = site.map(|site| &self.sites[site]) {
                return Err(format!("`{key}` needs a site with a node, and {name:?} has none"));
            }
        }
        if self.fault_site.is_some()
            && matches!(deployment.fault, Some(FaultClass::LeaderCrash | FaultClass::RollingRestart))
        {
            return Err("this `fault` selects its own nodes; remove `fault_site`".to_owned());
        }
        let longest_ms =
            self.links.values().map(|link| link.delay_ms).fold(deployment.site_latency_ms, u64::max);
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
            return Err(format!("the clients would move more than {MOVES_MAX} times; raise move_every_s"));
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
        let move_every_s =
            take_number(&mut keys, "move_every_s", 0.1, f64::INFINITY)?.filter(|it| it.is_finite());
        if move_every_s.is_some() && (sites.len() == 1 || self.sites.len() == 1) {
            return Err("`move_every_s` needs at least two sites to move between".to_owned());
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
        self.find(&value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    }

    fn find(&self, name: &str) -> Result<usize, String> {
        self.sites.iter().position(|site| site.name == name).ok_or_else(|| {
            let names: Vec<&str> = self.sites.iter().map(|site| site.name.as_str()).collect();
            format!("there is no site {name:?}; use one of: {}", names.join(", "))
        })
    }
}

impl LinkTable {
    fn parse(self, default_ms: Option<u64>) -> Result<NamedLink, String> {
        let LinkTable { between, delay, kbit_per_s, loss, .. } = self;
        let delay_ms = delay.map(|text| millis("delay", &text, DELAY_MS_MAX)).transpose()?.or(default_ms);
        let delay_ms = delay_ms.ok_or_else(|| {
            format!("the link between {:?} and {:?} needs a `delay`", between[0], between[1])
        })?;
        Ok(NamedLink { between, link: Link { delay_ms, kbit_per_s, loss_percent: loss } })
    }
}

fn parse_site(value: Value) -> Result<Site, String> {
    if let Value::String(name) = value {
        return Ok(Site { name, nodes: 1 });
    }
    let SiteTable { name, nodes } = convert("sites", value)?;
    Ok(Site { name, nodes: nodes.unwrap_or(1) })
}

/// The ends of `links` in the order of their first mention, with one node each.
fn sites_of(links: &[NamedLink]) -> Vec<Site> {
    let mut positions = BTreeMap::new();
    for (position, name) in links.iter().flat_map(|link| &link.between).enumerate() {
        positions.entry(name).or_insert(position);
    }
    let mut names: Vec<_> = positions.into_iter().collect();
    names.sort_by_key(|(_, position)| *position);
    names.into_iter().map(|(name, _)| Site { name: name.clone(), nodes: 1 }).collect()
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
