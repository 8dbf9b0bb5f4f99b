//! Finds the route of a request in the table of a service.
//!
//! A route that is missing there does not exist.

use std::rc::Rc;

use filegrid_auth::{Principal, Scope};
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_common::safe_text::hide_secrets;
use filegrid_files::UserFiles;
use filegrid_http::exchange::{Exchange, Framing, RequestHead};
use filegrid_http::urlencoded::pairs;
use futures::future::LocalBoxFuture;

use crate::request::json::shown_name;

/// Methods of a route that only reads.
pub(crate) const GET: &str = "GET, HEAD";

/// Content codings that compress a body, without the prefix `x-`.
const COMPRESSIONS: [&str; 7] = ["br", "compress", "dcb", "dcz", "deflate", "gzip", "zstd"];

/// Query parameters of a route, and its rule for what else a request may have.
#[derive(Clone, Copy)]
pub(crate) enum Query {
    /// Refuses other parameters: a misspelt one would be ignored silently.
    Only(&'static [&'static str]),
    /// Ignores all parameters: people pass such URLs on, and social networks add their own.
    Any,
    /// Ignores other parameters, and each `Content-Encoding` that is no compression, such as `UTF-8`.
    ///
    /// Only for routes that parse their body, so that an encoded one fails instead of being stored as it is.
    Compatible(&'static [&'static str]),
}

impl Query {
    /// Returns the parameters that the route reads.
    pub(crate) fn names(self) -> &'static [&'static str] {
        match self {
            Self::Only(names) | Self::Compatible(names) => names,
            Self::Any => &[],
        }
    }
}

/// Role of the home node of the association in the requests of a route.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Relay {
    /// Each node handles them, or the handler relays them itself.
    Never,
    /// Only the home node handles them. Other nodes relay them.
    Request,
    /// The same for a response without an end, which a stopping node must end.
    Stream,
}

/// Properties of a route, on which its service acts before it calls the handler.
#[derive(Clone, Copy)]
pub(crate) struct RouteRules {
    /// Name in the access log.
    pub(crate) operation: &'static str,
    pub(crate) query: Query,
    /// Scopes of which an API user needs one.
    pub(crate) scopes: &'static [Scope],
    pub(crate) relay: Relay,
    /// True if the access log has the path of the URL, because the request names no file.
    pub(crate) logs_url: bool,
    /// True if the route manages jobs. A passive node runs none, so it accepts only `GET`.
    pub(crate) is_job: bool,
    /// True if other nodes ask for the state of the process, which its front can answer.
    pub(crate) is_for_process: bool,
}

impl RouteRules {
    /// Returns the rules of a route without query parameters, which each node handles.
    pub(crate) const fn new(operation: &'static str) -> Self {
        Self {
            operation,
            query: Query::Only(&[]),
            scopes: &[],
            relay: Relay::Never,
            logs_url: false,
            is_job: false,
            is_for_process: false,
        }
    }

    /// Returns the rules of a route for API users with one of the scopes, which their home node handles.
    pub(crate) fn relayed(operation: &'static str, scopes: &'static [Scope]) -> Self {
        Self {
            scopes,
            relay: Relay::Request,
            ..Self::new(operation)
        }
    }

    /// Returns the same for a route that manages objects other than files.
    pub(crate) fn managing(operation: &'static str, scopes: &'static [Scope]) -> Self {
        Self {
            logs_url: true,
            ..Self::relayed(operation, scopes)
        }
    }

    /// Lets each node handle the requests.
    pub(crate) fn local(mut self) -> Self {
        self.relay = Relay::Never;
        self
    }

