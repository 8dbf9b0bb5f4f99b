//! Tables for the documentation.

use std::fmt::Write as _;

use crate::contest::{Entry, RowResults};
use crate::metric::Metric;
use crate::results::{Results, Scope};
use crate::servers::Role;

/// Column of a table.
#[derive(Clone, Copy)]
struct Column<'a> {
    measured: &'a RowResults,
    metric: Metric,
}

impl Column<'_> {
    /// Returns true for a rate until the reply that stands beside its sustained rate.
    fn is_burst_rate(self) -> bool {
        self.measured.sustained(self.metric).is_some()
    }

    fn heading(self) -> String {
        let until = if self.is_burst_rate() {
            " until the reply"
        } else {
            ""
        };
        format!("{}, {}{until}", self.measured.row.column, self.metric.title())
    }

    /// Formats the result of a server, in bold if it wins. Servers do not compete in a burst rate.
    fn cell(self, server: &str) -> String {
        let entry = self.measured.entries.iter().find(|entry| entry.server == server);
        let text = entry.map(|entry| entry.rounds.show(self.metric));
        let wins = !self.is_burst_rate() && self.measured.is_won_by(self.metric, server);
        bold_if(wins, text.unwrap_or_default())
    }
}

impl RowResults {
    /// Returns the server with the best median among those of some roles, and that median.
    pub(crate) fn best(&self, metric: Metric, roles: &[Role]) -> Option<(&Entry, f64)> {
        self.best_of(metric, |entry| roles.contains(&entry.role))
    }

    /// Works like [`Self::best`], among the servers that `competes` accepts.
    pub(crate) fn best_of(&self, metric: Metric, competes: impl Fn(&Entry) -> bool) -> Option<(&Entry, f64)> {
        let entries = self.entries.iter().filter(|entry| competes(entry));
        let medians = entries.filter_map(|entry| Some((entry, entry.rounds.median(metric)?)));
        medians.min_by(|one, other| metric.rank(one.1, other.1))
    }

    /// Returns true if neither filegrid nor another real server is better than `server`.
    fn is_won_by(&self, metric: Metric, server: &str) -> bool {
        let winner = self.best(metric, &[Role::Ours, Role::Peer]);
        self.best(metric, &[Role::Peer]).is_some() && winner.is_some_and(|(entry, _)| entry.server == server)
    }

    fn has(&self, metric: Metric) -> bool {
        self.best_of(metric, |_| true).is_some()
    }

    /// Returns the sustained counterpart of a rate until the reply, if the results contain it.
    pub(crate) fn sustained(&self, rate: Metric) -> Option<Metric> {
        rate.sustained().filter(|sustained| self.has(*sustained))
    }

    /// Returns the metrics of the row's columns.
    ///
    /// Sustained rates replace the rates until the reply, of which the row's main one stays beside them.
    fn shown_metrics(&self) -> Vec<Metric> {
        let mut shown = Vec::new();
        for &metric in self.row.metrics {
            let sustained = self.sustained(metric);
            shown.extend(sustained);
            if sustained.is_none() || self.row.rate() == Some(metric) {
                shown.push(metric);
            }
        }
        if self.has(Metric::DiskShare) {
            shown.extend([Metric::DiskLimit, Metric::DiskShare]);
        }
        shown
    }
}

/// Formats a text in bold, or leaves it as it is.
pub(crate) fn bold_if(is_bold: bool, text: String) -> String {
    if is_bold { format!("**{text}**") } else { text }
}

/// Returns the mark of a server that replies before its disk has the bytes, or their name.
pub(crate) fn mark(entry: &Entry) -> &'static str {
    match (entry.durable, entry.flushes_content_only) {
        (true, _) => "",
        (false, true) => "†",
        (false, false) => "\\*",
    }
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
    for Column { measured, metric } in columns(all).filter(|column| !column.is_burst_rate()) {
        // Both servers share the measurement of the disk.
        if metric == Metric::DiskLimit {
            continue;
        }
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

fn columns(rows: &[RowResults]) -> impl Iterator<Item = Column<'_>> {
    rows.iter().flat_map(|measured| {
        let metrics = measured.shown_metrics().into_iter();
        metrics.map(move |metric| Column { measured, metric })
    })
}

fn table(rows: &[RowResults]) -> String {
    let heading = rows.first().map_or("", |measured| measured.row.table);
    let mut text = format!("### {heading}\n\n| server |");
    for column in columns(rows) {
        let _ = write!(text, " {} |", column.heading());
    }
    let _ = writeln!(text, "\n|---|{}", "---:|".repeat(columns(rows).count()));
    let mut shown = Vec::new();
    for entry in rows.iter().flat_map(|measured| &measured.entries) {
        if entry.rounds.is_empty() || shown.contains(&&entry.server) {
            continue;
        }
        shown.push(&entry.server);
        let _ = write!(text, "| {}{} |", entry.server, mark(entry));
        for column in columns(rows) {
            let _ = write!(text, " {} |", column.cell(&entry.server));
        }
        text.push('\n');
    }
    for measured in rows {
        for entry in &measured.entries {
            if entry.failed.is_some() {
                let _ = write!(
                    text,
                    "\n{} has no figure for {}, because its run failed. The saved results contain the error.\n",
                    entry.server, measured.row.column
                );
            }
        }
    }
    text
}

#[cfg(test)]
pub(crate) mod tests {
    use std::path::Path;
    use std::time::Duration;

    use super::*;
    use crate::metric::{self, Sample};
    use crate::{headlines, rows};

    pub(crate) fn measured(id: &str, rates: &[(&str, Role, f64)]) -> RowResults {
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
            text.contains("broken has no figure for upload") && !text.contains("| broken"),
            "{text}"
        );
    }

    pub(crate) fn saved() -> Vec<Results> {
        Results::all(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..")).unwrap()
    }

    #[test]
    fn servers_compete_in_the_sustained_rate_and_only_filegrid_has_a_share_of_the_disk() {
        let mut measured = measured("http-upload-large", &[]);
        for (name, role, rate, flush_s) in
            [("filegrid", Role::Ours, 300.0, 0), ("peer", Role::Peer, 800.0, 3)]
        {
            let mut sample = Sample::from([(Metric::Seconds, 1.0), (Metric::MibPerSecond, rate)]);
            metric::add_sustained_rates(&mut sample, Duration::from_secs(flush_s));
            if role == Role::Ours {
                metric::add_disk_share(&mut sample, 400.0);
            }
            let mut entry = Entry::new(name, role, role == Role::Ours);
            entry.rounds.add(sample);
            measured.entries.push(entry);
        }
        let text = tables(&[measured]);
        let headings = "| upload, sustained MiB/s | upload, MiB/s until the reply |";
        let lines = "| filegrid | **300** | 300 |  | 400 | 75 % |\n| peer\\* | 200 | 800 |  |  |  |\n";
        assert!(text.contains(headings) && text.ends_with(lines), "{text}");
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
        assert_eq!(headlines::format(&all), headlines::format(&saved()));
    }

    #[test]
    fn the_pages_show_the_saved_results() {
        let (page, readme) = (
            include_str!("../../../../docs/performance.md"),
            include_str!("../../../../README.md"),
        );
        assert!(page.contains(&sections(&saved())), "run compare --pages");
        assert!(
            readme.contains(&headlines::format(&saved()).unwrap()),
            "run compare --pages"
        );
    }
}
