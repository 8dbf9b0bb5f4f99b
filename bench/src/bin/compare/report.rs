//! Tables for the documentation.

use std::fmt::Write as _;

use crate::contest::{Entry, RowResults};
use crate::metric::Metric;
use crate::results::{Results, Scope};
use crate::servers::Role;

/// Lines of the table in the README: row, metric, work and unit.
const HEADLINES: [(&str, Metric, &str, &str); 13] = [
    (
        "pictures-ftp",
        Metric::RequestsPerSecond,
        "upload pictures of 300 KB by FTP, 64 cameras at a time",
        "files/s",
    ),
    (
        "pictures-sftp",
        Metric::RequestsPerSecond,
        "the same by SFTP",
        "files/s",
    ),
    (
        "stream",
        Metric::MibPerSecond,
        "upload a steady stream by HTTPS, filegrid's SHA-256 included",
        "MiB/s",
    ),
    (
        "http-upload-large",
        Metric::MibPerSecond,
        "upload 256 MiB by HTTP",
        "MiB/s",
    ),
    (
        "http-upload-large",
        Metric::CpuPerGib,
        "CPU time of that upload, filegrid's SHA-256 included",
        "s/GiB",
    ),
    (
        "ftp-stor-large",
        Metric::MibPerSecond,
        "upload 256 MiB by FTP",
        "MiB/s",
    ),
    (
        "http-upload-4k",
        Metric::RequestsPerSecond,
        "upload files of 4 KiB by HTTP, 16 at a time",
        "files/s",
    ),
    (
        "http-upload-4k-64",
        Metric::RequestsPerSecond,
        "the same, 64 at a time",
        "files/s",
    ),
    (
        "http-upload-64k",
        Metric::RequestsPerSecond,
        "upload files of 64 KiB by HTTP, 16 at a time",
        "files/s",
    ),
    (
        "http-download-4k",
        Metric::RequestsPerSecond,
        "download files of 4 KiB by HTTP, 16 at a time",
        "files/s",
    ),
    (
        "http-download-64k",
        Metric::RequestsPerSecond,
        "download files of 64 KiB by HTTP, 16 at a time",
        "files/s",
    ),
    (
        "http-download-large",
        Metric::MibPerSecond,
        "download 256 MiB by HTTP",
        "MiB/s",
    ),
    (
        "sftp-get-large",
        Metric::MibPerSecond,
        "download 256 MiB by SFTP",
        "MiB/s",
    ),
];
/// Rows that the README shows only if the run has another server that flushes.
const STORE_HEADLINES: [&str; 4] = [
    "http-upload-4k-64",
    "http-upload-64k",
    "http-download-4k",
    "http-download-64k",
];

impl RowResults {
    /// Returns the server with the best median among those of some roles, and that median.
    fn best(&self, metric: Metric, roles: &[Role]) -> Option<(&Entry, f64)> {
        self.best_of(metric, |entry| roles.contains(&entry.role))
    }

    fn best_of(&self, metric: Metric, competes: impl Fn(&Entry) -> bool) -> Option<(&Entry, f64)> {
        let entries = self.entries.iter().filter(|entry| competes(entry));
        let medians = entries.filter_map(|entry| Some((entry, entry.rounds.median(metric)?)));
        medians.min_by(|one, other| metric.rank(one.1, other.1))
    }

    /// Returns true if neither filegrid nor another real server is better than `server`.
    fn is_won_by(&self, metric: Metric, server: &str) -> bool {
        let winner = self.best(metric, &[Role::Ours, Role::Peer]);
        self.best(metric, &[Role::Peer]).is_some() && winner.is_some_and(|(entry, _)| entry.server == server)
    }

    /// Formats the result of a server, in bold if it wins.
    fn cell(&self, metric: Metric, server: &str) -> String {
        let entry = self.entries.iter().find(|entry| entry.server == server);
        let text = entry.map(|entry| entry.rounds.show(metric)).unwrap_or_default();
        bold_if(self.is_won_by(metric, server), text)
    }
}

fn bold_if(is_bold: bool, text: String) -> String {
    if is_bold { format!("**{text}**") } else { text }
}

/// Returns the mark of a server that replies before its disk has the bytes, or their name.
fn mark(entry: &Entry) -> &'static str {
    match (entry.durable, entry.flushes_content_only) {
        (true, _) => "",
        (false, true) => "†",
        (false, false) => "\\*",
    }
}