    /// Sets [`Query::Only`].
    pub(crate) fn only(mut self, names: &'static [&'static str]) -> Self {
        self.query = Query::Only(names);
        self
    }

    /// Accepts the cursor of a page, and no other parameter.
    pub(crate) fn paged(self) -> Self {
        self.only(&["cursor"])
    }

    /// Sets [`Query::Compatible`].
    pub(crate) fn compatible(mut self, names: &'static [&'static str]) -> Self {
        self.query = Query::Compatible(names);
        self
    }

    /// Sets [`Query::Any`].
    pub(crate) fn any_query(mut self) -> Self {
        self.query = Query::Any;
        self
    }

    /// Creates a route that needs no API user.
    pub(crate) fn open<S, F>(self, methods: &'static str, path: &str, handler: F) -> Route<S>
    where
        F: AsyncFn(&S, &mut Exchange) -> Result<(), Error> + Send + Sync + 'static,
    {
        self.route(methods, path, Handler::Open(Box::new(handler)))
    }

    /// Creates a route for API users.
    pub(crate) fn user<S, F>(self, methods: &'static str, path: &str, handler: F) -> Route<S>
    where
        F: AsyncFn(&S, &mut Exchange, Rc<Principal>) -> Result<(), Error> + Send + Sync + 'static,
    {
        self.route(methods, path, Handler::User(Box::new(handler)))
    }

    /// Creates a route for API users that uses their files.
    pub(crate) fn files<S, F>(self, methods: &'static str, path: &str, handler: F) -> Route<S>
    where
        F: AsyncFn(&S, &mut Exchange, UserFiles) -> Result<(), Error> + Send + Sync + 'static,
    {
        self.user(
            methods,
            path,
            async move |service: &S, exchange: &mut Exchange, _| {
                let files = exchange.files()?;
                handler(service, exchange, files).await
            },
        )
    }

    fn route<S>(self, methods: &'static str, path: &str, handler: Handler<S>) -> Route<S> {
        Route {
            methods,
            path: path.to_owned(),
            parameters_at: path.find('{'),
            rules: self,
            handler,
        }
    }
}

/// Future of a handler.
type Handling<'a> = LocalBoxFuture<'a, Result<(), Error>>;

/// Async function that handles the requests of a route.
pub(crate) enum Handler<S> {
    /// For all clients of the listener. The service may check them before it looks for the route.
    Open(Box<dyn OpenHandler<S>>),
    /// For API users with one of the scopes of the route.
    User(Box<dyn UserHandler<S>>),
}

/// Handler without an API user, as a trait object: `AsyncFn` cannot be one.
pub(crate) trait OpenHandler<S>: Send + Sync {
    fn handle<'a>(&'a self, service: &'a S, exchange: &'a mut Exchange) -> Handling<'a>;
}

impl<S, F: AsyncFn(&S, &mut Exchange) -> Result<(), Error> + Send + Sync> OpenHandler<S> for F {
    fn handle<'a>(&'a self, service: &'a S, exchange: &'a mut Exchange) -> Handling<'a> {
        Box::pin(self(service, exchange))
    }
}

/// Handler with an API user, as a trait object.
pub(crate) trait UserHandler<S>: Send + Sync {
    fn handle<'a>(&'a self, service: &'a S, exchange: &'a mut Exchange, user: Rc<Principal>) -> Handling<'a>;
}

impl<S, F: AsyncFn(&S, &mut Exchange, Rc<Principal>) -> Result<(), Error> + Send + Sync> UserHandler<S>
    for F
{
    fn handle<'a>(&'a self, service: &'a S, exchange: &'a mut Exchange, user: Rc<Principal>) -> Handling<'a> {
        Box::pin(self(service, exchange, user))
    }
}

/// Path and methods of a service, with their handler.
pub(crate) struct Route<S> {
    /// Methods, as in the `Allow` header.
    pub(crate) methods: &'static str,
    /// Path, without a slash at its end. A segment in braces is a [parameter](Exchange::parameter).
    pub(crate) path: String,
    /// Offset of the first parameter in the path.
    parameters_at: Option<usize>,
    pub(crate) rules: RouteRules,
    pub(crate) handler: Handler<S>,
}

