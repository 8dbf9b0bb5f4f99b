//! Pages of lists: the parameters `cursor` and `limit`.

use std::fmt::Display;
use std::str::FromStr;

use filegrid_base::error::Error;
use filegrid_base::page::Page;
use filegrid_http::exchange::RequestHead;
use filegrid_http::urlencoded::pairs;

use super::query;
use crate::limits::ADMIN_PAGE_MAX_COUNT;

/// Position and length of a page.
pub(crate) struct PageRequest {
    /// Key of the last item on the previous page.
    cursor: Option<String>,
    limit: usize,
}

impl Default for PageRequest {
    fn default() -> Self {
        Self {
            cursor: None,
            limit: ADMIN_PAGE_MAX_COUNT,
        }
    }
}

impl PageRequest {
    /// Names of the query parameters.
    pub(crate) const NAMES: &[&str] = &["cursor", "limit"];

    /// Parses the query parameters of a request.
    pub(crate) fn parse(head: &RequestHead) -> Result<Self, Error> {
        let mut request = Self::default();
        for (name, value) in pairs(head.query().unwrap_or_default().as_bytes())? {
            if name == "limit" {
                let limit = query::number("limit", &value, 1..=ADMIN_PAGE_MAX_COUNT as u64)?;
                request.limit = usize::try_from(limit).unwrap_or(ADMIN_PAGE_MAX_COUNT);
            } else if name == "cursor" {
                request.cursor = Some(value.into_owned());
            }
        }
        Ok(request)
    }

    /// Sets the length of the pages of a list that has no parameter `limit`.
    pub(crate) fn with_limit(self, limit: usize) -> Self {
        Self { limit, ..self }
    }

    /// Returns the cursor for an engine, which parses it.
    pub(crate) fn cursor(&self) -> Option<&str> {
        self.cursor.as_deref()
    }

    /// Returns the key after which the page begins; `None` for the first page.
    pub(crate) fn after<K: FromStr>(&self) -> Result<Option<K>, Error> {
        self.cursor().map(parse_key).transpose()
    }

    /// Works like [`Self::after`] for a cursor of [`pair_cursor`].
    pub(crate) fn after_pair<A: FromStr, B: FromStr>(&self) -> Result<Option<(A, B)>, Error> {
        let pair = self.cursor().map(|cursor| {
            let (first, second) = cursor.split_once('.').ok_or_else(invalid_cursor)?;
            Ok((parse_key(first)?, parse_key(second)?))
        });
        pair.transpose()
    }

    /// Returns the page, given the items from its first one on.
    pub(crate) fn page<T>(&self, items: impl Iterator<Item = T>, key_of: impl Fn(&T) -> String) -> Page<T> {
        let mut items: Vec<T> = items.take(self.limit + 1).collect();
        let has_next = items.len() > self.limit;
        items.truncate(self.limit);
        let cursor = items.last().filter(|_| has_next).map(key_of);
        Page { items, cursor }
    }
}

fn parse_key<K: FromStr>(text: &str) -> Result<K, Error> {
    text.parse().map_err(|_| invalid_cursor())
}

/// Returns the cursor for a list that is sorted by two keys.
pub(crate) fn pair_cursor((first, second): (impl Display, impl Display)) -> String {
    format!("{first}.{second}")
}

pub(crate) fn invalid_cursor() -> Error {
    Error::BadRequest("cursor: invalid; send the cursor of the previous page".to_owned())
}

/// Describes the items of a page, and leaves out those that were deleted meanwhile.
pub(crate) fn describe_existing<T, J>(
    page: Page<T>,
    describe: impl Fn(T) -> Result<J, Error>,
) -> Result<Page<J>, Error> {
    let items = page.items.into_iter().map(describe);
    let items = items.filter(|item| !matches!(item, Err(Error::NotFound(_))));
    Ok(Page {
        items: items.collect::<Result<_, _>>()?,
        cursor: page.cursor,
    })
}

#[cfg(test)]
mod tests {
    use filegrid_http::exchange::parse_head;

    use super::*;

    fn parse(query: &str) -> Result<PageRequest, Error> {
        let text = format!("GET /admin/associations{query} HTTP/1.1\r\nHost: a\r\n\r\n");
        let (head, _) = parse_head(text.as_bytes()).unwrap().unwrap();
        PageRequest::parse(&head)
    }

    /// Returns the items of all pages of a list from 1 to `last`.
    fn pages(last: u64) -> Vec<Vec<u64>> {
        let (mut query, mut pages) = ("?limit=2".to_owned(), Vec::new());
        loop {
            let request = parse(&query).unwrap();
            let after: u64 = request.after().unwrap().unwrap_or(0);
            let page = request.page(after + 1..=last, ToString::to_string);
            pages.push(page.items);
            match page.cursor {
                Some(cursor) => query = format!("?limit=2&cursor={cursor}"),
                None => return pages,
            }
        }
    }

    #[test]
    fn pages_follow_each_other() {
        assert_eq!(pages(0), [Vec::<u64>::new()]);
        assert_eq!(pages(4), [[1, 2], [3, 4]]);
        assert_eq!(pages(5), [vec![1, 2], vec![3, 4], vec![5]]);
        assert_eq!(parse("").unwrap().limit, ADMIN_PAGE_MAX_COUNT);
    }

    #[test]
    fn cursors_with_two_keys_are_read() {
        let key = (uuid::Uuid::from_u128(1), uuid::Uuid::from_u128(2));
        let after = |query: &str| parse(query).unwrap().after_pair();
        assert_eq!(after("").unwrap(), None);
        assert_eq!(
            after(&format!("?cursor={}", pair_cursor(key))).unwrap(),
            Some(key)
        );
        for wrong in [
            "?cursor=",
            "?cursor=1.2",
            "?cursor=11111111-1111-4111-8111-111111111111",
        ] {
            assert!(matches!(after(wrong), Err(Error::BadRequest(_))), "{wrong}");
        }
    }

    #[test]
    fn deleted_items_are_left_out_and_the_cursor_stays() {
        let page = || {
            PageRequest::default()
                .with_limit(2)
                .page(1..=3, ToString::to_string)
        };
        let deleted = |item| {
            if item == 2 {
                Err(Error::NotFound(String::new()))
            } else {
                Ok(item)
            }
        };
        let described = describe_existing(page(), deleted).unwrap();
        assert_eq!(
            (described.items, described.cursor.as_deref()),
            (vec![1], Some("2"))
        );
        assert!(describe_existing(page(), |_| Err::<(), _>(Error::Fenced)).is_err());
    }

    #[test]
    fn invalid_parameters_are_named() {
        for query in ["?limit=0", "?limit=501", "?limit=x"] {
            let error = parse(query).err().unwrap().to_string();
            assert!(error.starts_with("limit: "), "{error}");
        }
        let request = parse("?cursor=x").unwrap();
        assert!(request.after::<u64>().is_err());
    }
}
