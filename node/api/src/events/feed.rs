//! `GET /events`: the change feed of an association, as pages or as a stream.

use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, Instant};

use filegrid_auth::{Principal, Scope};
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_base::limits::DRAIN_RETRY_S;
use filegrid_base::{clock, uring};
use filegrid_files::events::{
    ActivityBatch, ClientEvent, EventCursor, EventFilter, OpenStream, ServerEvent, UserEvents, needs_history,
};
use filegrid_http::exchange::{BodyLength, Exchange, RequestHead};
use filegrid_http::urlencoded::pairs;
use filegrid_tree::TreePath;
use futures::future::{Either, select};
use serde::Serialize;

use crate::limits::{EVENTS_HEARTBEAT, EVENTS_PAGE_MAX_COUNT, EVENTS_PATTERNS_FREE_BYTES, EVENTS_WAIT_MAX_S};
use crate::request::query;
use crate::{Api, unavailable};

/// Events that are read and sent together: some 60 KiB.
const BATCH_MAX_COUNT: usize = 100;

/// Form of the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FeedFormat {
    /// One JSON object.
    Page,
    /// A stream with one JSON object per line.
    Ndjson,
    /// A stream of server-sent events, which browsers read.
    EventStream,
}

impl FeedFormat {
    fn of(head: &RequestHead) -> Self {
        let accept = head.header("accept").unwrap_or_default();
        let accepts = |kind: &[u8]| accept.windows(kind.len()).any(|part| part == kind);
        // A response to HEAD has no body that could be a stream.
        if head.method() == "HEAD" {
            Self::Page
        } else if accepts(b"text/event-stream") {
            Self::EventStream
        } else if accepts(b"application/x-ndjson") {
            Self::Ndjson
        } else {
            Self::Page
        }
    }

    fn content_type(self) -> &'static str {
        match self {
            Self::Page => "application/json",
            Self::Ndjson => "application/x-ndjson",
            Self::EventStream => "text/event-stream",
        }
    }
}

/// Position at which a response begins.
#[derive(Debug, PartialEq, Eq)]
enum FeedStart {
    /// Before the oldest stored event.
    Oldest,
    /// After the last event.
    Now,
    After(EventCursor),
}

/// Parameters of a request.
struct FeedRequest {
    format: FeedFormat,
    start: FeedStart,
    /// Position in the activities, if the cursor has one.
    activity: Option<u64>,
    /// True if the types need `history.read`.
    needs_history: bool,
    /// Maximum number of events.
    limit: usize,
    /// Time without events after which the response ends; `None` for a stream that does not end by itself.
    wait: Option<Duration>,
    filter: EventFilter,
}

impl FeedRequest {
    fn parse(head: &RequestHead, root: &TreePath) -> Result<Self, Error> {
        let format = FeedFormat::of(head);
        let is_page = format == FeedFormat::Page;
        let (mut types, mut paths, mut exclude) = (Vec::new(), Vec::new(), None);
        let mut cursor = String::new();
        let mut limit = if is_page {
            EVENTS_PAGE_MAX_COUNT
        } else {
            usize::MAX
        };
        let mut wait = is_page.then_some(Duration::ZERO);
        for (name, value) in pairs(head.query().unwrap_or_default().as_bytes())? {
            let value = value.into_owned();
            match name.as_ref() {
                "cursor" => cursor = value,
                "limit" => {
                    let number = query::number("limit", &value, 1..=limit as u64)?;
                    limit = usize::try_from(number).unwrap_or(limit);
                }
                "wait" => {
                    wait = Some(Duration::from_secs(query::number(
                        "wait",
                        &value,
                        0..=EVENTS_WAIT_MAX_S,
                    )?));
                }
                "types" => types.push(value),
                "paths" => paths.push(value),
                "exclude" => exclude.get_or_insert_with(Vec::new).push(value),
                other => {
                    return Err(Error::BadRequest(format!("the parameter {other} is unknown"))
                        .with(ErrorCode::UnknownField.at(other)));
                }
            }
        }
        // An empty value stands for an empty list.
        for list in [&mut types, &mut paths].into_iter().chain(&mut exclude) {
            list.retain(|value| !value.is_empty());
        }
        // Browsers send the position at which a stream broke off, and the first `cursor` again.
        if let Some(last) = head.header("last-event-id").filter(|last| !last.is_empty()) {
            cursor = String::from_utf8_lossy(last).into_owned();
        }
        let activity = cursor
            .rsplit_once('~')
            .and_then(|(front, number)| Some((front.len(), number.parse().ok()?)));
        cursor.truncate(activity.map_or(usize::MAX, |(length, _)| length));
        Ok(Self {
            format,
            activity: activity.map(|(_, number)| number),
            needs_history: needs_history(&types),
            start: match cursor.as_str() {
                "" => FeedStart::Oldest,
                "now" => FeedStart::Now,
                cursor => FeedStart::After(cursor.parse()?),
            },
            limit,
            wait,
            filter: EventFilter::new(root, &types, &paths, exclude.as_deref())?,
        })
    }
}

