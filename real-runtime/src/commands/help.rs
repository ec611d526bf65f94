//! Groups the commands in `quorate --help` by task. Clap has headings only for arguments.

use clap::Command;

/// Maximum width of help text in characters, regardless of the terminal's width.
const WIDTH: usize = 100;
/// The width of the column of command names, with its indentation.
const NAME_WIDTH: usize = 19;

/// Lists the commands of `root` under `headings`, each of which names the first command of its group.
pub(super) fn with_groups(root: Command, headings: &[(&str, &str)]) -> Command {
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for command in root.get_subcommands() {
        if let Some((heading, _)) = headings.iter().find(|(_, first)| *first == command.get_name()) {
            template += &format!("\n{heading}:\n");
        }
        template += &entry(command);
    }
    root.max_term_width(WIDTH).help_template(template + "\nOptions:\n{options}{after-help}")
}

/// The name of `command` and its wrapped description.
fn entry(command: &Command) -> String {
    let (mut text, mut line) = (String::new(), format!("  {}", command.get_name()));
    for word in command.get_about().map(ToString::to_string).unwrap_or_default().split(' ') {
        if line.len() + 1 + word.len() > WIDTH {
            text += &(std::mem::take(&mut line) + "\n");
        }
        line = format!("{line:NAME_WIDTH$} {word}");
    }
    text + &line + "\n"
}
