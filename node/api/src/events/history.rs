//! `GET /history`: searches the events of an association, as pages or as an export.

use std::net::IpAddr;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_base::uring;
use filegrid_common::calendar;
use filegrid_files::UserFiles;
use filegrid_files::events::{HistoryKey, HistoryPage, HistoryQuery};
use filegrid_http::exchange::{BodyLength, Exchange, RequestHead, Response, ResponseHead};
use filegrid_http::urlencoded::pairs;
use filegrid_tree::AssociationId;
use filegrid_tree::TreePath;
use jiff::civil::Date;
use jiff::tz::TimeZone;

use super::csv;
use crate::Api;
use crate::limits::{EVENTS_PAGE_MAX_COUNT, HISTORY_PAGE_COUNT, HISTORY_REQUEST_BYTES};
use crate::request::json::shown_name;
use crate::request::query;

/// Parameters of `/admin/history`.
pub(crate) const OPERATOR_HISTORY_QUERY: &[&str] = &[
    "association",
    "since",
    "until",
    "types",
    "paths",
    "file",
    "name",
    "actor",
    "clientAddress",
    "requestId",
    "limit",
    "cursor",
];
/// Parameters of `/history`.
pub(crate) const HISTORY_QUERY: &[&str] = OPERATOR_HISTORY_QUERY.split_at(1).1;

/// Form of the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HistoryFormat {
    Page,
    Ndjson,
    Csv,
}

/// Parameters of a request.
pub(crate) struct HistoryRequest {
    format: HistoryFormat,
    pub(crate) association: Option<AssociationId>,
    pub(crate) query: HistoryQuery,
    pub(crate) cursor: HistoryKey,
    /// Maximum number of events.
    pub(crate) limit: usize,
}

/// Histories that a request reads.
pub(crate) trait HistorySource {
    /// Returns the newest events before a cursor, at most `limit`.
    async fn page(
        &mut self,
        exchange: &mut Exchange,
        query: &HistoryQuery,
        page: (HistoryKey, usize),
    ) -> Result<HistoryPage, Error>;
}

impl HistorySource for UserFiles {
    async fn page(
        &mut self,
        _: &mut Exchange,
        query: &HistoryQuery,
        page: (HistoryKey, usize),
    ) -> Result<HistoryPage, Error> {
        self.search_history(query, page).await
    }
}

/// Parses Unix milliseconds, a time of RFC 3339, or a date in UTC.
pub(super) fn parse_time(text: &str) -> Option<i64> {
    // A query turns the plus of an offset into a space.
    let time = calendar::parse_rfc3339(&text.replace(' ', "+"));
    let date = || {
        text.parse::<Date>()
            .ok()
            .filter(|_| text.len() == 10)?
            .to_zoned_datetime(TimeZone::UTC)
            .ok()
    };
    let time = time.or_else(|| date().map(|date| date.timestamp().as_millisecond()));
    // Smaller numbers are seconds, years or dates, which would silently select everything or nothing.
    let number = text
        .parse()
        .ok()
        .filter(|number| *number == 0 || *number >= 100_000_000_000);
    time.or(number)
}

impl HistoryRequest {
    pub(crate) fn parse(head: &RequestHead) -> Result<Self, Error> {
        let accept = String::from_utf8_lossy(head.header("accept").unwrap_or_default());
        let format = match accept {
            _ if head.method() == "HEAD" => HistoryFormat::Page,
            _ if accept.contains("text/csv") => HistoryFormat::Csv,
            _ if accept.contains("application/x-ndjson") => HistoryFormat::Ndjson,
            _ => HistoryFormat::Page,
        };
        let is_page = format == HistoryFormat::Page;
        let mut request = Self {
            format,
            association: None,
            query: HistoryQuery::default(),
            cursor: HistoryKey::END,
            limit: if is_page { HISTORY_PAGE_COUNT } else { usize::MAX },
        };
        for (name, value) in
            pairs(head.query().unwrap_or_default().as_bytes())?.filter(|(_, value)| !value.is_empty())
        {
            let invalid = |expected: &str| {
                Error::BadRequest(format!("{name}: {} is not {expected}", shown_name(&value)))
            };
            let time = || {
                parse_time(&value).ok_or_else(|| {
                    invalid("a time such as 2027-01-31T06:00:00Z, 2027-01-31 or Unix milliseconds")
                })
            };
            let query = &mut request.query;
            match name.as_ref() {
                "association" => {
                    request.association = Some(value.parse().map_err(|_| invalid("an AssociationKey"))?)
                }
                "since" => query.since_ms = Some(time()?),
                "until" => query.until_ms = Some(time()?),
                "types" => query.types.extend(value.split(',').map(str::to_owned)),
                "paths" => query.paths.push(value.to_string()),
                "file" => query.file = Some(TreePath::parse(&value).map_err(|_| invalid("a path"))?),
                "name" => query.name = Some(value.to_lowercase()),
                "actor" => query.actor = Some(value.to_string()),
                "clientAddress" => {
                    query.address = Some(
                        value
                            .parse::<IpAddr>()
                            .map_err(|_| invalid("an IP address"))?
                            .to_canonical(),
                    );
                }
                "requestId" => {
                    query.request_id =
                        Some(u64::from_str_radix(&value, 16).map_err(|_| invalid("the ID of a request"))?);
                }
                "limit" => {
                    let max = if is_page {
                        EVENTS_PAGE_MAX_COUNT
                    } else {
                        usize::MAX
                    };
                    request.limit =
                        usize::try_from(query::number("limit", &value, 1..=max as u64)?).unwrap_or(max);
                }
                "cursor" => request.cursor = value.parse().map_err(|()| invalid("the cursor of a page"))?,
                other => {
                    return Err(Error::BadRequest(format!("the parameter {other} is unknown"))
                        .with(ErrorCode::UnknownField.at(other)));
                }
            }
        }
        Ok(request)
    }

