//! The key `clusters`, which places the nodes: `north:2+south/field` is a cluster of three nodes at two sites,
//! bridged to one node at a third.

use super::SiteTopology;

const SYNTAX: &str = "write it as in \"north:2+south/field\": `+` joins the sites of a cluster, `/` separates \
                      bridged clusters, and `:2` gives a site two nodes";

impl SiteTopology {
    /// Places the nodes as `text` says. The other sites get none. The first site is the default hub.
    pub(super) fn set_clusters(&mut self, text: &str) -> Result<(), String> {
        self.sites.iter_mut().for_each(|site| site.nodes = 0);
        let (mut rest, mut cluster) = (text.trim_start(), 0);
        loop {
            // A name may itself contain one of the separators.
            let is_whole =
                |after: &str| after.trim_start().chars().next().is_none_or(|next| ":+/".contains(next));
            let named =
                (0..self.sites.len()).filter(|it| rest.strip_prefix(self.name(*it)).is_some_and(is_whole));
            let Some(index) = named.max_by_key(|site| self.name(*site).len()) else {
                let name = rest.split([':', '+', '/']).next().unwrap_or_default().trim();
                return Err(format!("{}; {SYNTAX}", self.unknown_site(name)));
            };
            let (site, after) = (&mut self.sites[index], rest);
            let after = &after[site.name.len()..];
            let (count, after) = after.split_at(after.find(['+', '/']).unwrap_or(after.len()));
            let nodes = count.trim().strip_prefix(':').map_or(Ok(1), |count| count.trim().parse());
            if site.nodes > 0 {
                return Err(format!("{:?} is listed twice; a site belongs to one cluster", site.name));
            }
            site.nodes = nodes
                .ok()
                .filter(|nodes| *nodes > 0)
                .ok_or(format!("{count:?} is no number of nodes; {SYNTAX}"))?;
            (site.cluster, site.can_host) = (cluster, true);
            self.first_listed.get_or_insert(index);
            let Some(separator) = after.chars().next() else { return Ok(()) };
            (rest, cluster) = (after[1..].trim_start(), cluster + usize::from(separator == '/'));
        }
    }

    /// The value of `clusters` for these clusters, each of which lists its sites with their numbers of nodes.
    pub(crate) fn clusters_text(&self, clusters: &[Vec<(usize, u32)>]) -> String {
        let site = |&(site, nodes): &(usize, u32)| match nodes {
            1 => self.name(site).to_owned(),
            _ => format!("{}:{nodes}", self.name(site)),
        };
        Vec::from_iter(clusters.iter().map(|sites| Vec::from_iter(sites.iter().map(site)).join("+")))
            .join("/")
    }
}
