//! Rewrites `GROUP BY`, so that it needs memory for each group instead of each row.
//!
//! SQLite groups by sorting all rows, with every column that the query uses. The rewritten query
//! streams the rows through [`super::fold`], which passes on only the first row of each group.
//! SQLite then groups those rows, and merges their partial results with its own aggregates:
//!
//! ```sql
//! SELECT json->>'city' AS city, sum(size) FROM t GROUP BY city
//! -- becomes, in outline:
//! WITH rows(a, b) AS (SELECT json->>'city', size FROM t),
//!   groups AS MATERIALIZED (SELECT a, group() AS id FROM rows WHERE fold('=+', a, b))
//! SELECT a AS city, sum(partial(id)) FROM groups GROUP BY a
//! ```
//!
//! The fold's groups may be finer than the query's. Its keys therefore include all other results
//! without an aggregate, and the arguments of `DISTINCT` aggregates, which SQLite then evaluates.
//!
//! **Invariant:** A query that is not understood yields `None` or SQL that does not compile, and
//! then runs as it was written.

use std::collections::BTreeSet;

use rusqlite::Connection;

use super::fold::{FOLD, GROUP, PARTIAL, Role};
use super::tokens::{self, Kind, Token, contains, join, quote};

const COMPOUND_OPERATORS: [&str; 3] = ["UNION", "INTERSECT", "EXCEPT"];

/// Returns the names of SQLite's aggregate functions. The authorizer would deny this query.
pub(super) fn aggregate_names(db: &Connection) -> rusqlite::Result<BTreeSet<String>> {
    let mut names = db.prepare("SELECT name FROM pragma_function_list WHERE type != 's'")?;
    let names = names.query_map([], |row| row.get(0))?;
    names.collect()
}

/// Returns an equivalent of a valid query, or `None` if it has no grouping that can be folded.
pub(super) fn rewrite(
    query: &str,
    db: &Connection,
    aggregates: &BTreeSet<String>,
) -> Option<String> {
    let mut tokens = tokens::split(query)?;
    tokens.retain(|token| !token.is(";"));
    // The fold's `min` and `max` compare bytes.
    if contains(&tokens, &|token| token.is("COLLATE")) {
        return None;
    }
    let mut rewriter = Rewriter {
        db,
        aggregates,
        with_clause: join(take(&mut &tokens[..], &["SELECT"])),
        fold_count: 0,
    };
    let sql = join(&rewriter.statement(tokens));
    (rewriter.fold_count > 0 && db.prepare(&sql).is_ok()).then_some(sql)
}

/// Removes and returns the tokens before the first of the keywords `ends`.
fn take<'a>(tokens: &mut &'a [Token], ends: &[&str]) -> &'a [Token] {
    let count = tokens.iter().take_while(|it| !it.is_any(ends)).count();
    let taken;
    (taken, *tokens) = tokens.split_at(count);
    taken
}

fn list(tokens: &[Token]) -> impl Iterator<Item = &[Token]> {
    tokens.split(|token| token.is(","))
}

/// The clauses of one `SELECT` that has a `GROUP BY`.
struct Select<'a> {
    /// Up to the results.
    head: &'a [Token],
    results: &'a [Token],
    from: &'a [Token],
    filter: &'a [Token],
    keys: &'a [Token],
    having: &'a [Token],
    /// Without `ORDER BY`, and empty in a compound query, whose order belongs to the whole.
    order: &'a [Token],
    tail: &'a [Token],
}

impl<'a> Select<'a> {
    fn parse(tokens: &'a [Token], is_compound: bool) -> Option<Select<'a>> {
        let select = tokens.iter().position(|it| it.is("SELECT"))?;
        let has_modifier = tokens.get(select + 1)?.is_any(&["DISTINCT", "ALL"]);
        let (head, mut rest) = tokens.split_at(select + 1 + usize::from(has_modifier));
        let results = take(&mut rest, &["FROM"]);
        let from = take(&mut rest, &["WHERE", "GROUP"]);
        let filter = take(&mut rest, &["GROUP"]);
        rest = rest.get(2..)?;
        let ends = [&["ORDER", "LIMIT"], &COMPOUND_OPERATORS[..]].concat();
        let mut having = take(&mut rest, &ends);
        let keys = take(&mut having, &["HAVING"]);
        let mut order = &[][..];
        if !is_compound {
            order = take(&mut rest, &["LIMIT"]).get(2..).unwrap_or_default();
        }
        Some(Select {
            head,
            results,
            from,
            filter,
            keys,
            having,
            order,
            tail: rest,
        })
    }
}

/// One result column.
struct Item<'a> {
    expression: &'a [Token],
    alias: Option<&'a Token>,
    /// The column of the rows that computes it, unless it is computed for each group.
    column: Option<String>,
}

