//! Compares rewritten queries with what SQLite returns for the original ones.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rusqlite::Connection;
use rusqlite::types::Value;

use super::{aggregate_names, rewrite};
use crate::sql::fold;
use crate::sql::meter::{Limits, Meter};

/// Returns a table `t` whose columns `a` and `b` have values of every type.
fn database() -> Connection {
    let db = Connection::open_in_memory().unwrap();
    let limits = Limits {
        rows: 0,
        scan_bytes: 0,
        query_time: Duration::ZERO,
    };
    fold::register(&db, &Arc::new(Meter::new(Instant::now(), limits))).unwrap();
    db.execute_batch("CREATE TABLE t(n INTEGER, key TEXT, a, b, json TEXT)")
        .unwrap();
    let values = [
        "NULL", "1", "2", "-7", "0.5", "2.25", "'3'", "'1.5'", "x'31'",
    ];
    let mut random = fastrand::Rng::with_seed(139);
    for n in 0..200 {
        let [a, b] = [(); 2].map(|()| random.choice(values).unwrap());
        let json = format!(
            "json_object('c', 'C{}', 'x', {n}, 'tags', json('[1,2]'))",
            n % 4
        );
        let insert = format!("INSERT INTO t VALUES ({n}, {}, {a}, {b}, {json})", n % 5);
        db.execute_batch(&insert).unwrap();
    }
    db
}

fn rows(db: &Connection, query: &str) -> Vec<Vec<Value>> {
    let mut statement = db.prepare(query).unwrap();
    let columns = 0..statement.column_count();
    let rows = statement.query_map([], |row| columns.clone().map(|it| row.get(it)).collect());
    rows.unwrap().map(Result::unwrap).collect()
}

/// Returns whether the query is rewritten.
fn check(db: &Connection, query: &str) -> bool {
    let expected = rows(db, query);
    let Some(rewritten) = rewrite(query, db, &aggregate_names(db).unwrap()) else {
        return false;
    };
    assert_eq!(rows(db, &rewritten), expected, "{query}\n{rewritten}");
    true
}

#[test]
fn random_groupings_return_the_same_rows() {
    let db = database();
    let mut random = fastrand::Rng::with_seed(1);
    let keys = [
        "a",
        "key",
        "json->>'c'",
        "n / 50",
        "t.b",
        "CASE WHEN n > 9 THEN 'x' END",
    ];
    let functions = ["count", "sum", "total", "avg", "min", "max"];
    let arguments = ["a", "b", "n", "json ->> '$.x'", "max(n, 50) * 0.25", "NULL"];
    let filters = ["", "", " FILTER (WHERE n % 3 = 0 OR a IS NULL)"];
    let conditions = ["", "WHERE n > 20", "WHERE k0 IS NOT NULL", "WHERE 0"];
    let endings = [
        "",
        "HAVING count(*) > 9",
        "ORDER BY r0 DESC, 1, 2 LIMIT 3",
        "HAVING k0 = 1",
    ];
    for _ in 0..300 {
        let mut results = Vec::new();
        let mut terms = Vec::new();
        for index in 0..2 {
            let key = random.choice(keys).unwrap();
            results.push(format!(
                "{key} {} k{index}",
                random.choice(["AS", ""]).unwrap()
            ));
            let forms = [key.to_owned(), format!("k{index}"), (index + 1).to_string()];
            terms.push(random.choice(forms).unwrap());
        }
        for index in 0..random.usize(1..4) {
            let function = random.choice(functions).unwrap();
            let is_distinct = function != "min" && function != "max" && random.u8(0..4) == 0;
            let modifier = if is_distinct { "DISTINCT" } else { "" };
            let argument = random.choice(arguments).unwrap();
            let filter = random.choice(filters).unwrap();
            results.push(format!(
                "{function}({modifier} {argument}){filter} r{index}"
            ));
        }
        let query = format!(
            "SELECT {} FROM t {} GROUP BY {} {}",
            results.join(", "),
            random.choice(conditions).unwrap(),
            terms.join(", "),
            random.choice(endings).unwrap()
        );
        assert!(check(&db, &query), "{query}");
    }
}

#[test]
fn queries_of_every_shape_are_folded() {
    let db = database();
    for query in [
        "select json->>\"c\" \"c\", COUNT( * ) /* group by ( */ from t -- '\n group by \"c\";",
        "SELECT count() FROM t GROUP BY json->>'c' ORDER BY json ->> 'c' DESC NULLS LAST",
        "SELECT key, sum(json->>\"x\"), sum(json->>\"X\") FROM t GROUP BY key",
        "SELECT key, json, max(n) FROM t GROUP BY key",
        "SELECT key || ':' || count(*), 'it''s (', upper(key) FROM t GROUP BY key",
        "SELECT n / 100 AS key, count(*) FROM t WHERE n < 100 GROUP BY key",
        "SELECT count(*) AS key FROM t WHERE n > 2 GROUP BY key ORDER BY key, min(n)",
        "SELECT DISTINCT count(*) FROM t GROUP BY key HAVING key > 2",
        "SELECT key, 100.0 * sum(n) / sum(sum(n)) OVER (), rank() OVER (ORDER BY key DESC) \
         FROM t GROUP BY key",
        "SELECT key, count(*) * 1e3 / (SELECT count(*) FROM t) FROM t GROUP BY 1",
        "SELECT tag.key, t.key, sum(n) FROM t, json_each(t.json, '$.tags') tag GROUP BY 1, 2",
        "WITH s AS (SELECT json->>'c' AS c, sum(n) AS total FROM t GROUP BY c) \
         SELECT x.c AS window, sum(y.total) FROM s x JOIN s y ON y.c <= x.c GROUP BY window",
        "WITH s AS (SELECT key, sum(n) AS total FROM t GROUP BY key) \
         SELECT n, (SELECT total FROM s WHERE s.key = t.key) FROM t",
        "SELECT \"count(*)\" % 2, count(*) FROM (SELECT a, count(*) FROM t GROUP BY a) GROUP BY 1",
        "SELECT key, count(*) FROM t GROUP BY key UNION ALL SELECT a, 0 FROM t GROUP BY a \
         ORDER BY 2, 1 LIMIT 9",
        "SELECT key, sum(0.1), avg(n * 1e-3) > 0.1 FROM t GROUP BY key",
        "SELECT key, length(group_concat(DISTINCT n % 2)) FROM t GROUP BY key",
    ] {
        assert!(check(&db, query), "{query}");
    }
}

#[test]
fn a_query_that_is_not_understood_stays_as_it_is() {
    let db = database();
    for query in [
        "SELECT count(*) FROM t",
        "SELECT * FROM t GROUP BY key",
        "SELECT key, group_concat(n) FROM t GROUP BY key",
        "SELECT key, json_group_array(key) FROM t GROUP BY key",
        "SELECT key, max(json COLLATE NOCASE) FROM t GROUP BY key",
        "SELECT key, count(*) FROM t GROUP BY (1)",
        "SELECT key AS k, count(*) FROM t GROUP BY lower(\"k\")",
        "SELECT key, count(*) FROM t GROUP BY key HAVING \"n\" < 3",
        "SELECT key, count(*) + \"n\" FROM t GROUP BY key",
        "SELECT a IS b, count(*) FROM t GROUP BY 1",
        "SELECT (SELECT count(*) FROM t u WHERE u.n < t.n GROUP BY u.key) FROM t",
    ] {
        assert!(!check(&db, query), "{query}");
    }
}
