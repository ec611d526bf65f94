//! The places of the nodes, the clients and the fault in one run.

use super::spread::{SeededSampler, fraction};
use super::{ClientGroupPlacement, SiteTopology, ZipfDistribution};
use crate::study::deployment::{ClientGroup, Deployment, TopicTemplate};
use crate::study::experiment::{ComparedArchitecture, FaultClass, FaultTarget, SiteMap};
use broker_core::ids::NodeId;
use broker_core::internal::topic::SubscriptionTrie;
use broker_core::{TopicFilter, TopicName};
use sans_io_sim::Rng;

pub(crate) struct SitePlacement {
    pub(crate) map: SiteMap,
    pub(crate) target: FaultTarget,
    /// The clients of each group.
    pub(crate) groups: Vec<Vec<ClientOverrides>>,
    pub(crate) warm_up_ms: u64,
}

/// The properties of one client that differ from those of the rest of its group.
pub(crate) struct ClientOverrides {
    /// The values of `{n}` and `{site}` in its topics.
    pub(crate) placeholders: (u64, u32),
    /// Its rank in the group, from 0 to 1, which decides when it connects.
    pub(crate) rank: f64,
    /// The time from its first connection to its first ping, from 0 to 1 keep-alive periods.
    pub(crate) ping_phase: f64,
    /// The site at which it starts.
    pub(crate) site: usize,
    /// The seconds of the measurement at which it moves, each with the new site.
    pub(crate) moves: Vec<(f64, usize)>,
}

impl ClientOverrides {
    pub(crate) fn site_at(&self, second: f64) -> usize {
        let past = &self.moves[..self.moves.partition_point(|(at, _)| *at <= second)];
        past.last().map_or(self.site, |(_, site)| *site)
    }

    /// Fills a template that has been validated.
    pub(crate) fn topic(&self, template: &str) -> String {
        TopicTemplate::parse(template)
            .expect("the file was checked")
            .of(self.placeholders.0, self.placeholders.1)
    }

    /// The filter with which a bridge serves this client's subscription `template`, and those of its neighbours.
    pub(crate) fn bridged_filter(&self, template: &str) -> String {
        TopicTemplate::parse(template).expect("the file was checked").for_all_at(self.placeholders.1)
    }
}

impl SiteTopology {
    /// The arrangement of `seed`.
    pub(crate) fn arrange(
        &self,
        deployment: &Deployment,
        variant: ComparedArchitecture,
        seed: u64,
    ) -> SitePlacement {
        let mut arrangement = self.arrange_without_locality(deployment, variant, seed);
        let groups = &mut arrangement.groups;
        for (index, (group, rules)) in deployment.clients.iter().zip(&self.groups).enumerate() {
            let Some(percent) = rules.locality_percent else { continue };
            let spread = SeededSampler { seed, purpose: &format!("locality of {}", group.name) };
            let publishers = pick_publishers(deployment, groups, index, &mut spread.rng("publishers"));
            let (ranks, mut rng) = (spread.fractions(publishers.len(), "ranks"), spread.rng("sites"));
            let sites: Vec<usize> = (0..self.sites.len()).collect();
            for (client, (publisher, rank)) in publishers.into_iter().zip(ranks).enumerate() {
                let Some((publishers, number)) = publisher else { continue };
                let mut site_at = |second: f64| {
                    let home = groups[publishers][number].site_at(second);
                    if rank * 100.0 < percent { home } else { another(&sites, home, &mut rng) }
                };
                let site = site_at(0.0);
                let moves = groups[index][client].moves.iter().map(|(at, _)| (*at, site_at(*at))).collect();
                let client = &mut groups[index][client];
                (client.site, client.moves, client.placeholders.1) = (site, moves, site as u32 + 1);
            }
        }
        arrangement
    }

    /// Like [`SiteTopology::arrange`], in a time that does not grow with the subscribers of each publisher.
    pub(crate) fn arrange_without_locality(
        &self,
        deployment: &Deployment,
        variant: ComparedArchitecture,
        seed: u64,
    ) -> SitePlacement {
        let order = self.site_order(seed);
        let map = self.site_map(&order, variant);
        let target = self.fault_target(&map, &order, seed);
        let anchor = match deployment.fault.unwrap_or(FaultClass::None) {
            FaultClass::SiteCut => Some(target.site),
            FaultClass::None | FaultClass::RollingRestart => (!self.is_named).then_some(order[0]),
            _ => target.nodes.first().map(|node| map.site_of(*node)),
        };
        let place = |(group, rules)| place_group(group, rules, deployment.seconds as f64, &map, anchor, seed);
        let groups = deployment.clients.iter().zip(&self.groups).map(place).collect();
        SitePlacement { map, target, groups, warm_up_ms: self.warm_up_ms }
    }

    /// The sites that have nodes, in the order of their nodes. Node 1 is the central broker, the hub or the root.
    fn site_order(&self, seed: u64) -> Vec<usize> {
        let hub = self.hub.or(self.first_listed);
        let others = (0..self.sites.len()).filter(|site| self.sites[*site].nodes > 0 && Some(*site) != hub);
        let others = SeededSampler { seed, purpose: "sites" }.order(&Vec::from_iter(others), None);
        hub.into_iter().chain(others).collect()
    }

