//! Parses a Markdown page into the steps of its test.
//!
//! Markers are HTML comments of the form `<!-- test: MARKER -->`, each on its own line.
//!
//! | marker | meaning |
//! |---|---|
//! | none | The next block must be a `console` block. Each `$ ` command must exit with 0. |
//! | `exit status N` | The commands of the next block must exit with N. |
//! | `keeps running` | The commands of the next block run in the background until the session ends. |
//! | `check FILE` | The next block is appended to FILE, which `quorate check` must accept. |
//! | `save FILE` | The next block is saved as FILE. A later command of the session must name FILE. |
//! | `excerpt of FILE` | The lines of the next block must appear in this file of the repository, in order. |
//! | `run by JOB` | The next block is run by a CI job or by another test. |
//! | `setup COMMAND` | Runs a command that the reader does not see. |
//! | `await COMMAND` | Repeats such a command until it succeeds. |
//! | `new session` | Ends all processes, and continues in a new directory. |

/// A `$ ` command, and the output that the page shows for it.
#[derive(Debug)]
pub(super) struct CommandExample {
    pub(super) command: String,
    /// These lines must appear in this order. `...` matches any text within a line.
    pub(super) output: Vec<String>,
}

#[derive(Debug)]
pub(super) enum PageAction {
    Run {
        examples: Vec<CommandExample>,
        status: i32,
    },
    Start(Vec<CommandExample>),
    Check {
        file: String,
        text: String,
    },
    Save {
        file: String,
        text: String,
    },
    /// A block that the CI job or test `job` runs. `selector` is the name by which the job finds the block:
    /// the name of the enclosing generated region, or else the heading of its section.
    RunBy {
        job: String,
        selector: String,
    },
    Setup(String),
    Await(String),
}

#[derive(Debug)]
pub(super) struct PageStep {
    /// The line in the page, from 1.
    pub(super) line: usize,
    pub(super) action: PageAction,
}

impl PageStep {
    /// The words of all shell commands in this step.
    pub(super) fn words(&self) -> Vec<&str> {
        match &self.action {
            PageAction::Run { examples, .. } | PageAction::Start(examples) => {
                examples.iter().flat_map(|example| example.command.split_whitespace()).collect()
            }
            PageAction::Setup(command) | PageAction::Await(command) => command.split_whitespace().collect(),
            PageAction::Check { .. } | PageAction::Save { .. } | PageAction::RunBy { .. } => Vec::new(),
        }
    }
}

#[derive(Debug)]
pub(super) struct GuidePage {
    /// The steps of a session share one shell, directory and network namespace.
    pub(super) sessions: Vec<Vec<PageStep>>,
    /// The inline code spans outside of blocks.
    pub(super) spans: Vec<String>,
}

/// Parses a page. Fails on any block that no step would run.
pub(super) fn parse(text: &str) -> Result<GuidePage, String> {
    let (mut sessions, mut steps, mut prose) = (Vec::new(), Vec::new(), String::new());
    let (mut marker, mut heading, mut generated) = (None, "", None);
    let mut lines = text.lines().map(str::trim_start).zip(text.lines()).zip(1..);
    while let Some(((trimmed, _), line)) = lines.next() {
        let at = |cause: &str| format!("line {line}: {cause}");
        if let Some(rest) = trimmed.strip_prefix("<!-- test: ") {
            let rest = rest.strip_suffix(" -->").ok_or_else(|| at("the marker must end on this line"))?;
            match rest.split_once(' ').unwrap_or((rest, "")) {
                ("new", "session") => sessions.push(std::mem::take(&mut steps)),
                ("setup", command) => {
                    steps.push(PageStep { line, action: PageAction::Setup(command.to_owned()) });
                }
                ("await", command) => {
                    steps.push(PageStep { line, action: PageAction::Await(command.to_owned()) });
                }
                _ if marker.is_none() => marker = Some(rest),
                _ => return Err(at("the previous marker has no block")),
            }
        } else if let Some(language) = trimmed.strip_prefix("```") {
            let body = lines.by_ref().map(|((_, whole), _)| whole).take_while(|line| line.trim() != "```");
            let body: Vec<&str> = body.collect();
            let action = action(marker.take(), language, &body, generated.unwrap_or(heading));
            steps.push(PageStep { line, action: action.map_err(|cause| at(&cause))? });
        } else if trimmed.starts_with("~~~") || trimmed.starts_with("$ ") {
            return Err(at("put code into a block that is fenced with backticks"));
        } else if let Some(comment) = trimmed.strip_prefix("<!-- ") {
            generated = comment.strip_suffix(": begin -->");
        } else {
            heading = trimmed.strip_prefix("## ").unwrap_or(heading);
            prose.extend([trimmed, " "]);
        }
    }
    if let Some(marker) = marker {
        return Err(format!("the marker `{marker}` has no block"));
    }
    sessions.push(steps);
    sessions.iter().try_for_each(|steps| check_saved_files_are_used(steps))?;
    Ok(GuidePage { sessions, spans: prose.split('`').skip(1).step_by(2).map(str::to_owned).collect() })
}