    /// Returns true if the response must have all events, and no cursor.
    pub(crate) fn is_export(&self) -> bool {
        self.format != HistoryFormat::Page
    }

    /// Returns the reason why the period of a request is probably not the intended one.
    fn warning(&self) -> Option<&'static str> {
        let (since_ms, until_ms) = (self.query.since_ms?, self.query.until_ms.unwrap_or(i64::MAX));
        if since_ms >= until_ms {
            return Some("until: the period is empty; for one day, send the next day as until");
        }
        let is_future = since_ms > filegrid_base::clock::now_ms() + 86_400_000;
        is_future.then_some("since: this time is in the future; a number counts as Unix milliseconds")
    }

    /// Returns a page as JSON, without its closing brace.
    pub(crate) fn open_page(&self, page: &HistoryPage) -> String {
        let items: Vec<_> = page.items().map(|(_, item)| item.as_str()).collect();
        let cursor = page
            .cursor()
            .map_or("null".to_owned(), |cursor| format!("\"{cursor}\""));
        let warnings = self
            .warning()
            .map(|text| format!(",\"warnings\":[\"{text}\"]"))
            .unwrap_or_default();
        format!("{{\"items\":[{}],\"cursor\":{cursor}{warnings}", items.join(","))
    }

    /// Sends all events, page by page. An error after the first one breaks the response off.
    pub(crate) async fn export(
        &self,
        exchange: &mut Exchange,
        head: ResponseHead,
        source: &mut impl HistorySource,
    ) -> Result<(), Error> {
        let (kind, name, mut text) = match self.format {
            HistoryFormat::Csv => ("text/csv; charset=utf-8", "history.csv", csv::HEADER.to_owned()),
            HistoryFormat::Ndjson | HistoryFormat::Page => {
                ("application/x-ndjson", "history.ndjson", String::new())
            }
        };
        let disposition = format!("attachment; filename=\"{name}\"");
        let mut head = Some(
            head.field("Content-Type", kind)
                .field("Content-Disposition", &disposition),
        );
        let (mut cursor, mut left) = (Some(self.cursor), self.limit);
        while let Some(before) = cursor.filter(|_| left > 0) {
            let page = source
                .page(exchange, &self.query, (before, left.min(EVENTS_PAGE_MAX_COUNT)))
                .await?;
            if let Some(head) = head.take() {
                exchange.start(head, BodyLength::Chunked).await?;
            }
            for (index, (_, item)) in page.items().enumerate() {
                match self.format {
                    HistoryFormat::Csv => csv::push_row(&mut text, item),
                    HistoryFormat::Ndjson | HistoryFormat::Page => text.extend([item.as_str(), "\n"]),
                }
                left -= 1;
                if index % HISTORY_PAGE_COUNT == HISTORY_PAGE_COUNT - 1 {
                    exchange.write(std::mem::take(&mut text).as_bytes()).await?;
                    uring::yield_now().await;
                }
            }
            if !text.is_empty() {
                exchange.write(std::mem::take(&mut text).as_bytes()).await?;
            }
            cursor = page.cursor();
            // A search that finds nothing writes nothing, and would not notice that its client is gone.
            if cursor.is_some() && page.items().next().is_none() {
                exchange
                    .wait_for(uring::sleep(Duration::from_millis(1)))
                    .await
                    .ok_or(Error::Disconnected)?;
            }
        }
        exchange.finish().await
    }
}

impl Api {
    pub(crate) async fn read_history(
        &self,
        exchange: &mut Exchange,
        mut files: UserFiles,
    ) -> Result<(), Error> {
        let request = HistoryRequest::parse(exchange.head())?;
        let mut memory = files.memory();
        memory.charge(HISTORY_REQUEST_BYTES)?;
        let head = self.head(exchange, 200).field("Cache-Control", "no-store");
        if request.is_export() {
            return request.export(exchange, head, &mut files).await;
        }
        let page = files
            .search_history(&request.query, (request.cursor, request.limit))
            .await?;
        let body = (request.open_page(&page) + "}").into_bytes().into();
        let head = head.field("Content-Type", "application/json");
        exchange.reply(Response { head, body }).await
    }
}