/// Line of a stream in NDJSON. One without an event only tells the position.
#[derive(Serialize)]
struct Line<'a, E> {
    #[serde(flatten)]
    event: Option<&'a E>,
    cursor: String,
}

impl Api {
    pub(crate) async fn read_events(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let request = FeedRequest::parse(exchange.head(), &principal.root)?;
        let files = exchange.files()?;
        if request.needs_history {
            files.require(Scope::HistoryRead)?;
        }
        let mut memory = files.memory();
        let pattern_bytes = request.filter.memory_bytes();
        if memory
            .charge(pattern_bytes.saturating_sub(EVENTS_PATTERNS_FREE_BYTES))
            .is_err()
        {
            return Err(unavailable(
                "too many requests with long patterns are open: use shorter ones",
            ));
        }
        let (last, events) = (files.store_events().await?, files.events()?);
        let skips_expired = request.start == FeedStart::Oldest;
        let activity = match request.activity {
            _ if !request.filter.has_activities() => None,
            None if skips_expired => Some(0),
            None => Some(events.last_activity()?),
            position => position,
        };
        let cursor = match request.start {
            FeedStart::Oldest => events.oldest()?,
            FeedStart::Now => EventCursor::after(last),
            FeedStart::After(cursor) => cursor,
        };
        let stream = files.open_stream();
        let now = clock::monotonic();
        let feed = FeedResponse {
            api: self,
            exchange,
            principal,
            format: request.format,
            filter: request.filter,
            left: request.limit,
            wait: request.wait,
            cursor,
            activity,
            skips_expired,
            events,
            is_at_end: false,
            is_empty: true,
            active_at: now,
            sent_at: now,
        };
        feed.send_all(&stream).await
    }

    /// Relays a request for events, which may last until this node stops.
    pub(crate) async fn relay_events(&self, exchange: &mut Exchange, node: u64) -> Result<(), Error> {
        if let Either::Left((relayed, _)) =
            select(pin!(self.relay(exchange, node)), pin!(self.drain.begun())).await
        {
            return relayed;
        }
        if exchange.is_started() {
            return exchange.finish().await;
        }
        Err(Error::Unavailable {
            detail: "the node is stopping".to_owned(),
            retry_after: Duration::from_secs(DRAIN_RETRY_S),
        })
    }
}

/// Response with events while it is being sent.
struct FeedResponse<'a> {
    api: &'a Api,
    exchange: &'a mut Exchange,
    principal: Rc<Principal>,
    format: FeedFormat,
    filter: EventFilter,
    /// Number of events that may still be sent.
    left: usize,
    wait: Option<Duration>,
    /// Position up to which events were read.
    cursor: EventCursor,
    /// The same for activities, if the client wants some.
    activity: Option<u64>,
    /// True before the first read from the oldest event on, which may expire until then.
    skips_expired: bool,
    events: UserEvents,
    is_at_end: bool,
    is_empty: bool,
    /// Time of the last event, or of the request.
    active_at: Instant,
    /// Time at which bytes were last sent.
    sent_at: Instant,
}

