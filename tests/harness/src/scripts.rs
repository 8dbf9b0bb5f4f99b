//! Scripts of documentation pages, with the output that the pages show.
//!
//! The `sh` blocks of a page form one bash script. A `json`, `http` or `text` block directly below is the expected
//! output; without one the output must be empty. `…` in it matches anything.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::Server;

/// Server address in the pages.
const ADDRESS: &str = "127.0.0.1:8080";

/// Address of the operator's API in the pages.
const ADMIN_ADDRESS: &str = "127.0.0.1:8081";

/// `sh` block of a page with its expected output.
#[derive(Debug, Default)]
pub struct Example {
    place: String,
    /// Text of the block.
    pub script: String,
    /// Kind and text of the expected output.
    pub answer: Option<(String, String)>,
}

/// Returns the folder of the API reference.
pub fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/api")
}

/// Returns a page, given by its path from that folder on.
pub fn page(name: &str) -> String {
    std::fs::read_to_string(folder().join(name)).unwrap()
}

/// Checks the generated tables of a page, or rewrites them if `FILEGRID_UPDATE_DOCS` is 1.
///
/// A table stands between markers such as `<!-- fields A b -->` and `<!-- /fields -->`. `generate` gets the page, the
/// words of the first marker, and the old table.
pub fn check_tables(name: &str, generate: impl Fn(&str, &[&str], &str) -> String) {
    let old = page(name);
    let (mut new, mut rest) = (String::new(), old.as_str());
    while let Some((before, tail)) = rest.split_once("<!-- ") {
        let (marker, tail) = tail.split_once(" -->\n").unwrap();
        let words: Vec<_> = marker.split_whitespace().collect();
        let end = format!("<!-- /{} -->", words[0]);
        let (table, tail) = tail
            .split_once(&end)
            .unwrap_or_else(|| panic!("{name} lacks {end}"));
        new.extend([
            before,
            "<!-- ",
            marker,
            " -->\n",
            &generate(&old, &words, table),
            &end,
        ]);
        rest = tail;
    }
    new += rest;
    if new != old {
        let difference = old.lines().zip(new.lines()).find(|(old, new)| old != new);
        assert!(
            std::env::var_os("FILEGRID_UPDATE_DOCS").is_some_and(|value| value == "1"),
            "a table of {name} differs from its source: {difference:#?}; run this test with FILEGRID_UPDATE_DOCS=1"
        );
        std::fs::write(folder().join(name), new).unwrap();
    }
}

/// Returns the examples of a page. Any other block is an error, because it would remain untested.
pub fn examples(name: &str) -> Vec<Example> {
    let page = page(name);
    let mut examples: Vec<Example> = Vec::new();
    let mut lines = page.lines().enumerate();
    // True if only empty lines follow the previous block.
    let mut right_under = false;
    while let Some((number, line)) = lines.next() {
        let Some(kind) = line.strip_prefix("```") else {
            right_under &= line.is_empty();
            continue;
        };
        let place = format!("{name}:{}", number + 1);
        let block: Vec<_> = lines
            .by_ref()
            .map(|(_, line)| line)
            .take_while(|line| *line != "```")
            .collect();
        let text = block.join("\n");
        match (kind, examples.last_mut()) {
            ("sh", _) => examples.push(Example {
                place,
                script: text,
                answer: None,
            }),
            ("json" | "http" | "text", Some(example)) if right_under && example.answer.is_none() => {
                example.answer = Some((kind.to_owned(), text));
            }
            _ => panic!("{place}: block is neither a script nor its expected output"),
        }
        right_under = true;
    }
    examples
}

