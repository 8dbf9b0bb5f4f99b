//! `filegridctl history`.

use std::net::IpAddr;

use clap::Args;

use crate::admin_client::AdminClient;
use crate::output::CommandOutput;

#[derive(Debug, Args)]
pub(super) struct History {
    /// Key, handle or name of the association [default: all, and the cluster itself].
    #[arg(long)]
    association: Option<String>,
    /// Earliest time, such as 2027-01-31 or 2027-01-31T06:00:00+01:00.
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Time that the events precede.
    #[arg(long, value_name = "TIME", conflicts_with = "follow")]
    until: Option<String>,
    /// Type, such as file.downloaded; can be repeated.
    #[arg(long = "type", value_name = "TYPE")]
    types: Vec<String>,
    /// Path or pattern, such as /in/a.csv, /in/ or *.pdf; can be repeated.
    #[arg(long = "path", value_name = "PATTERN")]
    paths: Vec<String>,
    /// Path of one file, which is followed through renames, copies and flows.
    #[arg(long, value_name = "PATH")]
    file: Option<String>,
    /// Name of an account or operator, AccessKey, or ID of a link.
    #[arg(long, value_name = "NAME")]
    actor: Option<String>,
    /// Address of the client.
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// ID of a request or session.
    #[arg(long, value_name = "ID")]
    request: Option<String>,
    /// Maximum number of events [default: 100; with --csv all].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Print the latest events, the oldest first, then each new one. With --json, one object a line.
    #[arg(long)]
    follow: bool,
    /// Print CSV, for a spreadsheet.
    #[arg(long, conflicts_with = "follow")]
    csv: bool,
}

impl History {
    pub(super) fn run(&self, client: &AdminClient, is_json: bool) -> Result<CommandOutput, String> {
        let association = self
            .association
            .as_deref()
            .map(|name| client.association_key(Some(name)));
        let single = [
            ("association", association.transpose()?.map(|key| key.to_string())),
            ("since", self.since.clone()),
            ("until", self.until.clone()),
            ("file", self.file.clone()),
            ("actor", self.actor.clone()),
            ("clientAddress", self.address.map(|address| address.to_string())),
            ("requestId", self.request.clone()),
        ];
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(
            single
                .into_iter()
                .filter_map(|(name, value)| Some((name, value?))),
        );
        query.extend_pairs(self.types.iter().map(|kind| ("types", kind)));
        query.extend_pairs(self.paths.iter().map(|pattern| ("paths", pattern)));
        let path = format!("/admin/history?{}", query.finish());
        match (self.csv, self.follow) {
            (true, _) if is_json => Err("--csv and --json exclude each other; use one of them".to_owned()),
            (true, _) => client.export_history(&path, self.limit),
            (false, true) => client.follow_history(&path, self.limit.unwrap_or(100), is_json),
            (false, false) => client.search_history(&path, self.limit.unwrap_or(100)),
        }
    }
}