impl FeedResponse<'_> {
    /// Sends events until the page is complete or the stream must end.
    async fn send_all(mut self, stream: &OpenStream) -> Result<(), Error> {
        while !stream.must_end()
            && !self.api.drain.is_draining()
            && self.principal.expires_s() > clock::now_s()
        {
            let Some((events, activities)) = self.read().await? else {
                break;
            };
            self.send(&events, activities).await?;
            drop(events);
            self.send_notices().await?;
            if self.left == 0 {
                break;
            }
            if self.is_at_end {
                let is_complete = self.format == FeedFormat::Page && !self.is_empty;
                let idle = clock::monotonic().duration_since(self.active_at);
                if is_complete || self.wait.is_some_and(|wait| idle >= wait) {
                    break;
                }
                if !self.wait_for_change(stream).await {
                    // The client has disconnected, which is the usual end of a stream.
                    return Ok(());
                }
            }
        }
        self.finish().await
    }

    /// Reads the next events. Returns `None` if the client was so slow that they are no longer stored.
    async fn read(&mut self) -> Result<Option<(Vec<ClientEvent>, Option<ActivityBatch>)>, Error> {
        let max = self.left.min(BATCH_MAX_COUNT);
        let batch = self.events.next(&self.filter, &self.cursor, max).await?;
        let (skips_expired, room) = (
            std::mem::take(&mut self.skips_expired),
            self.left - batch.events.len(),
        );
        let activities = self.activity.filter(|_| room > 0);
        let activities =
            activities.map(|position| self.events.next_activities(&self.filter, position, room.min(max)));
        let activities = activities.transpose()?;
        // Position 0 is before the oldest activity that is stored.
        let has_lost = activities.as_ref().is_some_and(|batch| batch.has_expired) && self.activity != Some(0);
        if (batch.expired.is_some() && !skips_expired) || has_lost {
            return if self.exchange.is_started() {
                Ok(None)
            } else {
                Err(Error::CursorExpired)
            };
        }
        self.cursor = batch.cursor;
        self.is_at_end = batch.is_at_end && activities.as_ref().is_none_or(|batch| batch.is_at_end);
        Ok(Some((batch.events, activities)))
    }

    /// Returns a position as clients get it: with that in the activities after a `~`.
    fn shown(&self, cursor: &EventCursor) -> String {
        self.activity
            .map_or_else(|| cursor.to_string(), |number| format!("{cursor}~{number}"))
    }

    /// Waits for a change, or until something else is due. Returns false if the client has disconnected.
    async fn wait_for_change(&mut self, stream: &OpenStream) -> bool {
        let now = clock::monotonic();
        let token = Duration::from_secs(self.principal.expires_s().saturating_sub(clock::now_s()));
        let mut pause = token;
        if self.format != FeedFormat::Page {
            pause = pause.min((self.sent_at + EVENTS_HEARTBEAT).duration_since(now));
        }
        if let Some(wait) = self.wait {
            pause = pause.min((self.active_at + wait).duration_since(now));
        }
        let event = async {
            let (changed, is_due) = (pin!(stream.changed()), pin!(uring::sleep(pause)));
            select(select(changed, is_due), pin!(self.api.drain.begun())).await;
        };
        self.exchange.wait_for(event).await.is_some()
    }

    /// Sends events. Without any, a stream sends its position at the start and when it was silent for long.
    ///
    /// So proxies keep the connection, and the position of a client that sees few events does not expire.
    async fn send(&mut self, events: &[ClientEvent], activities: Option<ActivityBatch>) -> Result<(), Error> {
        let now = clock::monotonic();
        let mut piece = Vec::new();
        for event in events {
            self.add_event(&mut piece, event, &event.cursor);
        }
        if let Some(batch) = activities {
            for event in batch.events {
                self.activity = Some(event.number);
                let event: serde_json::Value = serde_json::from_str(&event.json).unwrap_or_default();
                self.add_event(&mut piece, &event, &self.cursor.clone());
            }
            self.activity = Some(batch.position);
        }
        let is_silent = now.duration_since(self.sent_at) >= EVENTS_HEARTBEAT || !self.exchange.is_started();
        if piece.is_empty() && is_silent {
            self.write_position(&mut piece);
        }
        if piece.is_empty() {
            return Ok(());
        }
        self.start().await?;
        self.sent_at = now;
        self.exchange.write(&piece).await
    }

    /// Sends the new events without a sequence. Nobody gets them later, so they do not change the position.
    async fn send_notices(&mut self) -> Result<(), Error> {
        let notices = self.events.notices(&self.filter, self.left);
        if notices.is_empty() {
            return Ok(());
        }
        let (mut piece, cursor) = (Vec::new(), self.cursor.clone());
        for notice in notices {
            self.add_event(&mut piece, &ServerEvent::of(&notice), &cursor);
        }
        self.start().await?;
        self.sent_at = clock::monotonic();
        self.exchange.write(&piece).await
    }

    /// Adds an event to the bytes to send. `cursor` is the position after it.
    fn add_event(&mut self, piece: &mut Vec<u8>, event: &impl Serialize, cursor: &EventCursor) {
        self.write_event(piece, event, cursor);
        self.left -= 1;
        self.is_empty = false;
        self.active_at = clock::monotonic();
    }

    fn write_event(&self, piece: &mut Vec<u8>, event: &impl Serialize, cursor: &EventCursor) {
        let cursor = self.shown(cursor);
        // Writing to a vector does not fail.
        match self.format {
            FeedFormat::Page => {
                let front = if self.is_empty { "{\"items\":[" } else { "," };
                piece.extend_from_slice(front.as_bytes());
                let _ = serde_json::to_writer(piece, event);
            }
            FeedFormat::Ndjson => write_line(piece, Some(event), cursor),
            FeedFormat::EventStream => {
                piece.extend_from_slice(format!("id: {cursor}\ndata: ").as_bytes());
                let _ = serde_json::to_writer(&mut *piece, event);
                piece.extend_from_slice(b"\n\n");
            }
        }
    }

    /// Writes the position of a stream. A page has it at its end.
    fn write_position(&self, piece: &mut Vec<u8>) {
        match self.format {
            FeedFormat::Page => {}
            FeedFormat::Ndjson => write_line(piece, None::<&ClientEvent>, self.shown(&self.cursor)),
            FeedFormat::EventStream => {
                piece.extend_from_slice(format!("id: {}\n\n", self.shown(&self.cursor)).as_bytes());
            }
        }
    }

    async fn start(&mut self) -> Result<(), Error> {
        if self.exchange.is_started() {
            return Ok(());
        }
        let head = self.api.head(self.exchange, 200);
        let head = head
            .field("Content-Type", self.format.content_type())
            .field("Cache-Control", "no-store")
            // nginx would hold back events until its buffer is full.
            .field("X-Accel-Buffering", "no");
        self.exchange.start(head, BodyLength::Chunked).await
    }

    async fn finish(mut self) -> Result<(), Error> {
        if self.format == FeedFormat::Page {
            if self.is_empty {
                // The rights may have changed while the request was waiting.
                self.exchange.files()?.check_stream()?;
                let page = format!("{{\"items\":[],\"cursor\":\"{}\"}}", self.shown(&self.cursor));
                return self.api.json(self.exchange, 200, page.into_bytes()).await;
            }
            let end = format!("],\"cursor\":\"{}\"}}", self.shown(&self.cursor));
            self.exchange.write(end.as_bytes()).await?;
        }
        self.start().await?;
        self.exchange.finish().await
    }
}