/// Runs examples on a server, after the texts in `replaced` were replaced in them.
pub fn run_on(server: &Server, all: &[Example], replaced: &[(&str, String)]) {
    let directory = tempfile::tempdir().unwrap();
    let address = format!("127.0.0.1:{}", server.port);
    let admin_address = format!("127.0.0.1:{}", server.port_of("admin"));
    let output = |number: usize, kind: &str| directory.path().join(format!("{number}.{kind}"));
    // Programs in the background end with the script.
    let mut script = "set -euo pipefail\ntrap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n".to_owned();
    for (number, example) in all.iter().enumerate() {
        let (out, err) = (output(number, "out"), output(number, "err"));
        // Checked before the real ports are inserted, which may contain these digits.
        let rest = replaced.iter().map(|(old, _)| *old).chain([ADDRESS]);
        let rest = rest.fold(example.script.clone(), |script, old| script.replace(old, ""));
        assert!(
            !rest.contains("8080"),
            "{}: unexpected address; use {ADDRESS}",
            example.place
        );
        let block = example.script.replace(ADDRESS, &address);
        let mut block = block.replace(ADMIN_ADDRESS, &admin_address);
        for (old, new) in replaced {
            block = block.replace(old, new);
        }
        script += &format!("{{\n{block}\n}} >{} 2>{}\n", out.display(), err.display());
    }
    // The output of this last command exists only if no block has failed.
    script += &format!(": >{}", output(all.len(), "out").display());
    bash(&script, directory.path(), server);
    for (number, example) in all.iter().enumerate() {
        let read = |kind| std::fs::read(output(number, kind)).unwrap_or_default();
        let (out, err) = (read("out"), String::from_utf8_lossy(&read("err")).into_owned());
        assert!(
            output(number + 1, "out").exists(),
            "{}: failed: {err}",
            example.place
        );
        let out = String::from_utf8(out).unwrap();
        let (kind, answer) = example.answer.clone().unwrap_or_default();
        let answer = answer.replace(ADDRESS, &address);
        assert!(
            answers(&kind, &answer, &out),
            "{}:\n{}\nprinted\n{out}\n{err}\ninstead of\n{answer}",
            example.place,
            example.script
        );
    }
}

/// Runs a script and passes it the keys of the first start, which some scripts ask for.
fn bash(script: &str, directory: &Path, server: &Server) {
    let mut command = Command::new("bash");
    command.args(["-c", script]);
    command.env("NO_PROXY", "127.0.0.1");
    // The scripts do not remove what `mktemp` has created.
    command.env("TMPDIR", directory);
    command.current_dir(directory).stdin(Stdio::piped());
    let mut child = crate::process::spawn(&mut command);
    let mut input = child.stdin.take().unwrap();
    let keys = server
        .keys()
        .iter()
        .map(String::as_str)
        .chain([server.operator_token()]);
    for (name, key) in ["AssociationKey", "AccessKey", "SecretKey", "OperatorToken"]
        .iter()
        .zip(keys)
    {
        // A script that does not read its input may have ended.
        let _ = writeln!(input, "{name}: {key}");
    }
    drop(input);
    child.wait().unwrap();
}

/// Returns true if the output matches the expected one.
fn answers(kind: &str, answer: &str, printed: &str) -> bool {
    match kind {
        "json" => same_json(&serde_json::from_str(answer).unwrap(), printed),
        "http" => same_http(answer, printed),
        _ => same_text(answer.trim_end(), printed.trim_end()),
    }
}

/// Compares JSON without regard to whitespace and the order of fields.
pub fn same_json(answer: &Value, printed: &str) -> bool {
    fn same(answer: &Value, printed: &Value) -> bool {
        match (answer, printed) {
            (Value::String(answer), _) if answer == "…" => true,
            (Value::String(answer), Value::String(printed)) => same_text(answer, printed),
            (Value::Array(answer), Value::Array(printed)) => {
                answer.len() == printed.len() && answer.iter().zip(printed).all(|(a, p)| same(a, p))
            }
            (Value::Object(answer), Value::Object(printed)) => {
                answer.len() == printed.len()
                    && answer
                        .iter()
                        .all(|(name, a)| printed.get(name).is_some_and(|p| same(a, p)))
            }
            _ => answer == printed,
        }
    }
    serde_json::from_str(printed).is_ok_and(|printed| same(answer, &printed))
}

/// Compares the status line, the expected fields, and the body.
pub fn same_http(answer: &str, printed: &str) -> bool {
    let printed = printed.replace("\r\n", "\n");
    let (head, body) = answer.split_once("\n\n").unwrap_or((answer, ""));
    let (printed_head, printed_body) = printed.split_once("\n\n").unwrap_or((&printed, ""));
    let same_body = match serde_json::from_str(body) {
        Ok(body) => same_json(&body, printed_body),
        Err(_) => same_text(body.trim_end(), printed_body.trim_end()),
    };
    let mut lines = head.lines();
    let same_status = lines.next() == printed_head.lines().next();
    same_status && same_body && lines.all(|field| printed_head.lines().any(|line| same_text(field, line)))
}

/// Compares texts. `…` matches any number of characters.
pub fn same_text(answer: &str, printed: &str) -> bool {
    let Some((first, rest)) = answer.split_once('…') else {
        return answer == printed;
    };
    let Some(mut printed) = printed.strip_prefix(first) else {
        return false;
    };
    let (middle, last) = rest.rsplit_once('…').unwrap_or(("", rest));
    for piece in middle.split('…') {
        let Some(at) = printed.find(piece) else {
            return false;
        };
        printed = &printed[at + piece.len()..];
    }
    printed.ends_with(last)
}
