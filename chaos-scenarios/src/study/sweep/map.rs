//! Draws the sites of each point of a sweep, with the load of the links between them.

use super::results::{RunSource, SweepResults, SweepRun};
use crate::study::experiment::SiteTraffic;
use crate::study::experiment::format::short;
use quorate_common::svg::{Svg, rounded};
use std::collections::{BTreeMap, BTreeSet};
use std::f64::consts::TAU;

const PANELS_MAX: usize = 64;
/// The size of a panel, and the margin around its sites, in SVG units.
const WIDTH: f64 = 380.0;
const HEIGHT: f64 = 330.0;
const MARGIN: f64 = 56.0;
const LEGEND_HEIGHT: f64 = 56.0;
const LINE_WIDTH_MAX: f64 = 14.0;
/// A line passes a site at no less than this distance.
const CLEARANCE: f64 = 10.0;
/// Only so many links of a panel get a label.
const LABELS_MAX: usize = 8;
/// The nearest sites are drawn this far apart, relative to the farthest.
const DISTANCE_MIN: f64 = 0.3;
const LAYOUT_ROUNDS: usize = 300;
const PURPOSES: [(&str, &str); 3] =
    [("data", "#0072b2"), ("subscriptions", "#e69f00"), ("upkeep", "#b4bac1")];
const CENTRED: &str = "text-anchor=\"middle\"";
/// Keeps text legible on top of lines.
const HALO: &str = "stroke=\"#fff\" stroke-width=\"4\" stroke-linejoin=\"round\" paint-order=\"stroke\"";

type MapPosition = (f64, f64);

impl SweepResults {
    /// A panel for each point and source, which shows its first seed. All panels share the scale of the lines.
    pub(crate) fn map(&self) -> Result<String, String> {
        let mut seen = BTreeSet::new();
        let mut panels = self.runs_with_traffic()?;
        panels.retain(|(run, _)| seen.insert((run.point, run.source)));
        if panels.len() > PANELS_MAX {
            return Err(format!("a map has at most {PANELS_MAX} panels; vary fewer values"));
        }
        let totals = panels.iter().flat_map(|(_, traffic)| loads(traffic).into_values().map(total));
        let highest = totals.fold(f64::MIN_POSITIVE, f64::max);
        let columns =
            if panels.len().is_multiple_of(4) && panels.len() > 4 { 4 } else { panels.len().min(3) };
        let bottom = panels.len().div_ceil(columns) as f64 * HEIGHT;
        let mut svg = Svg::file(columns.max(2) as f64 * WIDTH, bottom + LEGEND_HEIGHT, 13);
        for (index, (run, traffic)) in panels.into_iter().enumerate() {
            let corner = ((index % columns) as f64 * WIDTH, (index / columns) as f64 * HEIGHT);
            svg.text(
                corner.0 + WIDTH / 2.0,
                corner.1 + 20.0,
                &format!("{CENTRED} font-weight=\"600\""),
                &self.title(run),
            );
            draw_panel(&mut svg, traffic, corner, highest);
        }
        for (index, (name, colour)) in PURPOSES.into_iter().enumerate() {
            let x = 20.0 + index as f64 * 130.0;
            svg.rect(x, bottom + 10.0, 24.0, 8.0, &format!("fill=\"{colour}\""));
            svg.text(x + 30.0, bottom + 18.0, "", name);
        }
        let note = "Widths and numbers are kB/s, both directions together, in the first seed. Distances follow the delays.";
        svg.text(410, bottom + 18.0, "", "#1: a site's node; a white site has none");
        svg.text(20, bottom + 42.0, "", note);
        Ok(svg.finish())
    }

    fn title(&self, run: &SweepRun) -> String {
        let others = self.axes.iter().filter(|key| *key != "architecture");
        let mut parts = vec![self.value(run.point, "architecture").to_owned()];
        parts.extend(others.map(|key| format!("{key} = {}", self.value(run.point, key))));
        parts.extend((run.source == RunSource::Real).then(|| "real".to_owned()));
        parts.join(", ")
    }
}

