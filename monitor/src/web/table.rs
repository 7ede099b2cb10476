//! Search, sorting and paging of a table, from the query parameters `q`, `sort`, `page` and `size`.

use std::cmp::Ordering;

use serde::Serialize;

use super::Context;
use super::format::Number;

const PAGE_SIZE: usize = 50;
const PAGE_SIZE_MAX: usize = 1000;

/// The value by which a column sorts.
pub(crate) enum Key<'a> {
    Text(&'a str),
    Number(Option<f64>),
}

impl Key<'_> {
    pub(crate) fn number(number: impl Number) -> Key<'static> {
        Key::Number(number.value())
    }

    fn compare(&self, other: &Key) -> Ordering {
        match (self, other) {
            (Key::Text(a), Key::Text(b)) => a.cmp(b),
            (Key::Number(a), Key::Number(b)) => a.partial_cmp(b).unwrap_or(Ordering::Equal),
            (Key::Number(_), Key::Text(_)) => Ordering::Less,
            (Key::Text(_), Key::Number(_)) => Ordering::Greater,
        }
    }
}

/// One page of rows.
#[derive(Serialize)]
pub(crate) struct Table<T> {
    pub(crate) rows: Vec<T>,
    /// The number of rows that match the search, on all pages.
    pub(crate) total: usize,
    /// From 1.
    pub(crate) page: usize,
    pub(crate) size: usize,
    /// A column, with a leading `-` for descending order.
    #[serde(skip)]
    sort: String,
}

impl<T> Table<T> {
    /// `key` returns a row's value in a column. For a column that it does not know, it must return
    /// the text to search, which is usually the row's name.
    pub(crate) fn new(
        cx: &Context,
        mut rows: Vec<T>,
        default_sort: &str,
        key: impl for<'r> Fn(&'r T, &str) -> Key<'r>,
    ) -> Table<T> {
        let needle = cx.param("q").trim().to_lowercase();
        if !needle.is_empty() {
            rows.retain(|row| match key(row, "") {
                Key::Text(text) => text.to_lowercase().contains(&needle),
                Key::Number(number) => number.is_some_and(|it| it.to_string() == needle),
            });
        }
        let sort = Some(cx.param("sort")).filter(|it| !it.is_empty());
        let sort = sort.unwrap_or(default_sort).to_owned();
        match sort.strip_prefix('-') {
            Some(column) => rows.sort_by(|a, b| key(b, column).compare(&key(a, column))),
            None => rows.sort_by(|a, b| key(a, &sort).compare(&key(b, &sort))),
        }
        let (total, (offset, size)) = (rows.len(), Table::<T>::window(cx));
        let page = (offset / size).min(total.saturating_sub(1) / size);
        Table {
            rows: rows.into_iter().skip(page * size).take(size).collect(),
            total,
            page: page + 1,
            size,
            sort,
        }
    }

    /// Returns the offset and the size of the requested page.
    pub(crate) fn window(cx: &Context) -> (usize, usize) {
        let size = cx.param("size").parse().unwrap_or(PAGE_SIZE);
        let size = size.clamp(1, PAGE_SIZE_MAX);
        let page: u32 = cx.param("page").parse().unwrap_or(1);
        (page.saturating_sub(1) as usize * size, size)
    }

    /// Wraps rows that the database has already limited to [`Table::window`].
    pub(crate) fn from_page(cx: &Context, (rows, total): (Vec<T>, usize)) -> Table<T> {
        let (offset, size) = Table::<T>::window(cx);
        Table {
            rows,
            total,
            page: offset / size + 1,
            size,
            sort: String::new(),
        }
    }

    /// Converts the rows of this page, so that costly cells are computed only for them.
    pub(crate) fn map<U>(self, convert: impl FnMut(T) -> U) -> Table<U> {
        Table {
            rows: self.rows.into_iter().map(convert).collect(),
            total: self.total,
            page: self.page,
            size: self.size,
            sort: self.sort,
        }
    }

    /// Returns the `aria-sort` value of a column.
    pub(crate) fn order(&self, column: &str) -> &'static str {
        match self.sort.strip_suffix(column) {
            Some("") => "ascending",
            Some("-") => "descending",
            _ => "none",
        }
    }

    /// Returns the URL that sorts by a column, or reverses its order. Numbers start descending.
    pub(crate) fn sort_link(&self, cx: &Context, column: &str, class: &str) -> String {
        let sort = match (self.order(column), class) {
            ("ascending", _) | ("none", "num") => format!("-{column}"),
            _ => column.to_owned(),
        };
        cx.url_with(&[("sort", &sort), ("page", "")])
    }

    pub(crate) fn previous_link(&self, cx: &Context) -> Option<String> {
        (self.page > 1).then(|| cx.url_with(&[("page", &(self.page - 1).to_string())]))
    }

    pub(crate) fn next_link(&self, cx: &Context) -> Option<String> {
        let has_more = self.page * self.size < self.total;
        has_more.then(|| cx.url_with(&[("page", &(self.page + 1).to_string())]))
    }

    /// Returns text such as "1–50 of 120".
    pub(crate) fn position(&self, cx: &Context) -> String {
        let end = (self.page * self.size).min(self.total);
        let start = ((self.page - 1) * self.size + 1).min(end);
        cx.t3("ui.range", start, end, super::format::count(self.total))
    }
}
