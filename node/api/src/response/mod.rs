//! Responses to clients, with the fields that all of them have.

mod cors;
pub(crate) mod json_array;
pub(crate) mod page_writer;
pub(crate) mod secret_urls;

use std::borrow::Cow;

use filegrid_base::error::Error;
use filegrid_base::metrics;
use filegrid_files::ChangeId;
use filegrid_http::exchange::{Exchange, Response, ResponseHead};
use serde::Serialize;

use self::secret_urls::with_secrecy_fields;
use crate::upload::tus;
use crate::{Api, internal};

/// Response body of a request that succeeded and returns no data.
pub(crate) const OK: &[u8] = br#"{"rslt":"OK"}"#;

impl Api {
    /// Returns a response head with the fields that all responses of the route have.
    pub(crate) fn head(&self, exchange: &Exchange, status: u16) -> ResponseHead {
        self.with_common_fields(exchange, ResponseHead::new(status))
    }

    pub(crate) fn with_common_fields(&self, exchange: &Exchange, head: ResponseHead) -> ResponseHead {
        let (request, head) = (exchange.head(), self.with_cors(exchange, head));
        with_secrecy_fields(request, tus::with_tus_fields(request, head))
    }

    pub(crate) async fn json_of(&self, exchange: &mut Exchange, value: &impl Serialize) -> Result<(), Error> {
        self.json(exchange, 200, to_json(value)?).await
    }

    /// Replies with a new object.
    pub(crate) async fn created(&self, exchange: &mut Exchange, value: &impl Serialize) -> Result<(), Error> {
        self.json(exchange, 201, to_json(value)?).await
    }

    /// Replies that the request is done and returns nothing.
    pub(crate) async fn no_content(&self, exchange: &mut Exchange) -> Result<(), Error> {
        exchange.reply(empty(self.head(exchange, 204))).await
    }

    /// Replies with JSON, which may contain secrets and private data: no cache may store it.
    pub(crate) async fn json(
        &self,
        exchange: &mut Exchange,
        status: u16,
        body: Vec<u8>,
    ) -> Result<(), Error> {
        let head = self
            .head(exchange, status)
            .field("Content-Type", "application/json")
            .field("Cache-Control", "no-store");
        let body = Cow::Owned(body);
        exchange.reply(Response { head, body }).await
    }

    /// Replies with a list, which counts against the memory of the association until the client has it.
    ///
    /// Patterns and replies of receivers can make it many megabytes long.
    pub(crate) async fn send_list(
        &self,
        exchange: &mut Exchange,
        list: &impl Serialize,
    ) -> Result<(), Error> {
        let body = to_json(list)?;
        let mut memory = exchange.files()?.memory();
        memory.charge(body.len())?;
        self.json(exchange, 200, body).await
    }

    /// Sends the result of [`problem_with_errors`], which may be as long as a list.
    pub(crate) async fn send_problem(&self, exchange: &mut Exchange, problem: Response) -> Result<(), Error> {
        let mut memory = exchange.files()?.memory();
        memory.charge(problem.body.len())?;
        let head = self.with_common_fields(exchange, problem.head);
        exchange.reply(Response { head, ..problem }).await
    }

    /// Counts a change of files, and replies with its ID.
    pub(crate) async fn done(&self, exchange: &mut Exchange, change: &ChangeId) -> Result<(), Error> {
        let (head, body) = (self.count_change(exchange, change), Cow::Borrowed(OK));
        exchange.reply(Response { head, body }).await
    }

    /// Counts a change of files, and returns the head of the response with its ID.
    pub(crate) fn count_change(&self, exchange: &Exchange, change: &ChangeId) -> ResponseHead {
        metrics::mine().via(exchange.via()).changes.add(1);
        self.head(exchange, 200)
            .field("Content-Type", "application/json")
            .field("Filegrid-Event", &change.to_string())
    }
}

/// Returns a response without a body.
pub(crate) fn empty(head: ResponseHead) -> Response {
    let body = Cow::Borrowed(&[][..]);
    Response { head, body }
}

pub(crate) fn to_json(value: &impl Serialize) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(value).map_err(internal)
}

/// Returns the usual problem for an error, with the faults of a document in `errors`, and logs it.
///
/// # Errors
///
/// The error itself if there are no faults.
pub(crate) fn problem_with_errors(
    exchange: &mut Exchange,
    error: Error,
    faults: &[impl Serialize],
) -> Result<Response, Error> {
    let response = filegrid_http::problem::error_response(&error, exchange.log().request_id);
    let Some(Response { head, body }) = response.filter(|_| !faults.is_empty()) else {
        return Err(error);
    };
    exchange.log().fail(&error);
    let mut problem: crate::resources::Fields = serde_json::from_slice(&body).map_err(crate::internal)?;
    problem.insert("errors".to_owned(), serde_json::json!(faults));
    let body = Cow::Owned(to_json(&problem)?);
    Ok(Response { head, body })
}
