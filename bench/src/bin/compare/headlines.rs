//! Table of the README: the rule that selects its rows, and its explanations.

use std::fmt::Write as _;

use crate::contest::{Entry, RowResults};
use crate::machine::Machine;
use crate::metric::Metric;
use crate::report::{bold_if, mark};
use crate::results::{Results, Scope};
use crate::servers::Role;

/// Rows that the README always shows: small files, pictures, large files, SFTP and downloads.
const FIXED_ROWS: [&str; 5] = [
    "http-upload-4k",
    "pictures-ftp",
    "http-upload-large",
    "sftp-put-large",
    "http-download-large",
];

/// Comparison of filegrid with the best other server in one row.
#[derive(Clone, Copy, Debug)]
struct Line<'a> {
    measured: &'a RowResults,
    /// Rate until the reply.
    reply_rate: Metric,
    /// Rate in which the servers compete: the sustained one if the row has it.
    rate: Metric,
    ours: f64,
    peer: &'a Entry,
    theirs: f64,
}

impl<'a> Line<'a> {
    /// Returns the comparison, or `None` if the row lacks a rate of filegrid or of another server.
    fn new(measured: &'a RowResults) -> Option<Self> {
        let reply_rate = measured.row.rate()?;
        let rate = measured.sustained(reply_rate).unwrap_or(reply_rate);
        let (_, ours) = measured.best(rate, &[Role::Ours])?;
        let (peer, theirs) = measured.best(rate, &[Role::Peer])?;
        Some(Self {
            measured,
            reply_rate,
            rate,
            ours,
            peer,
            theirs,
        })
    }

    /// Returns filegrid's rate as a multiple of the best other server's rate.
    fn lead(&self) -> f64 {
        self.ours / self.theirs
    }

    /// Returns the best rate until the reply of a server without a flush, divided by filegrid's rate.
    fn burst_factor(&self) -> Option<f64> {
        let never_flushes = |entry: &Entry| entry.role == Role::Peer && !entry.flushes();
        let (_, burst) = self.measured.best_of(self.reply_rate, never_flushes)?;
        self.measured.row.is_upload().then(|| burst / self.ours)
    }

    fn disk_share(&self) -> Option<f64> {
        let best = self.measured.best(Metric::DiskShare, &[Role::Ours]);
        best.map(|(_, share)| share)
    }

    /// Formats the cells up to the other server.
    fn cells(&self) -> String {
        let row = &self.measured.row;
        let unit = match self.reply_rate {
            Metric::RequestsPerSecond => "files/s",
            other => other.title(),
        };
        let ours = bold_if(self.ours >= self.theirs, self.rate.show(self.ours));
        let theirs = bold_if(self.theirs >= self.ours, self.rate.show(self.theirs));
        // A comma in a name begins the settings of a variant.
        let name = self.peer.server.split(',').next().unwrap_or_default();
        let mark = if row.is_upload() { mark(self.peer) } else { "" };
        format!(
            "| {} by {} | {unit} | {ours} | {theirs} ({name}{mark}) |",
            row.column, row.table
        )
    }
}

/// Formats the table of the README from the newest run, with its explanations.
///
/// Runs on a slow disk are left out.
///
/// # Errors
///
/// If there are no results, or a fixed row lacks filegrid or another server.
pub(crate) fn format(all: &[Results]) -> Result<String, String> {
    let run = all.iter().find(|run| run.scope != Scope::SlowDisk);
    let run = run.ok_or("no saved results; run compare --write")?;
    let measured = run.measured();
    let lines = select(&measured)?;
    Ok(format!("{}\n{}", table(&lines), explain(&lines, &run.machine)))
}

/// Selects the fixed rows, and of all other rows the one in which filegrid compares worst.
///
/// So the selection contains a row that filegrid loses whenever the run does.
fn select(measured: &[RowResults]) -> Result<Vec<Line<'_>>, String> {
    let candidates: Vec<_> = measured.iter().filter_map(Line::new).collect();
    let mut lines = Vec::new();
    for id in FIXED_ROWS {
        let line = candidates.iter().find(|line| line.measured.row.id == id);
        lines.push(*line.ok_or(format!(
            "cannot update README.md: no results of {id} with another server; run compare --install --write"
        ))?);
    }
    let others = candidates
        .into_iter()
        .filter(|line| !FIXED_ROWS.contains(&line.measured.row.id));
    lines.extend(others.min_by(|one, other| one.lead().total_cmp(&other.lead())));
    Ok(lines)
}

