//! Finds the route of a request in the table of a service.
//!
//! A route that is missing there does not exist.

use std::rc::Rc;

use filegrid_auth::{Principal, Scope};
use filegrid_base::error::Error;
use filegrid_http::exchange::{Exchange, Framing, RequestHead};
use filegrid_http::urlencoded::pairs;
use futures::future::LocalBoxFuture;

use crate::response::secret_urls::shown_path;
use crate::upload::tus::method_of;

/// Content codings that compress a body, without the prefix `x-`.
const COMPRESSIONS: [&str; 7] = ["br", "compress", "dcb", "dcz", "deflate", "gzip", "zstd"];

/// Query parameters of a route, and its rule for what else a request may have.
#[derive(Clone, Copy)]
pub(super) enum Query {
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
    pub(super) fn names(self) -> &'static [&'static str] {
        match self {
            Self::Only(names) | Self::Compatible(names) => names,
            Self::Any => &[],
        }
    }
}

/// Future of a handler.
pub(super) type Handling<'a> = LocalBoxFuture<'a, Result<(), Error>>;

/// Function that handles the requests of a route.
pub(super) enum Handler<S: 'static> {
    /// For all clients of the listener. The service may check them before it looks for the route.
    Open(for<'a> fn(&'a S, &'a mut Exchange, Parameters) -> Handling<'a>),
    /// For API users with one of the scopes.
    Scoped(
        &'static [Scope],
        for<'a> fn(&'a S, &'a mut Exchange, Rc<Principal>, Parameters) -> Handling<'a>,
    ),
}

/// Path and methods of a service, with their handler.
pub(super) struct Route<S: 'static> {
    /// Methods, as in the `Allow` header.
    pub(super) methods: &'static str,
    /// Path, without a slash at its end. A segment in braces is a parameter.
    pub(super) path: &'static str,
    /// Name in the access log.
    pub(super) operation: &'static str,
    pub(super) query: Query,
    /// True if only the home node of the association can handle the request. Other nodes relay it.
    pub(super) is_relayed: bool,
    pub(super) handler: Handler<S>,
}

/// Values of the parameters of a path, in their order.
pub(super) struct Parameters(Vec<String>);

impl Parameters {
    /// Returns a value.
    pub(super) fn get(&self, index: usize) -> &str {
        self.0.get(index).map_or("", String::as_str)
    }
}

impl<S: 'static> Route<S> {
    /// Creates a route that needs no API user, has no query parameters, and does not name its operation.
    pub(super) const fn open(
        methods: &'static str,
        path: &'static str,
        handler: for<'a> fn(&'a S, &'a mut Exchange, Parameters) -> Handling<'a>,
    ) -> Self {
        Self {
            methods,
            path,
            operation: "request",
            query: Query::Only(&[]),
            is_relayed: false,
            handler: Handler::Open(handler),
        }
    }

    /// Creates a route for API users with one of the scopes. Their home node handles the requests.
    pub(super) const fn relayed(
        methods: &'static str,
        path: &'static str,
        operation: &'static str,
        scopes: &'static [Scope],
        handler: for<'a> fn(&'a S, &'a mut Exchange, Rc<Principal>, Parameters) -> Handling<'a>,
    ) -> Self {
        Self {
            methods,
            path,
            operation,
            query: Query::Only(&[]),
            is_relayed: true,
            handler: Handler::Scoped(scopes, handler),
        }
    }

    /// Calls the handler in a service without API users.
    pub(super) async fn call_open(
        &self,
        service: &S,
        exchange: &mut Exchange,
        parameters: Parameters,
    ) -> Result<(), Error> {
        match self.handler {
            Handler::Open(handle) => handle(service, exchange, parameters).await,
            Handler::Scoped(..) => Err(Error::Internal(format!(
                "cannot call {}: the route needs an API user, and its service has none",
                self.path
            ))),
        }
    }

    /// Returns the parameters of a path if the route has it.
    fn matches(&self, path: &str) -> Option<Parameters> {
        if !self.path.contains('{') {
            return (self.path == path).then(|| Parameters(Vec::new()));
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
        segments.next().is_none().then_some(Parameters(parameters))
    }

    /// Refuses unknown query parameters and encoded bodies, as [`Query`] says.
    pub(super) fn check(&self, head: &RequestHead) -> Result<(), Error> {
        if matches!(self.query, Query::Only(_)) {
            let names = self.query.names();
            let mut parameters = pairs(head.query().unwrap_or_default().as_bytes())?;
            if let Some((name, _)) = parameters.find(|(name, _)| !names.contains(&name.as_ref())) {
                return Err(Error::BadRequest(format!("the parameter {name} is unknown")));
            }
        }
        let encoding = head.header("content-encoding").unwrap_or_default();
        let encoding = String::from_utf8_lossy(encoding);
        let encoding = encoding.trim();
        let is_encoded = match self.query {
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

/// Finds the route of a request.
///
/// A slash at the end of its path is ignored, except by requests that delete a whole list.
///
/// # Errors
///
/// [`Error::NotFound`], or [`Error::MethodNotAllowed`] with the methods of the path.
pub(super) fn find<'r, S: 'static>(
    routes: &'r [Route<S>],
    head: &RequestHead,
) -> Result<(&'r Route<S>, Parameters), Error> {
    let path = match head.path().strip_suffix('/') {
        Some("") | None => head.path(),
        Some(path) => path,
    };
    let (method, mut allowed) = (method_of(head), Vec::new());
    for route in routes {
        if let Some(parameters) = route.matches(path) {
            if route.methods.split(", ").any(|known| known == method) {
                // `DELETE /bin/$ID` with an empty variable must not empty the bin.
                if method == "DELETE" && head.path().ends_with('/') && !route.path.ends_with('}') {
                    let path = shown_path(head);
                    return Err(Error::NotFound(format!("there is no ID at the end of {path}")));
                }
                return Ok((route, parameters));
            }
            allowed.push(route.methods);
        }
    }
    if allowed.is_empty() {
        return Err(Error::NotFound(format!("there is no route {}", shown_path(head))));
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
        find(ROUTES, &head).map(|(route, parameters)| (route.operation, parameters.0))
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
        ] {
            match find_route(line) {
                Err(Error::MethodNotAllowed { allow }) => assert_eq!(allow, methods, "{line}"),
                other => panic!("{line}: {other:?}"),
            }
        }
    }
}