/// Formats the table of the README for the machine of the newest run, with its explanations.
///
/// Each line comes from the newest run that has its row. Runs on a slow disk are left out.
///
/// # Errors
///
/// If there are no results, or a row lacks one of its figures.
pub(crate) fn headlines(all: &[Results]) -> Result<String, String> {
    let all: Vec<_> = all.iter().filter(|run| run.scope != Scope::SlowDisk).collect();
    let machine = &all
        .first()
        .ok_or("no saved results; run compare --write")?
        .machine;
    let runs = all.iter().filter(|run| run.machine.slug() == machine.slug());
    let runs: Vec<_> = runs.map(|run| (run, run.measured())).collect();
    let mut rows = runs.iter().flat_map(|(_, rows)| rows);
    let has_stores = rows.any(|row| row.entries.iter().any(|entry| entry.flushes_content_only));
    let mut text = if has_stores {
        "| work | unit | filegrid | best other server | best one that flushes |\n|---|---|---:|---|---|\n"
    } else {
        "| work | unit | filegrid | best other server |\n|---|---|---:|---|\n"
    }
    .to_owned();
    let mut older = None;
    for (id, metric, work, unit) in HEADLINES {
        let found = runs.iter().enumerate().find_map(|(age, (run, rows))| {
            Some((age, run, rows.iter().find(|measured| measured.row.id == id)?))
        });
        let Some((age, run, measured)) = found else {
            continue;
        };
        let store = measured.best_of(metric, |entry| {
            entry.role == Role::Peer && (entry.durable || entry.flushes_content_only)
        });
        if STORE_HEADLINES.contains(&id) && store.is_none() {
            continue;
        }
        let figure = |(entry, median): (&Entry, f64)| {
            let figure = bold_if(measured.is_won_by(metric, &entry.server), metric.show(median));
            // A comma in a name begins the settings of a variant.
            let name = entry.server.split(',').next().unwrap_or_default();
            match entry.role {
                Role::Peer => format!("{figure} ({name}{})", mark(entry)),
                Role::Ours | Role::Variant | Role::Floor => figure,
            }
        };
        let [ours, theirs] = [Role::Ours, Role::Peer].map(|role| measured.best(metric, &[role]).map(figure));
        let (ours, theirs) = ours.zip(theirs).ok_or(format!(
            "cannot update README.md: no results of {id} with another server"
        ))?;
        if age > 0 {
            older = Some(&run.machine.commit);
        }
        let source = if age > 0 { "¹" } else { "" };
        let _ = write!(text, "| {work}{source} | {unit} | {ours} | {theirs} |");
        if has_stores {
            let _ = write!(text, " {} |", store.map(figure).unwrap_or_default());
        }
        text.push('\n');
    }
    let _ = writeln!(
        text,
        "\nMeasured on {} cores ({}), which server and client share; the better figure is bold.\n\
         \\* This server replies before the disk has an upload, so a power cut can lose it. filegrid replies after.",
        machine.cores,
        machine.name()
    );
    if text.contains('†') {
        text.push_str(
            "† This server flushes the content of an upload before it replies, but not its name.\n",
        );
    }
    if let Some(commit) = older {
        let _ = writeln!(text, "¹ Measured in an older run, at commit {commit}.");
    }
    Ok(text)
}

/// Formats the sections of all runs.
pub(crate) fn sections(all: &[Results]) -> String {
    all.iter().map(section).collect::<Vec<_>>().join("\n")
}

/// Formats the section of a run: its description, and all tables.
fn section(results: &Results) -> String {
    let machine = &results.machine;
    let about = format!("{}. {}", machine.describe(), results.note);
    let tables = tables(&results.measured());
    format!(
        "## {}{}\n\n{}\n\n{}\n{tables}",
        machine.name(),
        match results.scope {
            Scope::Short => ", short run",
            Scope::Complete => "",
            Scope::SlowDisk => ", slow disk",
        },
        about.trim_end(),
        results.servers
    )
}

/// Formats the comparison of two servers, a line for each row and metric.
pub(crate) fn ratio_table(all: &[RowResults], first: &str, second: &str) -> String {
    let mut text = format!("| work | unit | {first} | {second} | times |\n|---|---|---:|---:|---:|\n");
    for (measured, metric) in columns(all) {
        let medians = [first, second].map(|name| measured.best_of(metric, |entry| entry.server == name));
        if let [Some((_, base)), Some((_, other))] = medians {
            // Writing to a String cannot fail.
            let _ = writeln!(
                text,
                "| {} | {} | {} | {} | {:.2} |",
                measured.row.title(),
                metric.title(),
                metric.show(base),
                metric.show(other),
                other / base
            );
        }
    }
    text
}

/// Formats all results. Consecutive rows with the same heading share a table.
pub(crate) fn tables(all: &[RowResults]) -> String {
    let groups = all.chunk_by(|one, other| one.row.table == other.row.table);
    groups.map(table).collect::<Vec<_>>().join("\n")
}

fn columns(rows: &[RowResults]) -> impl Iterator<Item = (&RowResults, Metric)> {
    let rows = rows.iter();
    rows.flat_map(|measured| measured.row.metrics.iter().map(move |metric| (measured, *metric)))
}