fn action(marker: Option<&str>, language: &str, body: &[&str], selector: &str) -> Result<PageAction, String> {
    let text = body.join("\n") + "\n";
    Ok(match (language, &marker.unwrap_or_default().split_whitespace().collect::<Vec<_>>()[..]) {
        ("console", []) => PageAction::Run { examples: examples(body)?, status: 0 },
        ("console", ["exit", "status", status]) => PageAction::Run {
            examples: examples(body)?,
            status: status.parse().map_err(|_| format!("`{status}` is not an exit status"))?,
        },
        ("console", ["keeps", "running"]) => PageAction::Start(examples(body)?),
        ("console" | "toml", ["run", "by", job]) => {
            PageAction::RunBy { job: (*job).to_owned(), selector: selector.to_owned() }
        }
        ("toml", ["check", file]) => PageAction::Check { file: (*file).to_owned(), text },
        (_, ["save", file]) if language != "console" => PageAction::Save { file: (*file).to_owned(), text },
        ("rust", ["excerpt", "of", file]) => {
            let output = body.iter().map(|line| (*line).to_owned()).collect();
            let command = format!("cat \"$REPOSITORY/{file}\"");
            PageAction::Run { examples: vec![CommandExample { command, output }], status: 0 }
        }
        _ => return Err(format!("no test runs this `{language}` block; see the markers in {}", file!())),
    })
}

fn examples(body: &[&str]) -> Result<Vec<CommandExample>, String> {
    let mut examples: Vec<CommandExample> = Vec::new();
    for line in body {
        match (line.strip_prefix("$ "), examples.last_mut()) {
            (Some(command), _) => {
                examples.push(CommandExample { command: command.to_owned(), output: Vec::new() });
            }
            (None, Some(last)) if last.command.ends_with('\\') => last.command.extend(["\n", line]),
            (None, Some(last)) => last.output.push((*line).to_owned()),
            (None, None) => return Err("a console block must start with `$ `".to_owned()),
        }
    }
    Ok(examples)
}

fn check_saved_files_are_used(steps: &[PageStep]) -> Result<(), String> {
    for (index, step) in steps.iter().enumerate() {
        if let PageAction::Save { file, .. } = &step.action
            && !steps[index..]
                .iter()
                .any(|later| later.words().iter().any(|word| word.rsplit('=').next() == Some(file)))
        {
            return Err(format!("line {}: no later command of the session reads {file}", step.line));
        }
    }
    Ok(())
}

impl CommandExample {
    /// The first output line that the page shows and that `actual` lacks.
    pub(super) fn missing_line(&self, actual: &str) -> Option<&str> {
        let mut actual = actual.lines();
        self.output.iter().map(String::as_str).find(|shown| !actual.any(|line| matches(shown, line)))
    }
}

fn matches(shown: &str, line: &str) -> bool {
    let Some((start, rest)) = shown.split_once("...") else { return shown == line };
    line.strip_prefix(start).is_some_and(|line| {
        line.char_indices().map(|(at, _)| at).chain([line.len()]).any(|at| matches(rest, &line[at..]))
    })
}

#[test]
fn a_block_that_nothing_runs_is_rejected() {
    for page in [
        "```toml\nlisten = []\n```",
        "```sh\nquorate\n```",
        "```console\nquorate\n```",
        "- item\n  ```\n  quorate\n  ```",
        "~~~console\n$ quorate\n~~~",
        "    $ quorate",
        "<!-- test: skip -->\n```console\n$ quorate\n```",
        "<!-- test: keeps running -->",
        "<!-- test: save a.toml -->\n```toml\n```\n```console\n$ quorate check b.toml\n```",
    ] {
        assert!(parse(page).is_err(), "{page}");
    }
}

#[test]
fn shown_output_must_appear_in_order() {
    let example =
        CommandExample { command: String::new(), output: vec!["a ... c".to_owned(), "d".to_owned()] };
    assert_eq!(example.missing_line("x\na b c\ny\nd\n"), None);
    assert_eq!(example.missing_line("d\na b c\n"), Some("d"));
    assert_eq!(example.missing_line("a b c d\nd\n"), Some("a ... c"));
}