impl<S> Route<S> {
    /// Calls the handler in a service without API users.
    pub(crate) async fn call_open(&self, service: &S, exchange: &mut Exchange) -> Result<(), Error> {
        match &self.handler {
            Handler::Open(handler) => handler.handle(service, exchange).await,
            Handler::User(_) => Err(Error::Internal(format!(
                "cannot call {}: the route needs an API user, and its service has none",
                self.path
            ))),
        }
    }

    /// Returns the parameters of a path if the route has it.
    fn matches(&self, path: &str) -> Option<Vec<String>> {
        let Some(parameters_at) = self.parameters_at else {
            return (self.path == path).then(Vec::new);
        };
        if !path.starts_with(self.path.get(..parameters_at)?) {
            return None;
        }
        let (mut segments, mut parameters) = (path.split('/'), Vec::new());
        for expected in self.path.split('/') {
            let segment = segments.next()?;
            if expected.starts_with('{') {
                parameters.push(segment.to_owned());
            } else if expected != segment {
                return None;
            }
        }
        segments.next().is_none().then_some(parameters)
    }

    /// Refuses unknown query parameters and encoded bodies, as [`Query`] says.
    pub(crate) fn check(&self, head: &RequestHead) -> Result<(), Error> {
        if matches!(self.rules.query, Query::Only(_)) {
            let names = self.rules.query.names();
            let mut parameters = pairs(head.query().unwrap_or_default().as_bytes())?;
            if let Some((name, _)) = parameters.find(|(name, _)| !names.contains(&name.as_ref())) {
                let name = shown_name(&name);
                return Err(Error::BadRequest(format!("the parameter {name} is unknown"))
                    .with(ErrorCode::UnknownField.at(name)));
            }
        }
        let encoding = head.header("content-encoding").unwrap_or_default();
        let encoding = String::from_utf8_lossy(encoding);
        let encoding = encoding.trim();
        let is_encoded = match self.rules.query {
            _ if encoding.is_empty() => false,
            Query::Compatible(_) => {
                let has_body = !matches!(head.framing(), Framing::None | Framing::Length(0));
                has_body && encoding.split(',').any(is_compression)
            }
            Query::Only(_) | Query::Any => !encoding.eq_ignore_ascii_case("identity"),
        };
        if is_encoded {
            return Err(Error::UnsupportedEncoding(encoding.to_owned()));
        }
        Ok(())
    }
}

fn is_compression(coding: &str) -> bool {
    let coding = coding.trim().to_ascii_lowercase();
    COMPRESSIONS.contains(&coding.trim_start_matches("x-"))
}

/// Finds the route of a request, and stores the parameters of its path in the exchange.
///
/// A slash at the end of its path is ignored, except by requests that delete a whole list.
///
/// # Errors
///
/// [`Error::NotFound`], or [`Error::MethodNotAllowed`] with the methods of the path.
pub(crate) fn find<'r, S>(routes: &'r [Route<S>], exchange: &mut Exchange) -> Result<&'r Route<S>, Error> {
    let (route, parameters) = lookup(routes, exchange.head())?;
    exchange.set_parameters(parameters);
    Ok(route)
}

fn lookup<'r, S>(routes: &'r [Route<S>], head: &RequestHead) -> Result<(&'r Route<S>, Vec<String>), Error> {
    let path = match head.path().strip_suffix('/') {
        Some("") | None => head.path(),
        Some(path) => path,
    };
    let (method, mut allowed) = (head.method(), Vec::new());
    for route in routes {
        if let Some(parameters) = route.matches(path) {
            if route.methods.split(", ").any(|known| known == method) {
                // `DELETE /bin/$ID` with an empty variable must not empty the bin.
                if method == "DELETE" && head.path().ends_with('/') && !route.path.ends_with('}') {
                    let path = head.path();
                    return Err(Error::NotFound(format!("there is no ID at the end of {path}")));
                }
                return Ok((route, parameters));
            }
            allowed.push(route.methods);
        }
    }
    if allowed.is_empty() {
        // Clients may log the reply.
        let path = hide_secrets(head.path());
        return Err(Error::NotFound(format!("there is no route {path}")));
    }
    Err(Error::MethodNotAllowed {
        allow: allowed.join(", "),
    })
}