impl<'a> Item<'a> {
    /// If the last word of an expression is mistaken for an alias, the rest does not compile.
    fn parse(tokens: &'a [Token]) -> Item<'a> {
        let is_alias = |it: &Token| it.name().is_some() && !it.is_any(&["END", "NULL"]);
        let (expression, alias) = match tokens {
            [expression @ .., word, alias] if word.is("AS") => (expression, Some(alias)),
            [.., last, alias] if last.kind != Kind::Symbol && is_alias(alias) => {
                (&tokens[..tokens.len() - 1], Some(alias))
            }
            _ => (tokens, None),
        };
        Item {
            expression,
            alias,
            column: None,
        }
    }

    fn name(&self) -> String {
        match self.alias.or_else(|| column_name(self.expression)) {
            Some(name) => name.text.clone(),
            None => quote(&join(self.expression)),
        }
    }
}

/// Returns the column's name if the expression is `column` or `table.column`.
fn column_name(expression: &[Token]) -> Option<&Token> {
    let name = match expression {
        [name] => name,
        [_, dot, name] if dot.is(".") => name,
        _ => return None,
    };
    Some(name).filter(|it| it.name().is_some())
}

struct Rewriter<'a> {
    db: &'a Connection,
    aggregates: &'a BTreeSet<String>,
    with_clause: String,
    fold_count: usize,
}

impl Rewriter<'_> {
    /// Leaves out the subqueries that SQLite may run more than once.
    fn statement(&mut self, mut tokens: Vec<Token>) -> Vec<Token> {
        for index in 0..tokens.len() {
            let is_table = match &tokens[..index] {
                [.., word, last] if last.is("MATERIALIZED") => word.is("AS"),
                [.., last] => last.is_any(&["AS", "FROM", "JOIN"]),
                [] => false,
            };
            if is_table && tokens[index].is_subquery() {
                let children = std::mem::take(&mut tokens[index].children);
                tokens[index].children = self.statement(children);
            }
        }
        let is_operator = |token: &Token| token.is_any(&COMPOUND_OPERATORS);
        let is_compound = tokens.iter().any(is_operator);
        let mut rewritten = Vec::new();
        for part in tokens.split_inclusive(is_operator) {
            let sql = Select::parse(part, is_compound).and_then(|it| self.select(&it));
            let sql = sql.unwrap_or_else(|| join(part));
            rewritten.push(Token::verbatim(sql));
        }
        rewritten
    }

    fn select(&mut self, select: &Select<'_>) -> Option<String> {
        let mut rows = Rows::new(self.aggregates);
        let mut items: Vec<Item<'_>> = list(select.results).map(Item::parse).collect();
        let mut results = Vec::new();
        for item in &mut items {
            results.push(format!("{} AS {}", rows.result(item)?, item.name()));
        }
        let keys = list(select.keys).map(|key| self.key(key, select, &items, &mut rows));
        let keys: Vec<String> = keys.collect::<Option<_>>()?;
        let mut clauses = join(&rows.merge(select.having)?);
        if !select.order.is_empty() {
            let terms = list(select.order).map(|term| rows.order_term(term));
            let terms: Vec<String> = terms.collect::<Option<_>>()?;
            clauses += &format!(" ORDER BY {}", terms.join(", "));
        }
        let groups = rows.groups(select, self.fold_count)?;
        self.fold_count += 1;
        Some(format!(
            "{} {} FROM ({groups}) GROUP BY {} {clauses} {}",
            join(select.head),
            results.join(", "),
            keys.join(", "),
            join(select.tail)
        ))
    }

    /// Resolves a term of `GROUP BY` as SQLite does: a position, a column, or else an alias.
    fn key(
        &self,
        key: &[Token],
        select: &Select<'_>,
        items: &[Item<'_>],
        rows: &mut Rows<'_>,
    ) -> Option<String> {
        if let [token] = key {
            if let Ok(position) = token.text.parse::<usize>() {
                return items.get(position.checked_sub(1)?)?.column.clone();
            }
            let name = token.name()?;
            let is_named = |item: &&Item<'_>| item.alias.is_some_and(|it| it.unquoted() == name);
            if let Some(item) = items.iter().find(is_named)
                && !self.is_column(&name, select.from)?
            {
                return item.column.clone();
            }
        }
        // A position can also be in parentheses.
        contains(key, &|it| it.name().is_some()).then(|| rows.column(key, Use::Key))
    }

    fn is_column(&self, name: &str, from: &[Token]) -> Option<bool> {
        let compiles = |result: &str| {
            let sql = format!("{} SELECT {result} {}", self.with_clause, join(from));
            self.db.prepare(&sql).is_ok()
        };
        compiles("1").then(|| compiles(&quote(name)))
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Use {
    Key,
    Argument,
}

/// An expression that is computed for each row.
struct Column {
    expression: Vec<Token>,
    /// `WHERE` can use the alias of a result.
    alias: Option<Token>,
    is_key: bool,
    is_result: bool,
}

/// A call of an aggregate function that is not a window function.
struct Call<'a> {
    function: String,
    arguments: &'a [Token],
    /// Without `WHERE`.
    filter: Option<&'a [Token]>,
}

/// What one `SELECT` computes for each row, and folds.
struct Rows<'a> {
    aggregates: &'a BTreeSet<String>,
    columns: Vec<Column>,
    partials: Vec<(Role, String)>,
    /// The aggregates that have been replaced.
    call_count: usize,
}