fn table(lines: &[Line<'_>]) -> String {
    let has_shares = lines.iter().any(|line| line.disk_share().is_some());
    let mut text = if has_shares {
        "| work | unit | filegrid | best other server | filegrid's share of the disk's limit |\n\
         |---|---|---:|---|---:|\n"
    } else {
        "| work | unit | filegrid | best other server |\n|---|---|---:|---|\n"
    }
    .to_owned();
    for line in lines {
        text.push_str(&line.cells());
        if has_shares {
            let share = line.disk_share().map(|share| Metric::DiskShare.show(share));
            let _ = write!(text, " {} |", share.unwrap_or_default());
        }
        text.push('\n');
    }
    text
}

/// Formats the text below the table.
fn explain(lines: &[Line<'_>], machine: &Machine) -> String {
    let mut text = format!(
        "Measured on {} cores ({}, {}), which server and client share; the better figure is bold.\n",
        machine.cores,
        machine.name(),
        machine.sha_support()
    );
    text.push_str(if lines.iter().any(|line| line.rate != line.reply_rate) {
        "For every server, an upload counts until its bytes are on the disk, even if the server has replied earlier.\n"
    } else {
        "An upload counts until the reply, even if its bytes are not yet on the disk.\n"
    });
    if let Some(sentence) = burst_sentence(lines) {
        let _ = writeln!(text, "{sentence}");
    }
    let uploads = lines.iter().filter(|line| line.measured.row.is_upload());
    let peers: Vec<_> = uploads.map(|line| line.peer).collect();
    if peers.iter().any(|peer| !peer.flushes()) {
        text.push_str(
            "\\* This server replies before the disk has an upload, so a power cut can lose it. \
             filegrid replies after.\n",
        );
    }
    if peers.iter().any(|peer| peer.flushes_content_only) {
        text.push_str(
            "† This server flushes an upload's content before it replies, but a power cut can lose its name.\n",
        );
    }
    text
}

/// Says how fast servers without a flush reply to the uploads of `lines`, if any such server took part.
fn burst_sentence(lines: &[Line<'_>]) -> Option<String> {
    let factors = || lines.iter().filter_map(Line::burst_factor);
    let least = format!("{:.1}", factors().reduce(f64::min)?);
    let most = format!("{:.1}", factors().reduce(f64::max)?);
    let range = if least == most {
        most
    } else {
        format!("{least} to {most}")
    };
    Some(format!(
        "Timed only until the reply, the fastest server without a flush reaches {range} times as much as\n\
         filegrid."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metric::Sample;
    use crate::report::tests::{measured, saved};
    use crate::rows;

    /// Returns a row in which filegrid reaches 100, and a server without a flush has the given rates.
    fn contest(id: &str, until_reply: f64, sustained: f64) -> RowResults {
        let mut measured = measured(id, &[]);
        let rate = measured.row.rate().unwrap();
        for (name, role, until_reply, sustained) in [
            ("filegrid", Role::Ours, 100.0, 100.0),
            ("peer", Role::Peer, until_reply, sustained),
        ] {
            let mut sample = Sample::from([(rate, until_reply)]);
            if measured.row.is_upload() {
                sample.insert(rate.sustained().unwrap(), sustained);
            }
            let mut entry = Entry::new(name, role, role == Role::Ours);
            entry.rounds.add(sample);
            measured.entries.push(entry);
        }
        measured
    }

    fn fixed_rows() -> Vec<RowResults> {
        FIXED_ROWS.iter().map(|id| contest(id, 90.0, 50.0)).collect()
    }

    fn lines(measured: &[RowResults]) -> Vec<Line<'_>> {
        measured.iter().filter_map(Line::new).collect()
    }

    #[test]
    fn a_short_run_has_all_fixed_rows() {
        let short = rows::short();
        assert!(FIXED_ROWS.iter().all(|id| short.iter().any(|row| row.id == *id)));
    }

    #[test]
    fn the_last_row_is_the_one_that_filegrid_loses_most_on_equal_terms() {
        let mut all = fixed_rows();
        all.extend([
            contest("stream", 900.0, 110.0),
            contest("http-download-4k", 125.0, 125.0),
            contest("sftp-get-large", 40.0, 40.0),
            measured("archive-250", &[]),
        ]);
        let lines = select(&all).unwrap();
        let ids: Vec<_> = lines.iter().map(|line| line.measured.row.id).collect();
        assert_eq!(ids, [&FIXED_ROWS[..], &["http-download-4k"]].concat());
    }

    #[test]
    fn a_fixed_row_without_another_server_is_an_error() {
        let mut all = fixed_rows();
        all[1].entries.pop();
        assert!(select(&all).unwrap_err().contains(FIXED_ROWS[1]));
    }

    #[test]
    fn the_best_peer_has_the_best_sustained_rate() {
        let mut row = contest("http-upload-large", 900.0, 50.0);
        let mut store = contest("http-upload-large", 80.0, 70.0).entries.remove(1);
        store.server = "store, fsync".to_owned();
        store.flushes_content_only = true;
        row.entries.push(store);
        row.entries[0]
            .rounds
            .add(Sample::from([(Metric::DiskShare, 0.854)]));
        let text = table(&lines(&[row]));
        let expected = "| upload by HTTP, one file of 256 MiB | MiB/s | **100** | 70 (store†) | 85 % |\n";
        assert!(text.ends_with(expected), "{text}");
    }

    #[test]
    fn the_burst_sentence_covers_only_uploads_to_servers_without_a_flush() {
        let mut all = [
            contest("http-upload-4k", 130.0, 50.0),
            contest("http-upload-large", 250.0, 50.0),
            contest("http-download-large", 900.0, 900.0),
            contest("pictures-http", 800.0, 50.0),
        ];
        all[3].entries[1].flushes_content_only = true;
        let sentence = |rows: &[RowResults]| burst_sentence(&lines(rows));
        assert!(sentence(&all).unwrap().contains("reaches 1.3 to 2.5 times"));
        assert!(sentence(&all[1..]).unwrap().contains("reaches 2.5 times"));
        assert_eq!(sentence(&all[2..]), None);
    }

    #[test]
    fn the_text_states_the_processor_and_how_long_an_upload_counts() {
        let mut machine = saved().remove(0).machine;
        machine.has_sha_instructions = true;
        let text = explain(&lines(&fixed_rows()), &machine);
        assert!(text.contains("with SHA") && text.contains("counts until its bytes"));

        machine.has_sha_instructions = false;
        let rates = [("filegrid", Role::Ours, 1.0), ("peer", Role::Peer, 2.0)];
        let text = explain(&lines(&[measured("http-upload-4k", &rates)]), &machine);
        assert!(text.contains("without SHA") && text.contains("counts until the reply"));
    }
}
