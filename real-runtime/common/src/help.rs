//! Groups the commands in the `--help` of `quorate` and `chaos` by task. Clap has headings only for arguments.

/// Maximum width of help text in characters, regardless of the terminal's width.
pub const WIDTH: usize = 100;

/// A help template for clap that lists `commands`, each a name and a description, under `headings`. Each
/// heading names the first command of its group.
pub fn template(commands: &[(&str, String)], headings: &[(&str, &str)]) -> String {
    let name_width = commands.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (name, description) in commands {
        if let Some((heading, _)) = headings.iter().find(|(_, first)| first == name) {
            template += &format!("\n{heading}:\n");
        }
        template += &entry(name, description, name_width);
    }
    template + "\nOptions:\n{options}{after-help}"
}

/// The name of a command and its wrapped description.
fn entry(name: &str, description: &str, name_width: usize) -> String {
    // Two spaces precede the name, and one follows it.
    let column_width = name_width + 3;
    let (mut text, mut line) = (String::new(), format!("  {name}"));
    for word in description.split(' ') {
        if line.len() + 1 + word.len() > WIDTH {
            text += &(std::mem::take(&mut line) + "\n");
        }
        line = format!("{line:column_width$} {word}");
    }
    text + &line + "\n"
}
