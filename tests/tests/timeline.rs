//! Renders the timeline of a failure in a real browser.

use chaos_scenarios::check::case::SimCase;
use chaos_scenarios::check::trial;
use chaos_scenarios::explain::report::FailureReport;
use chaos_scenarios::explain::shrink;
use chaos_scenarios::generate::families;
use chaos_scenarios::generate::seeded_bugs::SeededBug;
use sim::RunOptions;
use std::fs::{self, File};
use std::io::BufReader;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tempfile::tempdir;
use tests::Process;
use tests::installed::are_installed;

/// The timeout for a browser to start, render and exit.
const BROWSER_TIMEOUT: Duration = Duration::from_secs(60);
/// The colour of a violation in the page's light theme.
const VIOLATION_COLOUR: [u8; 3] = [0xc3, 0x14, 0x1c];

#[test]
fn a_browser_renders_the_violation() {
    if !are_installed(&["chromium"]) {
        return;
    }
    let folder = tempdir().expect("a temporary directory can be created");
    let page = folder.path().join("timeline.html");
    let (text, verdict) = failure_page();
    fs::write(&page, text).expect("the file is writable");
    let dom = browse(folder.path(), &page, "--dump-dom").join("\n");
    let root = dom.lines().find(|line| line.contains("<html")).expect("the page has an html element");
    assert!(root.contains(r#"data-state="drawn""#), "{root}");
    assert!(root.contains(r#"data-violations="1""#) && !root.contains(r#"data-arrows="0""#), "{root}");
    assert!(dom.contains(&verdict), "{verdict:?} is not on the page");
    let picture = folder.path().join("page.png");
    browse(folder.path(), &page, &format!("--screenshot={}", picture.display()));
    let bad = count(&picture, VIOLATION_COLOUR);
    assert!(bad > 2_000, "only {bad} pixels mark the violation");
}

/// The timeline page of a run that fails with a seeded bug, and its verdict.
fn failure_page() -> (String, String) {
    let family = families::find("qos2-replay").expect("the scenario exists");
    let seeds = (0..100).map(|seed| SimCase::of(family, seed, SeededBug::EarlyAcknowledgement));
    let small = seeds.into_iter().find_map(|case| shrink::shrink(&case, 2, &|_, _| {}, &|| true));
    let shrink::ShrinkResult { case, .. } = small.expect("one of 100 seeds detects this bug");
    let outcome = case.perform(RunOptions { events: true, ..RunOptions::default() });
    let judged = trial::judge(case.family, &case.scenario, &outcome);
    let (scenario, replay) = (&case.scenario, "chaos replay </script>");
    let verdict = format!("{} is violated", judged.finding().expect("the run violates an invariant").name);
    let report =
        FailureReport { scenario, outcome: &outcome, trial: &judged, reduced: None, replay, commit: None };
    (report.page(None), verdict)
}

/// Runs the browser on the page with the option `option`, and returns its output.
fn browse(folder: &Path, page: &Path, option: &str) -> Vec<String> {
    let mut command = Command::new("chromium");
    // Chromium's sandbox does not work as root, and the page is trusted.
    command.args([
        "--headless",
        "--no-sandbox",
        "--disable-gpu",
        "--hide-scrollbars",
        "--window-size=1500,950",
    ]);
    command.arg(format!("--user-data-dir={}", folder.join("profile").display()));
    command.arg(option).arg(format!("file://{}", page.display()));
    Process::start(&mut command).with_timeout(BROWSER_TIMEOUT).finish().assert_success().lines
}

/// The number of pixels with this colour in a PNG file.
fn count(picture: &Path, colour: [u8; 3]) -> usize {
    let file = BufReader::new(File::open(picture).expect("the browser wrote the screenshot"));
    let mut reader = png::Decoder::new(file).read_info().expect("the screenshot is a PNG");
    let mut pixels = vec![0; reader.output_buffer_size().expect("the screenshot fits in memory")];
    let info = reader.next_frame(&mut pixels).expect("the screenshot is complete");
    let size = info.color_type.samples();
    pixels[..info.buffer_size()].chunks(size).filter(|pixel| pixel[..3] == colour).count()
}
