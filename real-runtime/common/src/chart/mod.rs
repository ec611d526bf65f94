//! Renders the charts of `quorate bench`, `chaos compare` and the report as SVG. All text is escaped.

mod axis;
mod panel;

pub use axis::Axis;
pub use panel::{Panel, Point, Series, SeriesShape};

use crate::svg::{Svg, rounded};
use panel::{MUTED_STYLE, PlotArea};

/// The lengths in this module are in SVG units.
const SLIDE_SIZE: (f64, f64) = (1_000.0, 440.0);
const HTML_PLOT_WIDTH: f64 = 700.0;
const PLOT_HEIGHT: f64 = 240.0;
const ROW_HEIGHT: f64 = 22.0;
/// The width of an entry of the legend, without its name.
const LEGEND_ENTRY_WIDTH: f64 = 52.0;

/// Where a chart is displayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DisplayMedium {
    /// A file with a white background, which grows with its grid of panels.
    File,
    /// A file with one row of panels, in the proportions of a slide without its heading and caption.
    Slide,
    /// Inside an HTML page, in the page's text colour.
    Html,
}

impl DisplayMedium {
    fn font_size(self) -> u32 {
        if self == DisplayMedium::Slide { 16 } else { 13 }
    }

    /// An upper estimate of the width of `text`.
    fn text_width(self, text: &str) -> f64 {
        text.chars().count() as f64 * 0.58 * f64::from(self.font_size())
    }
}

/// Renders `panels` above one legend for all of them, and above `caption`, which may be empty.
pub fn svg(panels: &[Panel], caption: &str, medium: DisplayMedium) -> String {
    let columns = match (medium, panels.len()) {
        (DisplayMedium::Slide, count) => count.max(1),
        (_, 4) => 2,
        (_, count) => count.clamp(1, 3),
    };
    let largest = |length: &dyn Fn(&Panel) -> f64| panels.iter().map(length).fold(0.0, f64::max);
    let left_margin = |column| {
        let in_column = panels.iter().skip(column).step_by(columns);
        in_column.map(|panel| panel.left_margin(medium)).fold(0.0, f64::max)
    };
    let lefts: Vec<f64> = (0..columns).map(left_margin).collect();
    let (top, right, bottom) =
        (largest(&Panel::top_margin), largest(&Panel::right_margin), largest(&Panel::bottom_margin));
    let margins = lefts.iter().sum::<f64>() + right * columns as f64;
    let width = match medium {
        DisplayMedium::File => largest(&|panel| panel.width_min(medium)),
        DisplayMedium::Slide => (SLIDE_SIZE.0 - margins) / columns as f64,
        DisplayMedium::Html => HTML_PLOT_WIDTH,
    };
    let total_width = margins + width * columns as f64;
    let legend = legend_rows(panels, total_width, medium);
    let footer = ROW_HEIGHT * (legend.len() + caption.lines().count()) as f64 + 4.0;
    let height =
        if medium == DisplayMedium::Slide { SLIDE_SIZE.1 - top - bottom - footer } else { PLOT_HEIGHT };
    let row_height = top + height + bottom;
    let grid_height = panels.len().div_ceil(columns) as f64 * row_height;

    let mut svg = if medium == DisplayMedium::Html {
        let titles =
            Vec::from_iter(panels.iter().map(|panel| format!("{} by {}", panel.title, panel.x.label)));
        Svg::inline(total_width, grid_height + footer, medium.font_size(), &titles.join("; "))
    } else {
        Svg::file(total_width, grid_height + footer, medium.font_size())
    };
    for (index, panel) in panels.iter().enumerate() {
        let (column, row) = (index % columns, (index / columns) as f64);
        let left = lefts[..=column].iter().sum::<f64>() + column as f64 * (width + right);
        panel.draw(&mut svg, PlotArea { left, top: row * row_height + top, width, height }, top, medium);
    }
    let mut y = grid_height + ROW_HEIGHT / 2.0;
    for (row_width, row) in legend {
        let mut x = (total_width - row_width) / 2.0 + 8.0;
        for series in row {
            series.draw_sample(&mut svg, x, y, medium);
            svg.text(rounded(x + 36.0), rounded(y + 5.0), "", &series.name);
            x += LEGEND_ENTRY_WIDTH + medium.text_width(&series.name);
        }
        y += ROW_HEIGHT;
    }
    for line in caption.lines() {
        let style = format!("text-anchor=\"middle\" font-size=\"11\" {MUTED_STYLE}");
        svg.text(rounded(total_width / 2.0), rounded(y + 5.0), &style, line);
        y += ROW_HEIGHT;
    }
    svg.finish()
}

/// The width and the entries of each row of the legend. Bars have no entry, because their axis names them.
fn legend_rows(panels: &[Panel], width_max: f64, medium: DisplayMedium) -> Vec<(f64, Vec<&Series>)> {
    let mut rows: Vec<(f64, Vec<&Series>)> = Vec::new();
    for series in
        panels.iter().filter(|panel| panel.shape != SeriesShape::Bars).flat_map(|panel| &panel.series)
    {
        if rows.iter().flat_map(|(_, row)| row).any(|known| known.name == series.name) {
            continue;
        }
        let width = LEGEND_ENTRY_WIDTH + medium.text_width(&series.name);
        match rows.last_mut() {
            Some((row_width, row)) if *row_width + width <= width_max => {
                *row_width += width;
                row.push(series);
            }
            _ => rows.push((width, vec![series])),
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::{Axis, DisplayMedium, Panel, Point, Series, SeriesShape, svg};
    use crate::svg::escape;

    #[test]
    fn lines_are_drawn_and_names_are_escaped() {
        let axis = || Axis::from_zero("<i>", 10.0, |tick| tick.to_string());
        let line = |name, points: &[(f64, f64)]| Series {
            points: points.iter().map(|&(x, y)| Point::new(x, y)).collect(),
            ..Series::new(name, "red")
        };
        let name = "<b>&\"'";
        let series =
            vec![line(name, &[(0.0, 0.0), (10.0, 10.0)]), line(name, &[(5.0, 99.0)]), line("b", &[])];
        let panel = Panel {
            title: name.to_owned(),
            x: axis(),
            y: axis(),
            shape: SeriesShape::Lines,
            series,
            event: None,
        };
        let svg = svg(&[panel], "", DisplayMedium::Html);
        assert!(svg.contains("points=\"54.0,276.0 754.0,36.0\""), "{svg}");
        // A point outside the range of an axis is clamped.
        assert!(svg.contains("points=\"404.0,36.0\""), "{svg}");
        let texts = svg.matches(&format!(">{}<", escape(name))).count();
        assert_eq!(texts, 2, "the title, and one legend entry for each name: {svg}");
        assert!(svg.contains(">b</text>") && !svg.contains("<b>") && !svg.contains("<i>"), "{svg}");
    }
}