    fn site_map(&self, order: &[usize], variant: ComparedArchitecture) -> SiteMap {
        let cluster_of =
            |site: usize| (variant == ComparedArchitecture::BRIDGED).then_some(self.sites[site].cluster);
        let (mut known, mut clusters) = (Vec::new(), vec![0; self.sites.len()]);
        for &site in order {
            clusters[site] = known.iter().position(|it| *it == cluster_of(site)).unwrap_or(known.len());
            known.extend((clusters[site] == known.len()).then(|| cluster_of(site)));
        }
        for site in (0..self.sites.len()).filter(|site| self.sites[*site].nodes == 0) {
            let nearest = order.iter().min_by_key(|other| self.link(site, **other).delay_ms);
            clusters[site] = clusters[*nearest.expect("a site has a node")];
        }
        let mut node_sites =
            Vec::from_iter(order.iter().flat_map(|it| vec![*it; self.sites[*it].nodes as usize]));
        node_sites.sort_by_key(|site| clusters[*site]);
        if variant.is_centralized() {
            node_sites.truncate(1);
        }
        let names = self.sites.iter().map(|site| site.name.clone()).collect();
        SiteMap { names, node_sites, clusters, links: self.links.clone() }
    }

    fn fault_target(&self, map: &SiteMap, order: &[usize], seed: u64) -> FaultTarget {
        let spread = SeededSampler { seed, purpose: "fault" };
        let (there, elsewhere): (Vec<NodeId>, Vec<NodeId>) =
            map.nodes().partition(|node| self.fault_site.is_none_or(|site| site == map.site_of(*node)));
        let mut nodes = spread.order(&there, None);
        // A central broker at another site is not affected.
        if !nodes.is_empty() {
            nodes.extend(spread.order(&elsewhere, None));
        }
        let drawn = spread.order(&Vec::from_iter(0..self.sites.len()), None)[0];
        // Among sites that are alike, only the hub is special.
        FaultTarget {
            nodes,
            site: self.fault_site.unwrap_or_else(|| if self.is_named { drawn } else { order[drawn] }),
        }
    }
}

fn place_group(
    group: &ClientGroup,
    rules: &ClientGroupPlacement,
    seconds: f64,
    map: &SiteMap,
    anchor: Option<usize>,
    seed: u64,
) -> Vec<ClientOverrides> {
    let (spread, count) =
        (SeededSampler { seed, purpose: &format!("group {}", group.name) }, group.count as usize);
    let allowed = if rules.sites.is_empty() { (0..map.names.len()).collect() } else { rules.sites.clone() };
    let numbers = match rules.popularity {
        Some(popularity) => popularity.draw(&spread.fractions(count, "topics")),
        None => (0..group.count).collect(),
    };
    let [ranks, ping_phases, move_phases] = ["ranks", "pings", "moves"].map(|it| spread.fractions(count, it));
    let mut rng = spread.rng("destinations");
    let itinerary = |(index, site): (usize, usize)| {
        let mut moves = Vec::new();
        if let Some(every_s) = rules.move_every_s {
            let (mut second, mut current) = (move_phases[index] * every_s, site);
            while second < seconds {
                current = another(&allowed, current, &mut rng);
                moves.push((second, current));
                second += every_s * (0.5 + fraction(&mut rng));
            }
        }
        let placeholders = (numbers[index], site as u32 + 1);
        ClientOverrides { placeholders, rank: ranks[index], ping_phase: ping_phases[index], site, moves }
    };
    spread.evenly(count, &allowed, anchor).into_iter().enumerate().map(itinerary).collect()
}

/// A random one of `sites` other than `current`, if there is any.
fn another(sites: &[usize], current: usize, rng: &mut Rng) -> usize {
    let others: Vec<usize> = sites.iter().copied().filter(|site| *site != current).collect();
    if others.is_empty() { current } else { *rng.pick(&others) }
}

/// For each client of the group `subscribers`, the group and the number of a random publisher that it receives.
fn pick_publishers(
    deployment: &Deployment,
    groups: &[Vec<ClientOverrides>],
    subscribers: usize,
    rng: &mut Rng,
) -> Vec<Option<(usize, usize)>> {
    let mut index = SubscriptionTrie::new();
    for (number, client) in groups[subscribers].iter().enumerate() {
        for template in &deployment.clients[subscribers].subscribe {
            let filter = TopicFilter::parse(&client.topic(template).into()).expect("the file was checked");
            index.insert(&filter, number, ());
        }
    }
    // Reservoir sampling: the publishers seen so far, and the one that is kept.
    let mut picked = vec![(0, None); groups[subscribers].len()];
    for (group, clients) in groups.iter().enumerate().filter(|(group, _)| *group != subscribers) {
        let Some(template) = &deployment.clients[group].publish else { continue };
        for (number, client) in clients.iter().enumerate() {
            let topic = TopicName::parse(client.topic(template).into()).expect("the file was checked");
            index.for_each_match(&topic, |subscriber, ()| {
                let (seen, kept) = &mut picked[*subscriber];
                *seen += 1;
                if rng.chance(1, *seen) {
                    *kept = Some((group, number));
                }
            });
        }
    }
    picked.into_iter().map(|(_, kept)| kept).collect()
}

impl ZipfDistribution {
    /// The number at each of `quantiles`.
    fn draw(self, quantiles: &[f64]) -> Vec<u64> {
        let mut total = 0.0;
        let mut add = |rank: u64| {
            total += (rank as f64).powf(-self.skew);
            total
        };
        let cumulative: Vec<f64> = (1..=self.topics).map(&mut add).collect();
        let number = |quantile: &f64| cumulative.partition_point(|sum| *sum <= quantile * total) as u64;
        quantiles.iter().map(|quantile| number(quantile).min(self.topics - 1)).collect()
    }
}