#[cfg(test)]
mod tests {
    use filegrid_http::exchange::parse_head;

    use super::*;
    use crate::routes::ROUTES;

    /// Returns the operation and the parameters of the route for a request line.
    fn find_route(line: &str) -> Result<(&'static str, Vec<String>), Error> {
        let text = format!("{line} HTTP/1.1\r\nHost: a\r\n\r\n");
        let (head, _) = parse_head(text.as_bytes()).unwrap().unwrap();
        lookup(&ROUTES, &head).map(|(route, parameters)| (route.rules.operation, parameters))
    }

    #[test]
    fn routes_match_with_parameters_and_a_slash_at_the_end() {
        let none = Vec::new();
        assert_eq!(find_route("POST /api/mkdir").unwrap(), ("mkdir", none.clone()));
        assert_eq!(find_route("POST /api/mkdir/?a=/").unwrap(), ("mkdir", none));
        for line in ["GET /ftpaccounts/id/7", "DELETE /ftpaccounts/id/7/"] {
            assert_eq!(
                find_route(line).unwrap(),
                ("accounts", vec!["7".to_owned()]),
                "{line}"
            );
        }
    }

    #[test]
    fn the_routes_of_resources_have_the_rules_of_their_kind() {
        let managed = [
            "/ftpaccounts",
            "/roles",
            "/webhooks",
            "/targets",
            "/keys",
            "/mirrors",
            "/retention",
            "/shares",
            "/uploads",
            "/me",
            "/users",
            "/providers",
            "/brands",
            "/expectations",
            "/flows",
            "/configurations",
        ];
        let jobs = [
            "/webhooks",
            "/mirrors",
            "/retention",
            "/expectations",
            "/flows",
            "/configurations",
        ];
        for route in ROUTES.iter() {
            let is_in = |prefixes: &[&str]| prefixes.iter().any(|prefix| route.path.starts_with(prefix));
            assert_eq!(route.rules.logs_url, is_in(&managed), "{}", route.path);
            assert_eq!(route.rules.is_job, is_in(&jobs), "{}", route.path);
        }
        assert_eq!(
            find_route("POST /mirrors/7/verify").unwrap(),
            ("mirrors", vec!["7".to_owned()])
        );
    }

    #[test]
    fn unknown_paths_are_not_found() {
        for path in [
            "/api/mkdir//",
            "/api/mkdir/x",
            "/ftpaccounts/id",
            "/ftpaccounts/id/7/x",
        ] {
            let found = find_route(&format!("POST {path}"));
            assert!(matches!(found, Err(Error::NotFound(_))), "{path}: {found:?}");
        }
    }

    #[test]
    fn a_missing_id_does_not_delete_everything() {
        assert_eq!(find_route("DELETE /bin").unwrap(), ("bin", Vec::new()));
        let found = find_route("DELETE /bin/");
        assert!(matches!(found, Err(Error::NotFound(_))), "{found:?}");
    }

    #[test]
    fn other_methods_are_refused_with_all_methods_of_the_path() {
        for (line, methods) in [
            ("POST /", "GET, HEAD"),
            ("GET /api/mkdir", "POST"),
            ("POST /ftpaccounts", "GET, HEAD, PATCH"),
            ("POST /ftpaccounts/id/7", "GET, HEAD, DELETE"),
            ("PUT /shares", "GET, HEAD, POST"),
            ("PUT /targets/7", "GET, HEAD, PATCH, DELETE"),
        ] {
            match find_route(line) {
                Err(Error::MethodNotAllowed { allow }) => assert_eq!(allow, methods, "{line}"),
                other => panic!("{line}: {other:?}"),
            }
        }
    }
}
