//! Verifies that result files are the parts of one campaign, and combines them.

use crate::run::campaign::Summary;
use crate::run::campaign::manifest::{CampaignManifest, CampaignPart, SEEDED_BUG_KEY};
use crate::run::campaign::result_file::{Provenance, ResultFile};
use crate::run::engines::Engine;
use crate::run::report::RunOrigin;
use quorate_common::escape::shell_word;
use std::path::Path;

/// The maximum number of parts in a campaign.
const PARTS_MAX: usize = 1_000_000;
/// The maximum number of lines in a list of problems.
const LINES_MAX: usize = 100;

/// The name of a file, and some of its content.
type NamedFile<'a, T> = (&'a str, &'a T);

/// Combines the result files with these names. With `partial`, parts may be missing or interrupted.
///
/// # Errors
/// If a file is unusable, or the files are not the parts of one campaign.
pub(crate) fn merge(names: &[String], partial: bool) -> Result<(RunOrigin, Summary), String> {
    let files = load(names)?;
    let recorded: Vec<NamedFile<Provenance>> =
        files.iter().map(|(name, file)| (*name, &file.provenance)).collect();
    let failures = files.iter().map(|(_, file)| file.summary.failures.len()).sum();
    let origin = verify(partial, &recorded, failures)?;
    let mut total = Summary::default();
    for (_, file) in files {
        total.join(file.summary);
    }
    Ok((origin, total))
}

/// Loads all files. The error names every file that is unusable.
fn load(names: &[String]) -> Result<Vec<(&str, ResultFile)>, String> {
    let (mut files, mut problems) = (Vec::new(), Vec::new());
    for name in names {
        match ResultFile::load(Path::new(name)) {
            Ok(file) => files.push((name.as_str(), file)),
            Err(cause) => problems.push(format!("{name} {cause}")),
        }
    }
    let advice = "Copy these files again, or leave them out: `chaos merge` then names the parts to repeat";
    refuse_if_any("cannot load all files", &problems, advice).map(|()| files)
}

/// Verifies the build, the parameters and the part numbers. `failures` counts the failed runs.
pub(crate) fn verify(
    partial: bool,
    files: &[NamedFile<Provenance>],
    failures: usize,
) -> Result<RunOrigin, String> {
    let manifest = common_manifest(files)?;
    let parts: Vec<NamedFile<CampaignPart>> =
        files.iter().flat_map(|(name, file)| file.parts.iter().map(|part| (*name, part))).collect();
    let unfinished = unfinished_parts(manifest, &parts)?;
    let campaign = format!("`{}`, build {}", manifest.command(&[]), manifest.build);
    let notes = vec![match (unfinished.len(), partial) {
        (0, _) => format!("verified: all {} parts of {campaign}", parts.len()),
        (_, true) => format!("incomplete: {campaign}{}", list(&unfinished)),
        (_, false) => {
            return Err(format!(
                "the campaign is incomplete{}\nRun these commands with build {} of chaos, and merge again. \
                 --partial reports the runs so far, of which {failures} failed",
                list(&unfinished),
                manifest.build
            ));
        }
    }];
    let bug_option =
        manifest.option(SEEDED_BUG_KEY).map(|name| format!(" --seeded-bug {}", shell_word(name)));
    let parts = parts.into_iter().map(|(_, part)| part.clone()).collect();
    Ok(RunOrigin {
        engine: engine(manifest)?,
        is_complete: unfinished.is_empty(),
        bug_option: bug_option.unwrap_or_default() + manifest.option("strict").map_or("", |_| " --strict"),
        provenance: Some(Provenance { manifest: manifest.clone(), parts }),
        notes,
    })
}

/// The manifest that all files share.
fn common_manifest<'a>(files: &[NamedFile<'a, Provenance>]) -> Result<&'a CampaignManifest, String> {
    let (first, Provenance { manifest, .. }) = files[0];
    let (mut builds, mut parameters) = (Vec::new(), Vec::new());
    for (name, file) in &files[1..] {
        let line = |difference: String| format!("{first} and {name} have {difference}");
        builds.extend(manifest.build_difference(&file.manifest).map(line));
        parameters.extend(manifest.parameter_differences(&file.manifest).into_iter().map(line));
    }
    refuse_if_any(
        "the parts come from different builds",
        &builds,
        "Run all parts with copies of one executable",
    )?;
    let advice = "Run all parts with the same options, and merge each campaign separately";
    refuse_if_any("the parts have different parameters", &parameters, advice)?;
    Ok(manifest)
}

