//! Pages of the operator's lists.

use std::str::FromStr;

use filegrid_base::error::Error;
use filegrid_http::exchange::RequestHead;
use filegrid_http::urlencoded::pairs;

use crate::events::feed::number;
use crate::limits::ADMIN_PAGE_MAX_COUNT;
use crate::webhooks::ItemPage;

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
                let limit = number("limit", &value, 1..=ADMIN_PAGE_MAX_COUNT as u64)?;
                request.limit = usize::try_from(limit).unwrap_or(ADMIN_PAGE_MAX_COUNT);
            } else if name == "cursor" {
                request.cursor = Some(value.into_owned());
            }
        }
        Ok(request)
    }

    /// Returns the key after which the page begins; `None` for the first page.
    pub(crate) fn after<K: FromStr>(&self) -> Result<Option<K>, Error> {
        let key = self.cursor.as_deref().map(str::parse::<K>).transpose();
        key.map_err(|_| Error::BadRequest("cursor: take it from the page before as it is".to_owned()))
    }

    /// Returns the page, given the items from its first one on.
    pub(crate) fn page<T>(
        &self,
        items: impl Iterator<Item = T>,
        key_of: impl Fn(&T) -> String,
    ) -> ItemPage<T> {
        let mut items: Vec<T> = items.take(self.limit + 1).collect();
        let has_next = items.len() > self.limit;
        items.truncate(self.limit);
        let cursor = items.last().filter(|_| has_next).map(key_of);
        ItemPage { items, cursor }
    }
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
    fn invalid_parameters_are_named() {
        for query in ["?limit=0", "?limit=501", "?limit=x"] {
            let error = parse(query).err().unwrap().to_string();
            assert!(error.starts_with("limit: "), "{error}");
        }
        let request = parse("?cursor=x").unwrap();
        assert!(request.after::<u64>().is_err());
    }
}