/// The load of each pair of sites, by purpose.
fn loads(traffic: &SiteTraffic) -> BTreeMap<(usize, usize), [f64; 3]> {
    let mut loads: BTreeMap<_, [f64; 3]> = BTreeMap::new();
    for link in &traffic.links {
        let load = loads.entry((link.from.min(link.to), link.from.max(link.to))).or_default();
        *load = std::array::from_fn(|purpose| load[purpose] + link.kb_per_s[purpose]);
    }
    loads
}

fn total(load: [f64; 3]) -> f64 {
    load.iter().sum()
}

fn draw_panel(svg: &mut Svg, traffic: &SiteTraffic, (left, top): MapPosition, highest: f64) {
    let scale = |(x, y): MapPosition| {
        (left + MARGIN + x * (WIDTH - 2.0 * MARGIN), top + MARGIN + 8.0 + y * (HEIGHT - 2.0 * MARGIN))
    };
    let positions: Vec<MapPosition> = lay_out(traffic).into_iter().map(scale).collect();
    let mut loads: Vec<_> = loads(traffic).into_iter().filter(|(_, load)| total(*load) > 0.0).collect();
    loads.sort_by(|one, other| total(one.1).total_cmp(&total(other.1)));
    for &((one, other), load) in &loads {
        let width = (LINE_WIDTH_MAX * total(load) / highest).max(0.7);
        // Each purpose is drawn on top of the wider line of the next.
        for (index, (_, colour)) in PURPOSES.iter().enumerate().rev().filter(|(index, _)| load[*index] > 0.0)
        {
            let width = width * load[..=index].iter().sum::<f64>() / total(load);
            let [(x1, y1), (x, y), (x2, y2)] =
                arc(&positions, one, other).map(|(x, y)| (rounded(x), rounded(y)));
            svg.path(
                &format!("M{x1} {y1}Q{x} {y} {x2} {y2}"),
                &format!("fill=\"none\" stroke=\"{colour}\" stroke-width=\"{width:.2}\""),
            );
        }
    }
    let mut labels = LabelPlacer { taken: positions.iter().map(|at| (*at, (18.0, 18.0))).collect() };
    let centre = (left + WIDTH / 2.0, top + HEIGHT / 2.0);
    for (site, &(x, y)) in traffic.sites.iter().zip(&positions) {
        let (label, fill) = match site.nodes[..] {
            [] => (site.name.clone(), "#fff"),
            [node] => (format!("{} #{node}", site.name), "#1a1d21"),
            [first, .., last] => (format!("{} #{first}–{last}", site.name), "#1a1d21"),
        };
        svg.rect(x - 7.0, y - 7.0, 14.0, 14.0, &format!("rx=\"7\" fill=\"{fill}\" stroke=\"#1a1d21\""));
        // The sides that face away from the centre come first, because they have the fewest lines.
        let (dx, dy) =
            ((text_size(&label).0 / 2.0 + 10.0).copysign(x - centre.0), 17_f64.copysign(y - centre.1));
        let sides = [(x, y + dy), (x + dx, y), (x + dx / 2.0, y + dy), (x, y - dy), (x - dx, y)];
        let at = labels.free_position(&label, sides).unwrap_or(sides[0]);
        labels.draw(svg, at, &label);
    }
    let busiest = loads.last().map_or(0.0, |(_, load)| total(*load));
    for ((one, other), load) in
        loads.iter().rev().take(LABELS_MAX).filter(|(_, load)| total(*load) >= busiest / 20.0)
    {
        let (label, [from, control, to]) = (short(total(*load)), arc(&positions, *one, *other));
        // Off the middle first, where the diagonals of a symmetric layout cross.
        let along = [0.42, 0.58, 0.3, 0.7, 0.5]
            .map(|share| between(between(from, control, share), between(control, to, share), share));
        if let Some(at) = labels.free_position(&label, along) {
            labels.draw(svg, at, &label);
        }
    }
}