/// The engine of the parts.
fn engine(manifest: &CampaignManifest) -> Result<Engine, String> {
    let name = manifest.option("engine").unwrap_or(Engine::Des.name());
    let engine = Engine::ALL.into_iter().find(|engine| engine.name() == name);
    engine.ok_or_else(|| {
        format!("the parts ran on the unknown engine {name}; merge with the chaos that ran them")
    })
}

/// Describes each missing or interrupted part, with the command that produces it.
///
/// # Errors
/// If two parts overlap.
fn unfinished_parts(
    manifest: &CampaignManifest,
    parts: &[NamedFile<CampaignPart>],
) -> Result<Vec<String>, String> {
    // Parts may come from different splits: 2/4 and 4/4 together are 2/2. Compare them in a split by the
    // least common multiple of their counts, in which each given part is a set of whole parts.
    let count = parts.iter().try_fold(1, |count: usize, (_, part)| {
        (count / gcd(count, part.count)).checked_mul(part.count).filter(|count| *count <= PARTS_MAX)
    });
    let count = count.ok_or_else(|| {
        format!(
            "the files split the campaign into more than {PARTS_MAX} parts; use one smaller N in --shard I/N"
        )
    })?;
    let mut owners: Vec<Option<NamedFile<CampaignPart>>> = vec![None; count];
    let mut overlaps = Vec::new();
    for &(name, part) in parts {
        let slots = (part.index - 1..count).step_by(part.count);
        match slots.clone().find_map(|slot| owners[slot]) {
            Some((other_name, other)) if other.count == part.count => {
                overlaps.push(format!("part {part} is in both {other_name} and {name}"));
            }
            Some((other_name, other)) => {
                overlaps.push(format!("part {other} in {other_name} overlaps part {part} in {name}"));
            }
            None => slots.for_each(|slot| owners[slot] = Some((name, part))),
        }
    }
    refuse_if_any("some runs would be counted twice", &overlaps, "Leave out one file of each pair")?;

    let command = |part: &str, file: String, resume_options: &[String]| {
        let output = ["--shard".to_owned(), part.to_owned(), "--json".to_owned(), file];
        manifest.command(&[resume_options, &output].concat())
    };
    let interrupted = parts.iter().filter(|(_, part)| part.interrupted).map(|&(name, part)| {
        // Suggest a rerun only for a file with one part. It would overwrite the other parts of a merged file.
        match parts.iter().filter(|(other, _)| *other == name).count() {
            1 => {
                let command = command(&part.to_string(), name.to_owned(), &part.resume_options);
                format!("part {part} was interrupted: {command}")
            }
            _ => format!("part {part} was interrupted: merge the original files instead of {name}"),
        }
    });
    let missing = (1..=count).filter(|index| owners[index - 1].is_none()).map(|index| {
        let part = format!("{index}/{count}");
        format!("part {part} is missing: {}", command(&part, file_name(parts[0], index, count), &[]))
    });
    Ok(interrupted.chain(missing).collect())
}

/// A file name for part `index` of `count`, modelled on the name of another part. It is not the
/// name of an existing file.
fn file_name((name, part): NamedFile<CampaignPart>, index: usize, count: usize) -> String {
    let similar = name
        .strip_suffix(&format!("{}.json", part.index))
        .filter(|prefix| !prefix.ends_with(|c: char| c.is_ascii_digit()))
        .map(|prefix| format!("{prefix}{index}.json"));
    let sibling = |file: String| Path::new(name).with_file_name(file).display().to_string();
    let numbered = (1..).map(|attempt| match attempt {
        1 => sibling(format!("part-{index}-of-{count}.json")),
        _ => sibling(format!("part-{index}-of-{count}-{attempt}.json")),
    });
    similar
        .into_iter()
        .chain(numbered)
        .find(|name| !Path::new(name).exists())
        .expect("the iterator is infinite")
}

fn gcd(a: usize, b: usize) -> usize {
    if b == 0 { a } else { gcd(b, a % b) }
}

fn refuse_if_any(title: &str, problems: &[String], advice: &str) -> Result<(), String> {
    match problems {
        [] => Ok(()),
        _ => Err(format!("{title}{}\n{advice}", list(problems))),
    }
}

/// Formats `items` as indented lines after a colon.
fn list(items: &[String]) -> String {
    let more = (items.len() > LINES_MAX).then(|| format!("and {} more", items.len() - LINES_MAX));
    items.iter().take(LINES_MAX).chain(&more).fold(":".to_owned(), |text, item| text + "\n  " + item)
}
