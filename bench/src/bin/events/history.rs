//! Disk space, memory and time of searches of a long history.

use std::fmt::Write as _;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use futures::future::try_join_all;
use loadtest::clock;
use loadtest::process::wait_until_idle;
use serde_json::{Value, json};

use crate::metric::{Metric, Rounds, Sample};
use crate::node::{Environment, Node};
use crate::principal::{ApiClient, Principal, block_on};
use crate::print_progress;

/// API users who cause the events, each on a connection of its own.
const USER_COUNT: usize = 20;
/// Files of one upload. Each one is downloaded afterwards.
const REQUEST_FILES: usize = 10;
/// Uploads after which a user replaces its files, so that the tree has hardly more than the history.
const DIRECTORY_COUNT: usize = 100;
/// Parts of the run, after each of which the memory is read.
const STEP_COUNT: usize = 10;
/// Accounts that exist beside the events, for the lists of the pages.
const ACCOUNT_COUNT: usize = 20_000;
/// Key of these accounts. Nobody has its private part.
const PUBLIC_KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIPrYMg2sss/jTGmiBYvQ/FUnzCu/2dTeQy5e6lumg20G";
/// Repetitions of each search.
const SEARCH_COUNT: usize = 11;
/// Time after which the node has stored and packed all events.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// Causes about `events` events on a new node, and searches them. Returns two tables.
pub(crate) fn measure(environment: &Environment, events: usize) -> Result<String, String> {
    let node = Node::start(environment)?;
    block_on(async {
        // Only the oldest block has this user and its paths, so a search for them reads all summaries.
        let (rare_name, rare) = node.create_user().await?;
        exchange(&rare, USER_COUNT, 0..1).await?;
        let mut users = Vec::new();
        for _ in 0..USER_COUNT {
            users.push(node.create_user().await?);
        }
        let owner = node.log_in().await?;
        for part in 0..USER_COUNT {
            create_accounts(&owner, part).await?;
        }
        let rounds = events.div_ceil(STEP_COUNT * USER_COUNT * REQUEST_FILES * 2);
        let mut text =
            "| events | MiB of anonymous memory | bytes an event in `tree/` | in `tree.copy` |\n".to_owned();
        text += "|---:|---:|---:|---:|\n";
        let mut times = Vec::new();
        for step in 0..STEP_COUNT {
            let work = users.iter().enumerate();
            try_join_all(
                work.map(|(number, (_, user))| exchange(user, number, step * rounds..(step + 1) * rounds)),
            )
            .await?;
            times.push(jiff::Timestamp::now().as_millisecond());
            tokio::time::sleep(SETTLE_TIME).await;
            wait_until_idle(node.pid())?;
            let count = ((step + 1) * rounds * USER_COUNT * REQUEST_FILES * 2) as u64;
            let [tree, copy] = ["tree", "tree.copy"].map(|name| disk_bytes(&node.data().join(name)) / count);
            let line = format!("| {count} | {} | {tree} | {copy} |", node.anonymous_mib()?);
            print_progress(&line);
            // Writing to a String cannot fail.
            let _ = writeln!(text, "{line}");
        }
        let (busy_name, _) = users.first().ok_or("there is no user")?;
        let [since, until, ..] = times[..] else {
            return Err("there is no period".to_owned());
        };
        let searches = [
            ("the newest events", String::new()),
            (
                "a path that changes all the time",
                format!("paths={}", path_of(0, 0, 0)),
            ),
            (
                "a path of the oldest events",
                format!("paths={}", path_of(USER_COUNT, 0, 0)),
            ),
            ("a busy account", format!("actor={busy_name}")),
            ("an account of the oldest events", format!("actor={rare_name}")),
            ("an early period", format!("since={since}&until={until}")),
        ];
        text += "\n| first page for | items | seconds |\n|---|---:|---:|\n";
        let mut client = node.log_in().await?.client();
        let pages = [
            (
                "the timeline of a path that changes all the time",
                format!("/history?file={}", path_of(0, 0, 0)),
            ),
            (
                "the timeline of an old file",
                format!("/history?file={}", path_of(USER_COUNT, 0, 0)),
            ),
            (
                "the sums of the overview",
                "/traffic?since=2000-01-01&by=hour".to_owned(),
            ),
            ("the accounts by name", "/ftpaccounts/search".to_owned()),
            (
                "the accounts that match a text",
                "/ftpaccounts/search?match=99&sort=-lastLoginAt".to_owned(),
            ),
        ];
        let searches = searches.map(|(title, query)| (title, format!("/history?{query}")));
        for (title, route) in searches.into_iter().chain(pages) {
            let (count, seconds) = search(&mut client, &route).await?;
            let _ = writeln!(text, "| {title} | {count} | {seconds} |");
        }
        Ok(text)
    })
}

/// Creates a part of the accounts in one request.
///
/// They have a key, since the hash of a password would take long.
async fn create_accounts(owner: &Principal, part: usize) -> Result<(), String> {
    let accounts = (part..ACCOUNT_COUNT).step_by(USER_COUNT).map(|number| {
        let account =
            json!({"accessRights": "RW", "chroot": format!("/partners/{number}"), "rsaKey": PUBLIC_KEY});
        (format!("partner-{number}"), account)
    });
    let document = json!({"accounts": accounts.collect::<serde_json::Map<_, _>>()});
    let route = format!("/configurations/part-{part}");
    owner.client().request("PUT", &route, &document).await.map(drop)
}

fn path_of(user: usize, round: usize, file: usize) -> String {
    format!(
        "/partners/{user}/{}/invoice-{:06}.xml",
        round % DIRECTORY_COUNT,
        (user * DIRECTORY_COUNT + round % DIRECTORY_COUNT) * REQUEST_FILES + file
    )
}

/// Uploads and downloads files. All contents differ, since equal checksums would compress.
async fn exchange(user: &Principal, number: usize, rounds: Range<usize>) -> Result<(), String> {
    let mut client = user.client();
    for round in rounds {
        let paths: Vec<_> = (0..REQUEST_FILES)
            .map(|file| path_of(number, round, file))
            .collect();
        let files = paths.iter().filter_map(|path| path.rsplit_once('/'));
        let files: Vec<_> = files
            .map(|(directory, name)| (directory.to_owned(), name.to_owned()))
            .collect();
        client
            .upload(&files, |file| format!("[{number},{round},{file}]"))
            .await?;
        for path in paths {
            client
                .request("GET", &format!("/api/download/single?path={path}"), &Value::Null)
                .await?;
        }
    }
    Ok(())
}

/// Returns the number of items on the first page of a search, and the time that it takes.
async fn search(client: &mut ApiClient, route: &str) -> Result<(usize, String), String> {
    let (mut rounds, mut count) = (Rounds::default(), 0);
    for _ in 0..SEARCH_COUNT {
        let began = clock::now();
        let page = client.request("GET", route, &Value::Null).await?;
        rounds.add(Sample::from([(Metric::Seconds, began.elapsed().as_secs_f64())]));
        count = page.get("items").and_then(Value::as_array).map_or(0, Vec::len);
    }
    if count == 0 {
        return Err(format!("the search {route} has found nothing"));
    }
    Ok((count, rounds.show(Metric::Seconds)))
}

/// Returns the disk space of a file or a directory. Files that vanish meanwhile count as empty.
fn disk_bytes(path: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt as _;
    let own = path.metadata().map_or(0, |metadata| metadata.blocks() * 512);
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    own + entries.map(|entry| disk_bytes(&entry.path())).sum::<u64>()
}