fn column_at(index: usize) -> String {
    format!("`#{index}`")
}

impl Rows<'_> {
    fn new(aggregates: &BTreeSet<String>) -> Rows<'_> {
        Rows {
            aggregates,
            columns: Vec::new(),
            partials: Vec::new(),
            call_count: 0,
        }
    }

    /// Returns the name of the column that computes an expression, and adds it if necessary.
    fn column(&mut self, expression: &[Token], usage: Use) -> String {
        let found = (self.columns.iter()).position(|it| it.expression == expression);
        let index = found.unwrap_or(self.columns.len());
        if found.is_none() {
            self.columns.push(Column {
                expression: expression.to_vec(),
                alias: None,
                is_key: false,
                is_result: false,
            });
        }
        self.columns[index].is_key |= usage == Use::Key;
        column_at(index)
    }

    /// Returns a result's expression over the groups.
    fn result(&mut self, item: &mut Item<'_>) -> Option<String> {
        if item.expression.last()?.is("*") {
            return None;
        }
        let earlier_count = self.call_count;
        let merged = self.merge(item.expression)?;
        let is_per_group = |token: &Token| token.is("OVER") || token.is_subquery();
        if self.call_count > earlier_count || contains(&merged, &is_per_group) {
            return Some(join(&merged));
        }
        item.column = Some(column_at(self.columns.len()));
        self.columns.push(Column {
            expression: item.expression.to_vec(),
            alias: item.alias.cloned(),
            is_key: true,
            is_result: true,
        });
        item.column.clone()
    }

    fn order_term(&mut self, mut term: &[Token]) -> Option<String> {
        let expression = take(&mut term, &["ASC", "DESC", "NULLS"]);
        // A single token is a position or a name, which SQLite resolves.
        let is_same = |it: &Column| it.is_key && it.expression == expression;
        let sql = match self.columns.iter().position(is_same) {
            Some(index) if expression.len() > 1 => column_at(index),
            _ => join(&self.merge(expression)?),
        };
        Some(format!("{sql} {}", join(term)))
    }

    /// Replaces each aggregate over the rows with one over the fold's groups.
    fn merge(&mut self, mut tokens: &[Token]) -> Option<Vec<Token>> {
        let mut merged = Vec::new();
        while let Some((first, mut rest)) = tokens.split_first() {
            let mut token = first.clone();
            if let Some((call, after)) = self.call(tokens) {
                token = Token::verbatim(format!("({})", self.aggregate(&call)?));
                self.call_count += 1;
                rest = after;
            } else if token.kind == Kind::QuotedName {
                token.text = quote(&token.unquoted());
            } else if !token.is_subquery() {
                token.children = self.merge(&first.children)?;
            }
            merged.push(token);
            tokens = rest;
        }
        Some(merged)
    }

    /// Returns the call at the start of `tokens`, and the tokens after it.
    fn call<'t>(&self, tokens: &'t [Token]) -> Option<(Call<'t>, &'t [Token])> {
        let [name, arguments, rest @ ..] = tokens else {
            return None;
        };
        let function = name.name().filter(|it| self.aggregates.contains(it))?;
        let (filter, rest) = match rest {
            [word, filter, rest @ ..] if word.is("FILTER") => (filter.children.get(1..), rest),
            _ => (None, rest),
        };
        let has_several = list(&arguments.children).count() > 1;
        let is_scalar = has_several && (function == "min" || function == "max");
        let is_window = rest.first().is_some_and(|it| it.is("OVER"));
        let call = Call {
            function,
            arguments: &arguments.children,
            filter,
        };
        (arguments.kind == Kind::Parentheses && !is_scalar && !is_window).then_some((call, rest))
    }

    fn aggregate(&mut self, call: &Call<'_>) -> Option<String> {
        let (is_distinct, argument) = match call.arguments {
            [word, argument @ ..] if word.is("DISTINCT") => (true, join(argument)),
            argument if argument.iter().all(|it| it.is("*")) => (false, "1".to_owned()),
            argument => (false, join(argument)),
        };
        let argument = tokens::split(&match call.filter {
            Some(filter) => format!("CASE WHEN {} THEN {argument} END", join(filter)),
            None => format!("({argument})"),
        })?;
        let function = call.function.as_str();
        if is_distinct {
            let column = self.column(&argument, Use::Key);
            let is_known = ["count", "sum", "total", "avg", "group_concat"].contains(&function);
            return is_known.then(|| format!("{function}(DISTINCT {column})"));
        }
        let column = self.column(&argument, Use::Argument);
        // As in SQLite's sums, text that is not entirely a number counts as a real.
        let number = format!("{column} + iif({column} = CAST({column} AS NUMERIC), 0, 0.0)");
        let is_present = format!("{column} IS NOT NULL");
        Some(match function {
            "count" => format!("sum({})", self.partial(Role::Sum, is_present)),
            "sum" | "total" => format!("{function}({})", self.partial(Role::Sum, number)),
            "avg" => {
                let total = self.partial(Role::Sum, number);
                let count = self.partial(Role::Sum, is_present);
                format!("total({total}) / sum({count})")
            }
            "min" => format!("min({})", self.partial(Role::Min, column)),
            "max" => format!("max({})", self.partial(Role::Max, column)),
            _ => return None,
        })
    }

    /// Returns the expression that reads a group's partial result.
    fn partial(&mut self, role: Role, value: String) -> String {
        let partial = (role, value);
        let found = self.partials.iter().position(|it| *it == partial);
        let index = found.unwrap_or(self.partials.len());
        if found.is_none() {
            self.partials.push(partial);
        }
        format!("{PARTIAL}(`#` + {index})")
    }

    /// Returns a query with one row for each of the fold's groups.
    fn groups(&self, select: &Select<'_>, fold_id: usize) -> Option<String> {
        let aliases = self.columns.iter().filter_map(|it| it.alias.as_ref());
        let aliases: BTreeSet<String> = aliases.map(Token::unquoted).collect();
        // Among the results, an alias in double quotes would become a string.
        let is_alias = |it: &Token| it.text.starts_with('"') && aliases.contains(&it.unquoted());
        let mut expressions = Vec::new();
        let mut keys = Vec::new();
        let mut named = String::new();
        for (index, column) in self.columns.iter().enumerate() {
            if !column.is_result && contains(&column.expression, &is_alias) {
                return None;
            }
            let alias = column.alias.as_ref().map_or("`#`", |it| &it.text);
            expressions.push(format!("{} AS {alias}", join(&column.expression)));
            if column.is_key {
                keys.push(column_at(index));
                if let Some(name) = column_name(&column.expression) {
                    named += &format!(", {} AS {}", column_at(index), name.text);
                }
            }
        }
        let names: Vec<String> = (0..self.columns.len()).map(column_at).collect();
        let arguments = keys.iter().map(|key| (Role::Key, key));
        let arguments = arguments.chain(self.partials.iter().map(|it| (it.0, &it.1)));
        let roles: String = arguments.clone().map(|it| it.0.symbol()).collect();
        let values: String = arguments.map(|it| format!(", {}", it.1)).collect();
        // `OFFSET` makes SQLite compute each row once, instead of merging the two queries.
        Some(format!(
            "WITH `#rows`({}) AS NOT MATERIALIZED (SELECT {} {} {} LIMIT -1 OFFSET 0), \
             `#groups` AS MATERIALIZED (SELECT {}, {GROUP}() AS `#` FROM `#rows` \
             WHERE {FOLD}({fold_id}, '{roles}'{values})) SELECT *{named} FROM `#groups`",
            names.join(", "),
            expressions.join(", "),
            join(select.from),
            join(select.filter),
            keys.join(", ")
        ))
    }
}

#[cfg(test)]
mod tests;
