//! First page of `--help`, which groups the commands by task. clap can only list them in one block.

use std::fmt::Write as _;

use clap::{Command, CommandFactory as _, FromArgMatches as _};

use super::Cli;

const GROUPS: [(&str, &str); 7] = [
    (
        "Begin, and see if all is well",
        "status setup jobs disk session failures history traffic",
    ),
    ("Manage users", "account api-user association operator import"),
    ("Transfer and configure, as a user", "push pull apply"),
    ("Back up and undo", "protect backups bin reclaim"),
    ("Inspect automation", "flow expectation webhook mirror key"),
    ("Maintain", "secrets-key confirm-clock confirm-registry lost"),
    ("Run a cluster", "cluster node group fsck backup verify restore"),
];

impl Cli {
    /// Parses the arguments of the process. Exits after `--help` or a fault.
    #[must_use]
    pub fn parse_arguments() -> Self {
        let command = Self::command();
        let template = format!(
            "{{about}}\n\n{{usage-heading}} {{usage}}\n\nCommands:\n{}\nOptions:\n{{options}}",
            list_commands(&command)
        );
        let matches = command.help_template(template).get_matches();
        Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
    }
}

/// Lists each command with the first sentence of its help.
///
/// As in clap's list, only commands have two spaces before them.
fn list_commands(program: &Command) -> String {
    let mut text = String::new();
    for (heading, names) in GROUPS {
        // Writing to a String cannot fail.
        let _ = writeln!(text, " {heading}:");
        for name in names.split(' ') {
            let about = program.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(
                text,
                "  {name:18}{}",
                about.split(". ").next().unwrap_or_default()
            );
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_in_one_group() {
        let program = Cli::command();
        let mut known: Vec<_> = program.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.split(' ')).collect();
        known.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, known);
    }
}
