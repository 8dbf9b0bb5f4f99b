//! `PROPPATCH`: sets and removes properties.

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_files::LockedUse;
use filegrid_http::exchange::Exchange;
use filegrid_tree::{Command, PropertyChange, Row};

use super::DavRequest;
use super::long_response::LongResponse;
use super::properties::{WINDOWS_TIME, is_protected, push_parts, push_status};
use super::times::parse_time;
use super::url::href;
use super::xml::{DAV, Element};
use crate::limits::{DAV_PROPERTIES_MAX_COUNT, REQUEST_BODY_MAX_BYTES};

/// Changes of properties that a client requests.
#[derive(Debug, Default, PartialEq, Eq)]
struct PropertyUpdate {
    changes: Vec<PropertyChange>,
    /// New modification time in Unix milliseconds.
    mtime: Option<i64>,
    /// Empty elements with the names of the changed properties.
    accepted: Vec<String>,
    /// The same for properties that the server computes.
    refused: Vec<String>,
    /// The same for times that cannot be read.
    unreadable: Vec<String>,
}

impl DavRequest<'_> {
    pub(super) async fn proppatch(&self, exchange: &mut Exchange) -> Result<(), Error> {
        self.files.require(Scope::FileCreate)?;
        let body = exchange.read_body(REQUEST_BODY_MAX_BYTES).await?;
        let update = PropertyUpdate::parse(&body)?;
        let row = self.files.row(&self.path)?;
        let conditions = self.check_conditions(exchange.head(), row.as_ref()).await?;
        self.check_locks(&self.path, LockedUse::Write).await?;
        let mut response = LongResponse::multistatus(self.head(exchange, 207));
        let url = href(self.named.as_str(), !matches!(row, Some(Row::File(_))));
        let out = response.text();
        push_parts(&["<D:response><D:href>", &url, "</D:href>"], out);
        if update.refused.is_empty() && update.unreadable.is_empty() {
            let command = Command::SetProperties {
                path: self.path.clone(),
                changes: update.changes,
                mtime: update.mtime,
            };
            self.files.change_if(conditions, command).await?;
            push_status(&update.accepted.concat(), 200, out);
        } else {
            // All changes are made or none.
            for (names, status) in [
                (update.refused, 403),
                (update.unreadable, 409),
                (update.accepted, 424),
            ] {
                if !names.is_empty() {
                    push_status(&names.concat(), status, out);
                }
            }
        }
        out.push_str("</D:response>");
        response.finish(exchange).await
    }
}

impl PropertyUpdate {
    fn parse(body: &[u8]) -> Result<Self, Error> {
        let request = Element::parse(body)?;
        if !request.name.is("propertyupdate") {
            return Err(Error::BadRequest("the body is no DAV:propertyupdate".to_owned()));
        }
        let (mut update, mut count) = (Self::default(), 0);
        for action in request.children() {
            let is_set = action.name.is("set");
            if !is_set && !action.name.is("remove") {
                continue;
            }
            for named in action.children().filter(|child| child.name.is("prop")) {
                let languages = [named, action, &request].map(Element::language);
                let language = languages.into_iter().flatten().next();
                for property in named.children() {
                    count += 1;
                    if count > DAV_PROPERTIES_MAX_COUNT {
                        let detail =
                            format!("a request can change at most {DAV_PROPERTIES_MAX_COUNT} properties");
                        return Err(Error::TooLarge(detail));
                    }
                    update.add(property, is_set, language);
                }
            }
        }
        Ok(update)
    }

    /// Adds a change. The language is that of the elements around the property.
    fn add(&mut self, property: &Element, is_set: bool, language: Option<&str>) {
        let name = property.to_empty_xml();
        // Windows and some others set the modification time by properties of their own.
        let is_time = property.name.local == WINDOWS_TIME
            || (property.name.namespace == DAV
                && matches!(property.name.local.as_str(), "getlastmodified" | "lastmodified"));
        let mtime = parse_time(&property.text()).filter(|_| is_time && is_set);
        self.mtime = mtime.or(self.mtime);
        let is_stored = property.name.namespace != DAV || !is_time;
        let is_live = is_protected(property) && mtime.is_none();
        let names = if is_time && is_set && mtime.is_none() {
            &mut self.unreadable
        } else if is_live {
            &mut self.refused
        } else {
            &mut self.accepted
        };
        if !names.contains(&name) {
            names.push(name);
        }
        if is_live || !is_stored {
            return;
        }
        let mut value = property.clone();
        if let Some(language) = language {
            value.inherit_language(language);
        }
        self.changes.push(PropertyChange {
            name: property.name.to_string(),
            value: is_set.then(|| value.to_xml()),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(actions: &str) -> PropertyUpdate {
        let body = format!("<propertyupdate xmlns='DAV:' xmlns:x='urn:x'>{actions}</propertyupdate>");
        PropertyUpdate::parse(body.as_bytes()).unwrap()
    }

    fn change(name: &str, value: Option<&str>) -> PropertyChange {
        PropertyChange {
            name: name.to_owned(),
            value: value.map(str::to_owned),
        }
    }

    #[test]
    fn changes_keep_the_order_of_the_document() {
        let update = parse(
            "<remove><prop><x:a/></prop></remove>\
             <set xml:lang='de'><prop><x:a>1</x:a><x:b xml:lang='en'/></prop></set>",
        );
        assert_eq!(
            update.changes,
            [
                change("{urn:x}a", None),
                change("{urn:x}a", Some("<a xmlns=\"urn:x\" xml:lang=\"de\">1</a>")),
                change("{urn:x}b", Some("<b xmlns=\"urn:x\" xml:lang=\"en\"/>")),
            ]
        );
        assert_eq!(update.accepted, ["<a xmlns=\"urn:x\"/>", "<b xmlns=\"urn:x\"/>"]);
        assert_eq!((update.mtime, update.refused.len()), (None, 0));
    }

    #[test]
    fn modification_times_are_set() {
        let date = "Tue, 14 Nov 2023 22:13:20 GMT";
        let windows = "<Win32LastModifiedTime xmlns='urn:schemas-microsoft-com:'>";
        for (property, stored) in [
            (format!("{windows}{date}</Win32LastModifiedTime>"), 1),
            (format!("<getlastmodified>{date}</getlastmodified>"), 0),
            ("<lastmodified>1700000000</lastmodified>".to_owned(), 0),
        ] {
            let update = parse(&format!("<set><prop>{property}</prop></set>"));
            assert_eq!(update.mtime, Some(1_700_000_000_000), "{property}");
            assert_eq!(update.changes.len(), stored, "{property}");
            assert_eq!((update.accepted.len(), update.refused.len()), (1, 0));
        }
    }

    #[test]
    fn properties_of_the_server_are_refused() {
        let update = parse("<set><prop><getetag>x</getetag><x:a/></prop></set>");
        assert_eq!((update.refused.len(), update.accepted.len()), (1, 1));
        assert!(PropertyUpdate::parse(b"<propertyupdate/>").is_err());
        let many = "<a/>".repeat(DAV_PROPERTIES_MAX_COUNT + 1);
        let body =
            format!("<propertyupdate xmlns='DAV:'><remove><prop>{many}</prop></remove></propertyupdate>");
        assert!(PropertyUpdate::parse(body.as_bytes()).is_err());
    }
}