/// The ends and the control point of the curve between two sites. It is straight unless a third site is in its way.
fn arc(positions: &[MapPosition], one: usize, other: usize) -> [MapPosition; 3] {
    let (from, to) = (positions[one], positions[other]);
    let (dx, dy) = (to.0 - from.0, to.1 - from.1);
    let is_in_the_way = |(x, y): &MapPosition| {
        let share = ((x - from.0) * dx + (y - from.1) * dy) / (dx * dx + dy * dy);
        let nearest = between(from, to, share);
        (0.02..0.98).contains(&share) && (x - nearest.0).hypot(y - nearest.1) < CLEARANCE
    };
    let (middle, bend) =
        (between(from, to, 0.5), if positions.iter().any(is_in_the_way) { 0.3 } else { 0.0 });
    [from, (middle.0 + dy * bend, middle.1 - dx * bend), to]
}

fn between(from: MapPosition, to: MapPosition, share: f64) -> MapPosition {
    (from.0 + (to.0 - from.0) * share, from.1 + (to.1 - from.1) * share)
}

/// Keeps the labels of a panel off each other, and off the sites.
struct LabelPlacer {
    /// The centre and the size of each occupied rectangle.
    taken: Vec<(MapPosition, (f64, f64))>,
}

impl LabelPlacer {
    fn free_position(&self, text: &str, candidates: [MapPosition; 5]) -> Option<MapPosition> {
        let (width, height) = text_size(text);
        candidates.into_iter().find(|(x, y)| {
            self.taken.iter().all(|(at, size)| {
                2.0 * (x - at.0).abs() >= width + size.0 || 2.0 * (y - at.1).abs() >= height + size.1
            })
        })
    }

    fn draw(&mut self, svg: &mut Svg, (x, y): MapPosition, text: &str) {
        self.taken.push(((x, y), text_size(text)));
        svg.text(rounded(x), rounded(y + 4.0), &format!("{CENTRED} {HALO} font-size=\"12\""), text);
    }
}

/// The approximate width and height of a label.
fn text_size(text: &str) -> (f64, f64) {
    (text.chars().count() as f64 * 7.0 + 2.0, 14.0)
}

/// Positions from 0 to 1 whose distances grow with the delays, by stress majorization from a circle.
fn lay_out(traffic: &SiteTraffic) -> Vec<MapPosition> {
    let count = traffic.sites.len();
    let longest = traffic.links.iter().map(|link| link.delay_ms).max().unwrap_or(0).max(1) as f64;
    let angle = |site: usize| TAU * site as f64 / count as f64;
    let mut positions: Vec<MapPosition> =
        (0..count).map(|site| (angle(site).sin(), -angle(site).cos())).collect();
    for _ in 0..LAYOUT_ROUNDS {
        let mut next = vec![(0.0, 0.0); count];
        for link in &traffic.links {
            let wanted = DISTANCE_MIN + (1.0 - DISTANCE_MIN) * link.delay_ms as f64 / longest;
            let (dx, dy) = (
                positions[link.from].0 - positions[link.to].0,
                positions[link.from].1 - positions[link.to].1,
            );
            let factor = wanted / dx.hypot(dy).max(1e-9) / count as f64;
            next[link.from] = (next[link.from].0 + dx * factor, next[link.from].1 + dy * factor);
        }
        positions = next;
    }
    let bounds = |of: fn(&MapPosition) -> f64| {
        let values = || positions.iter().map(of);
        (values().fold(f64::INFINITY, f64::min), values().fold(f64::NEG_INFINITY, f64::max))
    };
    let ((left, right), (top, bottom)) = (bounds(|it| it.0), bounds(|it| it.1));
    let size = (right - left).max(bottom - top).max(1e-9);
    positions
        .iter()
        .map(|(x, y)| (0.5 + (x - left.midpoint(right)) / size, 0.5 + (y - top.midpoint(bottom)) / size))
        .collect()
}
