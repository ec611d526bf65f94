//! Writes the SVG elements of charts and maps. The caller chooses the layout.
//!
//! Text is escaped. A `style` is a list of attributes, and is written as it is.

use std::fmt::Display;

/// The colour of text on a white background.
pub const TEXT_COLOUR: &str = "#1a1d21";

/// An image, to which elements are added from back to front.
#[derive(Debug)]
pub struct Svg(String);

impl Svg {
    /// Starts a standalone file with a white background.
    pub fn file(width: f64, height: f64, font_size: u32) -> Self {
        Svg(format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" {} fill=\"{TEXT_COLOUR}\">\n\
             <rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n",
            size_and_font(width, height, font_size)
        ))
    }

    /// Starts an image inside an HTML page, in the page's text colour. Screen readers announce `title`.
    pub(crate) fn inline(width: f64, height: f64, font_size: u32, title: &str) -> Self {
        let (common, title) = (size_and_font(width, height, font_size), escape(title));
        Svg(format!("<svg {common} fill=\"currentColor\" role=\"img\" aria-label=\"{title}\">\n"))
    }

    /// Adds text, and ends the line of the source. Round computed coordinates with [`rounded`].
    pub fn text(&mut self, x: impl Display, y: impl Display, style: &str, text: &str) {
        let space = if style.is_empty() { "" } else { " " };
        self.0 += &format!("<text x=\"{x}\" y=\"{y}\"{space}{style}>{}</text>\n", escape(text));
    }

    /// Adds a path with `commands` such as `M0 0h10`.
    pub fn path(&mut self, commands: &str, style: &str) {
        self.0 += &format!("<path d=\"{commands}\" {style}/>");
    }

    /// Adds a line through `points`, and ends the line of the source.
    pub fn polyline(&mut self, points: &[(f64, f64)], style: &str) {
        let points: Vec<String> = points.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
        self.0 += &format!("<polyline points=\"{}\" fill=\"none\" {style}/>\n", points.join(" "));
    }

    pub fn rect(&mut self, x: f64, y: f64, width: f64, height: f64, style: &str) {
        self.0 +=
            &format!("<rect x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\" {style}/>");
    }

    /// Adds a circle, and ends the line of the source.
    pub fn circle(&mut self, x: f64, y: f64, radius: f64, style: &str) {
        self.0 += &format!("<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"{radius}\" {style}/>\n");
    }

    /// Returns the source of the image.
    pub fn finish(self) -> String {
        self.0 + "</svg>\n"
    }
}

/// Formats a coordinate with one decimal place.
pub fn rounded(coordinate: f64) -> String {
    format!("{coordinate:.1}")
}

/// The style of a thin, solid line.
pub fn stroke(colour: &str) -> String {
    format!("stroke=\"{colour}\"")
}

/// Escapes `text` for HTML and SVG, in elements and in attributes.
pub fn escape(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    text.replace('"', "&quot;").replace('\'', "&#39;")
}

fn size_and_font(width: f64, height: f64, font_size: u32) -> String {
    let font = format!("font-family=\"system-ui, sans-serif\" font-size=\"{font_size}\"");
    format!("viewBox=\"0 0 {width:.0} {height:.0}\" {font}")
}
