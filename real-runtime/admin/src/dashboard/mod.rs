//! The dashboard's static files. They are embedded in the binary and load no external resources.

/// A file's name, media type and content.
type StaticAsset = (&'static str, &'static str, &'static str);

const HTML: &str = "text/html; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

macro_rules! files {
    ($($name:literal: $media_type:ident,)*) => { &[$(($name, $media_type, include_str!(concat!("assets/", $name))),)*] };
}

const FILES: &[StaticAsset] = files! {
    "index.html": HTML,
    "alerts.js": SCRIPT,
    "api.js": SCRIPT,
    "app.js": SCRIPT,
    "archive/axisform.js": SCRIPT,
    "archive/download.js": SCRIPT,
    "archive/gaps.js": SCRIPT,
    "archive/link.js": SCRIPT,
    "archive/overview.js": SCRIPT,
    "archive/picker.js": SCRIPT,
    "archive/plots.js": SCRIPT,
    "archive/queries.js": SCRIPT,
    "archive/range.js": SCRIPT,
    "archive/reader.js": SCRIPT,
    "archive/series.js": SCRIPT,
    "charts.js": SCRIPT,
    "cluster.js": SCRIPT,
    "csv.js": SCRIPT,
    "dialog.css": STYLE,
    "dialog.js": SCRIPT,
    "dom.js": SCRIPT,
    "drops.js": SCRIPT,
    "fields.js": SCRIPT,
    "header.js": SCRIPT,
    "history.css": STYLE,
    "history.js": SCRIPT,
    "listing.js": SCRIPT,
    "load.js": SCRIPT,
    "login.js": SCRIPT,
    "members.js": SCRIPT,
    "numbers.js": SCRIPT,
    "panels/alerts.js": SCRIPT,
    "panels/bans.js": SCRIPT,
    "panels/bridges.js": SCRIPT,
    "panels/clients.js": SCRIPT,
    "panels/destinations.js": SCRIPT,
    "panels/device.js": SCRIPT,
    "panels/devices.js": SCRIPT,
    "panels/events.js": SCRIPT,
    "panels/history.js": SCRIPT,
    "panels/kick.js": SCRIPT,
    "panels/publish.js": SCRIPT,
    "panels/retained.js": SCRIPT,
    "panels/queued.js": SCRIPT,
    "panels/rules.js": SCRIPT,
    "panels/sessions.js": SCRIPT,
    "panels/settings.js": SCRIPT,
    "panels/shards.js": SCRIPT,
    "panels/silence.js": SCRIPT,
    "panels/subscribers.js": SCRIPT,
    "panels/subscriptions.js": SCRIPT,
    "panels/topics.js": SCRIPT,
    "panels/trace.js": SCRIPT,
    "panels/users.js": SCRIPT,
    "panels/values.js": SCRIPT,
    "plot/axis.js": SCRIPT,
    "plot/captions.js": SCRIPT,
    "plot/line.js": SCRIPT,
    "plot/paint.js": SCRIPT,
    "plot/timeplot.js": SCRIPT,
    "problems.js": SCRIPT,
    "refusals.js": SCRIPT,
    "ring.js": SCRIPT,
    "status.js": SCRIPT,
    "style.css": STYLE,
    "tables.js": SCRIPT,
    "tabs.js": SCRIPT,
    "toolbar.js": SCRIPT,
    "topics/details.js": SCRIPT,
    "topics/plot.js": SCRIPT,
    "topics/samples.js": SCRIPT,
    "topics/selection.js": SCRIPT,
    "topics/tree.js": SCRIPT,
    "topics/values.js": SCRIPT,
    "vendor/uplot/LICENSE": TEXT,
    "vendor/uplot/uPlot.esm.js": SCRIPT,
    "vendor/uplot/uPlot.min.css": STYLE,
    "views.css": STYLE,
};

/// Returns the media type and content for a request path such as `/page/style.css`. `/` maps to
/// `index.html`.
pub fn asset(path: &str) -> Option<(&'static str, &'static str)> {
    let requested = if path == "/" { "index.html" } else { path.strip_prefix("/page/")? };
    FILES.iter().find(|(name, ..)| *name == requested).map(|(_, media_type, content)| (*media_type, *content))
}

#[cfg(test)]
mod tests {
    use super::{FILES, asset};
    use std::collections::BTreeSet;
    use std::path::Path;

    #[test]
    fn every_file_of_the_page_is_served() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/dashboard/assets");
        let mut on_disk = BTreeSet::new();
        for prefix in ["", "archive/", "panels/", "plot/", "topics/", "vendor/uplot/"] {
            for file in std::fs::read_dir(dir.join(prefix)).expect("the directory exists") {
                let name = file.expect("readable").file_name().into_string().expect("a UTF-8 name");
                on_disk.insert(format!("{prefix}{name}"));
            }
        }
        on_disk.retain(|name| dir.join(name).is_file() && !name.ends_with(".d.ts"));
        assert_eq!(FILES.iter().map(|(name, ..)| (*name).to_owned()).collect::<BTreeSet<_>>(), on_disk);
        assert!(asset("/").is_some_and(|(_, page)| page.contains("<html")) && asset("/page/../x").is_none());
    }
}
