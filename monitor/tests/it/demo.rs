//! The manual's examples, on `--demo`.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::harness::{PASSWORD, Visitor, eventually};

/// Ends the monitor, and with it the demo's brokers.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    text.split_once(start).unwrap().1.split_once(end).unwrap().0
}

#[tokio::test]
async fn the_sql_and_api_examples_return_rows() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringlog-monitor"));
    command.args(["--demo", "--listen", "127.0.0.1:0", "--interval", "0.5"]);
    command.env_clear().env("TMPDIR", directory.path());
    command.env("RINGLOG_MONITOR_ADMIN_PASSWORD", PASSWORD);
    let mut monitor = Running(command.stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(monitor.0.stdout.take().unwrap()).lines();
    let url = lines.find_map(|it| Some(it.ok()?.strip_prefix("The monitor is at ")?.to_owned()));
    let admin = Visitor::new(url.unwrap(), None).log_in("admin").await;

    let path = between(include_str!("../../../docs/monitor.md"), "\"$API/", "\"");
    let has_groups = |page: &Value| page["groups"]["rows"][0].is_object();
    admin.json_when(&format!("/{path}"), has_groups).await;
    for query in [
        "SELECT json->>'stars' AS stars, count(*) FROM reviews GROUP BY stars",
        "SELECT key->>'group', key->>'topic', json->>'offset' FROM __consumer_offsets \
         WHERE key->>'type' = 'OffsetCommit'",
    ] {
        check_query(&admin, query).await;
    }
    for page in [
        include_str!("../../../docs/monitor-pages.md"),
        include_str!("../../../docs/monitor-decoding.md"),
    ] {
        for rest in page.split("```sql").skip(1) {
            check_query(&admin, between(rest, "", "```")).await;
        }
    }
}

async fn check_query(admin: &Visitor, query: &str) {
    let query = serde_urlencoded::to_string([("query", query)]).unwrap();
    let row = eventually("rows", async || {
        let response = admin.get(&format!("/api/clusters/demo/sql?{query}")).await;
        let page: Value = serde_json::from_slice(&response.bytes().await.unwrap()).unwrap();
        page["result"]["rows"][0].as_array().cloned()
    });
    assert!(!row.await.contains(&Value::Null));
}
