//! The page that explains a failure, as a browser shows it.

use chaos_scenarios::check::case::Case;
use chaos_scenarios::check::trial;
use chaos_scenarios::explain::report::Report;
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
use tests::installed::{runs, skip};
use tests::process::Process;

/// How long a browser may take to start, draw and end.
const LIMIT: Duration = Duration::from_secs(60);
/// The red of what is broken, in the page's style for light surroundings.
const BAD: [u8; 3] = [0xc3, 0x14, 0x1c];

#[test]
fn a_browser_draws_what_went_wrong() {
    if !runs("chromium", &["--version"]) {
        skip("there is no Chromium to look at a page with");
        return;
    }
    let folder = tempdir().expect("there is room for a folder");
    let page = folder.path().join("timeline.html");
    let (text, verdict) = a_page();
    fs::write(&page, text).expect("it can be written");
    let dom = browse(folder.path(), &page, "--dump-dom").join("\n");
    let root = dom.lines().find(|line| line.contains("<html")).expect("it is a page");
    assert!(root.contains(r#"data-state="drawn""#), "{root}");
    assert!(root.contains(r#"data-violations="1""#) && !root.contains(r#"data-arrows="0""#), "{root}");
    assert!(dom.contains(&verdict), "{verdict:?} is not on the page");
    let picture = folder.path().join("page.png");
    browse(folder.path(), &page, &format!("--screenshot={}", picture.display()));
    let bad = count(&picture, BAD);
    assert!(bad > 2_000, "only {bad} pixels show where it broke");
}

/// The explanation of what a planted mistake leads to, and its verdict.
fn a_page() -> (String, String) {
    let story = families::find("qos2-replay").expect("it is told");
    let seeds = (0..100).map(|seed| Case::of(story, seed, SeededBug::EarlyAcknowledgement));
    let small = seeds.into_iter().find_map(|case| shrink::shrink(&case, 2, &|_, _| {}));
    let shrink::Shrunk { case, .. } = small.expect("a hundred seeds are enough for so grave a mistake");
    let outcome = case.perform(RunOptions { events: true, ..RunOptions::default() });
    let judged = trial::judge(case.story, &case.scenario, &outcome);
    let (scenario, replay) = (&case.scenario, "chaos replay </script>");
    let verdict = format!("{} is broken", judged.finding().expect("it breaks a promise").name);
    let report = Report { scenario, outcome: &outcome, trial: &judged, reduced: None, replay, commit: None };
    (report.page(), verdict)
}

/// Has the browser do something with the page; what it prints.
fn browse(folder: &Path, page: &Path, what: &str) -> Vec<String> {
    let mut command = Command::new("chromium");
    // Root may not have its sandbox, and the page is our own.
    command.args([
        "--headless",
        "--no-sandbox",
        "--disable-gpu",
        "--hide-scrollbars",
        "--window-size=1500,950",
    ]);
    command.arg(format!("--user-data-dir={}", folder.join("profile").display()));
    command.arg(what).arg(format!("file://{}", page.display()));
    let finished = Process::start("chromium", &mut command).finish(LIMIT);
    assert!(finished.status.success(), "{}", finished.status);
    finished.lines
}

/// How many pixels of a picture have this colour.
fn count(picture: &Path, colour: [u8; 3]) -> usize {
    let file = BufReader::new(File::open(picture).expect("the browser wrote it"));
    let mut reader = png::Decoder::new(file).read_info().expect("it is a picture");
    let mut pixels = vec![0; reader.output_buffer_size().expect("it is no giant")];
    let info = reader.next_frame(&mut pixels).expect("it is whole");
    let size = info.color_type.samples();
    pixels[..info.buffer_size()].chunks(size).filter(|pixel| pixel[..3] == colour).count()
}