fn write_line(piece: &mut Vec<u8>, event: Option<&impl Serialize>, cursor: String) {
    // Writing to a vector does not fail.
    let _ = serde_json::to_writer(&mut *piece, &Line { event, cursor });
    piece.push(b'\n');
}

#[cfg(test)]
mod tests {
    use filegrid_http::exchange::parse_head;

    use super::*;

    fn parse(target: &str, fields: &str) -> Result<FeedRequest, Error> {
        let text = format!("GET {target} HTTP/1.1\r\nHost: a\r\n{fields}\r\n");
        let (head, _) = parse_head(text.as_bytes()).unwrap().unwrap();
        FeedRequest::parse(&head, &TreePath::root())
    }

    #[test]
    fn parameters_have_defaults_for_each_format() {
        let page = parse("/events", "").unwrap();
        assert_eq!((page.format, page.start), (FeedFormat::Page, FeedStart::Oldest));
        assert_eq!(
            (page.limit, page.wait),
            (EVENTS_PAGE_MAX_COUNT, Some(Duration::ZERO))
        );
        let stream = parse("/events?cursor=now&limit=2000", "Accept: text/event-stream\r\n").unwrap();
        assert_eq!(
            (stream.format, stream.start),
            (FeedFormat::EventStream, FeedStart::Now)
        );
        assert_eq!((stream.limit, stream.wait), (2000, None));
        let again = parse("/events?cursor=now", "Last-Event-ID: e7\r\n").unwrap();
        assert_eq!(again.start, FeedStart::After(EventCursor::after(7)));
        assert!(parse("/events?types=&paths=&exclude=&wait=60", "").is_ok());
    }

    #[test]
    fn invalid_parameters_are_named() {
        for (query, name) in [
            ("limit=0", "limit"),
            ("limit=1001", "limit"),
            ("wait=61", "wait"),
            ("wait=x", "wait"),
            ("cursor=42", "cursor"),
            ("types=file.gone", "types"),
            ("paths=%5B", "paths"),
            ("exclude=a&exclude=%5B", "exclude"),
        ] {
            let error = parse(&format!("/events?{query}"), "").err().unwrap().to_string();
            assert!(error.starts_with(&format!("{name}: ")), "{error}");
        }
    }
}