fn table(rows: &[RowResults]) -> String {
    let heading = rows.first().map_or("", |measured| measured.row.table);
    let mut text = format!("### {heading}\n\n| server |");
    for (measured, metric) in columns(rows) {
        let _ = write!(text, " {}, {} |", measured.row.column, metric.title());
    }
    let _ = writeln!(text, "\n|---|{}", "---:|".repeat(columns(rows).count()));
    let mut shown = Vec::new();
    for entry in rows.iter().flat_map(|measured| &measured.entries) {
        if entry.rounds.is_empty() || shown.contains(&&entry.server) {
            continue;
        }
        shown.push(&entry.server);
        let _ = write!(text, "| {}{} |", entry.server, mark(entry));
        for (measured, metric) in columns(rows) {
            let _ = write!(text, " {} |", measured.cell(metric, &entry.server));
        }
        text.push('\n');
    }
    for measured in rows {
        for entry in &measured.entries {
            if let Some(why) = &entry.failed {
                // The results keep the whole end of a server's log.
                let (column, why) = (measured.row.column, why.lines().last().unwrap_or_default());
                let _ = write!(text, "\n{} failed ({column}): `{why}`\n", entry.server);
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::metric::Sample;
    use crate::rows;

    fn measured(id: &str, rates: &[(&str, Role, f64)]) -> RowResults {
        let row = rows::all().into_iter().find(|row| row.id == id).unwrap();
        let entries = rates.iter().map(|(name, role, rate)| {
            let mut entry = Entry::new(name, *role, *role == Role::Ours);
            entry
                .rounds
                .add(Sample::from([(Metric::RequestsPerSecond, *rate)]));
            entry
        });
        RowResults {
            row,
            entries: entries.collect(),
        }
    }

    #[test]
    fn uploads_and_downloads_share_a_table_and_the_best_real_server_is_bold() {
        let uploads = [
            ("filegrid", Role::Ours, 1.0),
            ("peer", Role::Peer, 2.0),
            ("floor", Role::Floor, 3.0),
        ];
        let downloads = [("filegrid", Role::Ours, 5.0), ("peer", Role::Peer, 4.0)];
        let text = tables(&[
            measured("http-upload-4k", &uploads),
            measured("http-download-4k", &downloads),
        ]);
        let lines =
            "| filegrid | 1 |  | **5** |  |\n| peer\\* | **2** |  | 4 |  |\n| floor\\* | 3 |  |  |  |\n";
        assert!(
            text.ends_with(lines) && text.matches("###").count() == 1,
            "{text}"
        );
    }

    #[test]
    fn a_server_that_failed_is_named_with_its_reason() {
        let mut measured = measured("http-upload-4k", &[("filegrid", Role::Ours, 1.0)]);
        let mut broken = Entry::new("broken", Role::Peer, false);
        broken.failed = Some("line of a log\nwrong content".to_owned());
        measured.entries.push(broken);
        let text = tables(&[measured]);
        assert!(
            text.contains("broken failed (upload): `wrong content`") && !text.contains("| broken"),
            "{text}"
        );
    }

    fn saved() -> Vec<Results> {
        Results::all(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..")).unwrap()
    }

    #[test]
    fn the_readme_shows_servers_that_flush_and_marks_lines_of_an_older_run() {
        let complete = saved()
            .into_iter()
            .find(|run| run.scope == Scope::Complete)
            .unwrap();
        let rates = [
            ("filegrid", Role::Ours, 9.0),
            ("peer", Role::Peer, 8.0),
            ("store", Role::Peer, 1.0),
        ];
        let mut row = measured("http-upload-4k", &rates);
        row.entries[2].flushes_content_only = true;
        let short = Results::new(
            complete.machine.clone(),
            String::new(),
            String::new(),
            Scope::Short,
            vec![row],
        );
        let text = headlines(&[short, complete]).unwrap();
        assert!(
            text.contains("16 at a time | files/s | **9** | 8 (peer\\*) | 1 (store†) |\n"),
            "{text}"
        );
        assert!(text.contains("| the same, 64 at a time¹ |"), "{text}");
    }

    #[test]
    fn a_run_on_a_slow_disk_has_its_own_section_and_stays_out_of_the_readme() {
        let mut all = saved();
        let row = measured("pictures-ftp", &[("filegrid", Role::Ours, 9.0)]);
        let machine = all[0].machine.clone();
        all.insert(
            0,
            Results::new(machine, String::new(), String::new(), Scope::SlowDisk, vec![row]),
        );
        assert!(section(&all[0]).contains(", slow disk\n"));
        assert_eq!(headlines(&all), headlines(&saved()));
    }

    #[test]
    fn the_pages_show_the_saved_results() {
        let (page, readme) = (
            include_str!("../../../../docs/performance.md"),
            include_str!("../../../../README.md"),
        );
        assert!(page.contains(&sections(&saved())), "run compare --pages");
        assert!(
            readme.contains(&headlines(&saved()).unwrap()),
            "run compare --pages"
        );
    }
}
