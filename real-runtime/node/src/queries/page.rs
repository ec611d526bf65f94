//! Cursor pagination. A cursor encodes the sort key of the last item of a page, so the following
//! pages neither repeat nor skip items when others are added or removed. It also carries the total, so that
//! only the first page has to count the items.

use super::InvalidQuery;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use broker_core::view::ListPage;
use quorate_common::admin_types::to_json;
use quorate_common::admin_types::v1::List;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1_000;

/// The requested page of a list that is sorted by a unique key of type `K`.
#[derive(Serialize, Deserialize)]
pub struct Pager<K> {
    pub limit: usize,
    /// The key of the last item of the previous page.
    pub after: Option<K>,
    /// The total of the previous page. If it is known, the members need not count their items.
    pub total: Option<u64>,
}

/// One member's candidate items for a page of a cluster-wide list.
#[derive(Serialize, Deserialize)]
pub struct PartialPage<T> {
    /// The number of the member's items on all pages.
    pub total: u64,
    pub items: Vec<T>,
}

impl<T> PartialPage<T> {
    pub(crate) fn map<U>(self, convert: impl FnMut(T) -> U) -> PartialPage<U> {
        PartialPage { total: self.total, items: self.items.into_iter().map(convert).collect() }
    }
}

impl<K: Ord> Pager<K> {
    /// The first page.
    pub fn first(limit: usize) -> Self {
        Pager { limit, after: None, total: None }
    }

    /// The same page, with keys that borrow from the items and so need no allocation.
    pub fn borrowed<'k, B>(&'k self, borrow: impl FnOnce(&'k K) -> B) -> Pager<B> {
        Pager { limit: self.limit, after: self.after.as_ref().map(borrow), total: self.total }
    }

    /// Selects one member's candidates from `items`, in memory proportional to the limit. One item
    /// beyond the limit shows whether another page follows.
    pub fn partial<T>(&self, items: impl Iterator<Item = T>, key: impl Fn(&T) -> K) -> PartialPage<T> {
        let mut total = 0;
        let keyed = items.inspect(|_| total += 1).map(|item| (key(&item), item));
        let following = keyed.filter(|(key, _)| self.after.as_ref().is_none_or(|after| key > after));
        let first = ListPage::first_of(following, self.limit.saturating_add(1), |a, b| a.0.cmp(&b.0)).first;
        PartialPage { total, items: first.into_iter().map(|(_, item)| item).collect() }
    }
}

impl<K: Ord + Serialize + DeserializeOwned> Pager<K> {
    /// Validates the query parameters `limit` and `cursor`.
    pub fn new(limit: Option<usize>, cursor: Option<&str>) -> Result<Self, InvalidQuery> {
        let limit = limit.unwrap_or(LIMIT_DEFAULT);
        if !(1..=LIMIT_MAX).contains(&limit) {
            return Err(InvalidQuery(format!("`limit` must be from 1 to {LIMIT_MAX}")));
        }
        let decode = |cursor: &str| {
            let key = URL_SAFE_NO_PAD.decode(cursor).ok().and_then(|json| serde_json::from_slice(&json).ok());
            key.ok_or_else(|| {
                InvalidQuery("`cursor` is invalid; pass the `next_cursor` of the previous page".to_owned())
            })
        };
        let (after, total) = cursor.filter(|cursor| !cursor.is_empty()).map(decode).transpose()?.unzip();
        Ok(Pager { limit, after, total })
    }

    /// Selects the page from the candidates of all members. Items with equal keys count once.
    pub fn merge<T>(&self, parts: impl Iterator<Item = PartialPage<T>>, key: impl Fn(&T) -> K) -> List<T> {
        let (mut total, mut items) = (0, Vec::new());
        for part in parts {
            total += part.total;
            items.extend(part.items);
        }
        items.sort_by_cached_key(&key);
        items.dedup_by_key(|item| key(item));
        self.page_of(items, self.total.unwrap_or(total), key)
    }

    /// Selects the page from `items`, which may be in any order. The total is their number.
    pub fn page<T>(&self, items: Vec<T>, key: impl Fn(&T) -> K) -> List<T> {
        let total = items.len() as u64;
        self.page_of(items, total, key)
    }

    /// Selects the page from `items`, which are candidates from a list of `total` items.
    pub fn page_of<T>(&self, mut items: Vec<T>, total: u64, key: impl Fn(&T) -> K) -> List<T> {
        items.retain(|item| self.after.as_ref().is_none_or(|after| key(item) > *after));
        items.sort_by_cached_key(&key);
        let last = (items.len() > self.limit).then(|| key(&items[self.limit - 1]));
        items.truncate(self.limit);
        let next_cursor = last.map(|last| URL_SAFE_NO_PAD.encode(to_json(&(last, total)).to_string()));
        List { items, total, next_cursor, is_complete: true }
    }
}

#[cfg(test)]
mod tests {
    use super::Pager;

    #[test]
    fn next_page_continues_after_the_last_key_even_if_that_item_is_removed() {
        let page = |cursor: Option<&str>, items| {
            Pager::<u32>::new(Some(2), cursor).expect("valid").page(items, |n| *n)
        };
        let first = page(None, vec![4, 1, 3, 2]);
        assert_eq!((first.items, first.total), (vec![1, 2], 4));
        let second = page(first.next_cursor.as_deref(), vec![4, 3]);
        assert_eq!((second.items, second.next_cursor), (vec![3, 4], None));
    }

    #[test]
    fn pages_of_several_members_have_every_item_once() {
        let members = [vec![9, 1, 2, 3, 4], vec![], vec![5, 7, 4]];
        let (mut cursor, mut pages) = (None, Vec::new());
        while pages.is_empty() || cursor.is_some() {
            let pager = Pager::<u32>::new(Some(3), cursor.as_deref()).expect("valid");
            let parts = members.iter().map(|items| pager.partial(items.iter().copied(), |n| *n));
            let page = pager.merge(parts, |n| *n);
            cursor = page.next_cursor;
            pages.push(page.items);
        }
        assert_eq!(pages, [vec![1, 2, 3], vec![4, 5, 7], vec![9]]);
    }

    #[test]
    fn invalid_limit_or_cursor_is_refused() {
        for (limit, cursor) in [(Some(0), None), (Some(1_001), None), (None, Some("?")), (None, Some("e30"))]
        {
            assert!(Pager::<u32>::new(limit, cursor).is_err(), "{limit:?} {cursor:?}");
        }
    }
}
