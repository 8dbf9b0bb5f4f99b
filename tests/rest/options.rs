//! Tests of the command line and the configuration, compared with the manual and `--help`.

use std::path::Path;
use std::process::{Command, Output};

use filegrid::config::RawConfig;
use filegrid_harness::built_programs;
use filegrid_harness::scripts::check_tables;

fn run(directory: &Path, variables: &[(&str, &str)], arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_filegrid"));
    command
        .current_dir(directory)
        .args(arguments)
        .envs(variables.iter().copied());
    command.output().unwrap()
}

/// Returns the `--help` of a program or of one of its commands.
fn help(program: &Path, command: &[&str]) -> String {
    let output = Command::new(program)
        .args(command)
        .arg("--help")
        .output()
        .unwrap();
    assert!(output.status.success(), "{command:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the name and the summary of each command that a text of `--help` lists.
fn commands(help: &str) -> impl Iterator<Item = (&str, &str)> {
    help.lines()
        .skip_while(|line| *line != "Commands:")
        .skip(1)
        .take_while(|line| !line.is_empty())
        .filter(|line| line.starts_with("  "))
        .map(|line| line.trim().split_once("  ").unwrap())
        .filter(|(name, _)| *name != "help")
}

/// Returns the table of a program's commands, with the links in the last column of the old table.
fn table_of_commands(program: &Path, old_table: &str) -> String {
    let row = |(name, _): (&str, &str)| {
        let own_help = help(program, &[name]);
        let summary = own_help.lines().next().unwrap();
        let subcommands: Vec<_> = commands(&own_help)
            .map(|(name, _)| format!(" `{name}`"))
            .collect();
        let colon = if subcommands.is_empty() { "" } else { ":" };
        let start = format!("| `{name}`");
        let old_row = old_table.lines().find(|line| line.starts_with(&start));
        let links = old_row.and_then(|row| row.rsplit('|').nth(1)).unwrap_or(" ");
        let subcommands = subcommands.join(",");
        let summary = summary.trim_end_matches('.');
        format!("{start}{colon}{subcommands} | {summary}. |{links}|\n")
    };
    let rows: String = commands(&help(program, &[])).map(row).collect();
    format!("| command | purpose | see |\n|---|---|---|\n{rows}")
}

#[test]
fn manual_lists_the_commands_of_the_help() {
    check_tables("../operations/commands.md", |_, marker, old| {
        table_of_commands(&built_programs::directory().join(marker[1]), old)
    });
}

#[test]
fn help_tells_the_defaults_of_the_code() {
    let defaults = RawConfig::default();
    let help = help(Path::new(env!("CARGO_BIN_EXE_filegrid")), &[]);
    for (option, default) in [
        ("--data", defaults.data.display().to_string()),
        ("--listen", defaults.listen),
        ("--shards", defaults.shards.to_string()),
    ] {
        let line = help
            .lines()
            .find(|line| line.trim_start().starts_with(option))
            .unwrap();
        assert!(line.contains(&format!("[default: {default}]")), "{line}");
    }
}

#[test]
fn options_beat_variables_and_those_beat_the_file() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("node.toml"), "data = \"by-file\"\n").unwrap();
    let file = ["--config", "node.toml"];
    let variable = [("FILEGRID_DATA", "by-variable")];
    for (variables, arguments, data) in [
        (&variable[..0], vec![], "filegrid-data"),
        (&variable[..0], file.to_vec(), "by-file"),
        (&variable, file.to_vec(), "by-variable"),
        (
            &variable,
            [file.to_vec(), vec!["--data", "by-option"]].concat(),
            "by-option",
        ),
    ] {
        // There is no registry to add a user to, and the error names its path.
        let arguments = [arguments, vec!["add-user", "--scopes", "edge"]].concat();
        let output = run(directory.path(), variables, &arguments);
        assert!(!output.status.success());
        let told = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(
            told.contains(&format!("cannot read {data}/registry.json")),
            "{told}"
        );
    }
}

#[test]
fn what_is_wrong_is_named_and_nothing_is_made() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("colour.toml"), "colour = \"red\"\n").unwrap();
    std::fs::write(directory.path().join("broken.toml"), "listen = \n").unwrap();
    for (variables, arguments, named) in [
        (&[][..], &["--listen", "here"][..], "listen: \"here\""),
        (&[], &["--shards", "200"], "shards"),
        (&[], &["--shards", "many"], "--shards"),
        (&[], &["--colour", "red"], "--colour"),
        (&[], &["--config", "colour.toml"], "colour"),
        (&[], &["--config", "broken.toml"], "broken.toml"),
        (&[], &["--config", "none.toml"], "none.toml"),
        (&[("FILEGRID_DRAIN_S", "soon")], &[], "FILEGRID_DRAIN_S"),
        (&[("FILEGRID_DURABILITY", "maybe")], &[], "durability: \"maybe\""),
        (&[], &["add-user", "--scopes", "file.fly"], "file.fly"),
        (&[], &["add-user", "--scopes", "edge", "--root", "/a/.."], ".."),
        (&[], &["add-user"], "--scopes"),
    ] {
        let output = run(directory.path(), variables, arguments);
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success(), "{arguments:?}: {errors}");
        assert!(errors.contains(named), "{arguments:?}: {errors}");
    }
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 2);
}
