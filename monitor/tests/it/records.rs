//! Pages, exports and queries of records are complete, or say what they leave out.

use ringlog_client::client::{Producer, ProducerOptions, ProducerRecord};
use serde_json::{Value, json};

use crate::harness::{Site, Visitor};
use crate::pages::{create_topic, url, with_client};

/// 2020-09-13 12:26:40 UTC.
const EPOCH: i64 = 1_600_000_000_000;

/// Creates topic `t` with three partitions. Record N has the value `{"n":N}`, and the partition
/// and the seconds after [`EPOCH`] of `records[N]`.
async fn start(records: &[(i32, i64)]) -> (Site, Visitor) {
    let site = Site::start().await;
    let admin = site.admin().await;
    let form = [("name", "t"), ("partitions", "3"), ("retention_ms", "-1")];
    admin.change(&url("/topics", &[]), &form).await;
    let records = records.to_vec();
    let count = records.len();
    with_client(&site, move |client| {
        let records = records.clone();
        async move {
            let producer = Producer::new(&client, ProducerOptions::default()).unwrap();
            let topic = producer.topic("t").await.unwrap();
            let mut deliveries = Vec::new();
            for (number, (partition, seconds)) in records.into_iter().enumerate() {
                let value = json!({ "n": number }).to_string();
                let record = ProducerRecord {
                    partition: Some(partition),
                    value: Some(value.as_bytes()),
                    timestamp: Some(EPOCH + seconds * 1000),
                    ..ProducerRecord::default()
                };
                deliveries.push(topic.send(&record).await.unwrap());
            }
            for delivery in deliveries {
                delivery.wait().await.unwrap();
            }
        }
    });
    let is_seen = |it: &Value| it["topics"]["rows"][0]["records"] == count;
    admin.json_when(&url("/topics", &[]), is_seen).await;
    (site, admin)
}

fn in_order(count: i64) -> Vec<(i32, i64)> {
    (0..count).map(|it| ((it % 3) as i32, it)).collect()
}

fn messages(query: &[(&str, &str)]) -> String {
    url("/messages", &[query, &[("topic", "t")]].concat())
}

fn numbers(page: &Value) -> Vec<usize> {
    let records = page["records"].as_array().unwrap().iter();
    let values = records.map(|it| it["value"]["data"].as_str().unwrap());
    let number = |text: &str| text.trim_matches(|c: char| !c.is_ascii_digit()).parse();
    values.map(|it| number(it).unwrap()).collect()
}

/// Follows the parameter `link` from `first` to the end, and returns those pages.
async fn turn(admin: &Visitor, query: &[(&str, &str)], link: &str, first: Value) -> Vec<Value> {
    let mut pages = vec![first];
    while let Some(cursor) = pages[pages.len() - 1][link].as_str() {
        let path = messages(&[query, &[(link, cursor)]].concat());
        pages.push(admin.json(&path).await);
        assert!(pages.len() < 100, "the search {query:?} does not end");
    }
    pages
}

/// Returns the target of the first link that contains `text`.
fn link(html: &str, text: &str) -> String {
    let mut links = html.split("<a ").map(|it| it.split("</a>").next().unwrap());
    let link = links.find(|it| it.contains(text)).expect(text);
    let target = link.split("href=\"").nth(1).unwrap().split('"').next();
    target.unwrap().replace("&#38;", "&").replace("&amp;", "&")
}

#[tokio::test]
async fn previous_pages_repeat_the_next_ones_and_no_page_is_empty() {
    let mut random = fastrand::Rng::with_seed(139);
    // Many records share a time.
    let records: Vec<_> = (0..100).map(|it| (random.i32(0..3), it / 7)).collect();
    let (_site, admin) = start(&records).await;
    for (order, filter, count) in [
        ("newest", "", 100),
        ("oldest", "", 100),
        ("newest", "5}", 10),
    ] {
        let limit = (count / 5).to_string();
        let query = [("order", order), ("filter", filter), ("limit", &limit)];
        let first = admin.json(&messages(&query)).await;
        let forwards = turn(&admin, &query, "cursor", first).await;
        let pages: Vec<_> = forwards.iter().map(numbers).collect();
        assert_eq!((pages.len(), pages.concat().len()), (5, count), "{query:?}");
        let backwards = turn(&admin, &query, "before", forwards[4].clone()).await;
        assert_eq!(Vec::from_iter(backwards.iter().rev().map(numbers)), pages);
    }
}

#[tokio::test]
async fn a_time_divides_the_records_in_whatever_order_they_were_written() {
    let mut random = fastrand::Rng::with_seed(139);
    let mut records = in_order(90);
    for record in &mut records {
        if random.u8(0..4) == 0 {
            record.1 = random.i64(0..90);
        }
    }
    let (_site, admin) = start(&records).await;
    for (order, seconds) in [
        ("newest", 20),
        ("oldest", 20),
        ("newest", 70),
        ("oldest", 0),
    ] {
        let time = (EPOCH / 1000 + seconds).to_string();
        let query = [("order", order), ("time", &time), ("limit", "11")];
        let first = admin.json(&messages(&query)).await;
        let is_ahead = |number: &usize| match order {
            "newest" => records[*number].1 <= seconds,
            _ => records[*number].1 >= seconds,
        };
        let pages = turn(&admin, &query, "cursor", first.clone()).await;
        let mut found: Vec<_> = pages.iter().flat_map(numbers).collect();
        found.sort_unstable();
        assert_eq!(found, Vec::from_iter((0..90).filter(is_ahead)), "{query:?}");
        assert_eq!(first["timestamp"], EPOCH + seconds * 1000);

        let earlier = turn(&admin, &query, "before", first).await;
        found.extend(earlier[1..].iter().flat_map(numbers));
        found.sort_unstable();
        assert_eq!(found, Vec::from_iter(0..90), "{query:?}");
    }
    let query = format!("SELECT count(*) FROM t WHERE time < {}", EPOCH / 1000 + 20);
    let result = &admin.json(&url("/sql", &[("query", &query)])).await["result"];
    let count = records.iter().filter(|it| it.1 < 20).count();
    assert_eq!(result["rows"], json!([[count]]));
    assert_eq!(result["limits"], json!([]));
}

#[tokio::test]
async fn links_keep_the_search_but_not_the_page() {
    let (_site, admin) = start(&in_order(120)).await;
    let first = admin.html(&messages(&[])).await;
    let second = admin.html(&link(&first, "rel=\"next\"")).await;
    let export = admin.get(&link(&second, "format=jsonl")).await;
    assert_eq!(export.text().await.unwrap().lines().count(), 120);
    let record = admin.html(&link(&second, "Link to this record")).await;
    assert!(!link(&record, "id=\"live\"").contains("limit="));

    let path = url("/messages/export", &[("topic", "t"), ("limit", "30")]);
    let export = admin.get(&path).await;
    let name = export.headers()["content-disposition"].to_str().unwrap();
    assert!(name.ends_with("\"t-up-to-30.jsonl\""), "{name}");
    assert_eq!(export.text().await.unwrap().lines().count(), 30);
}

#[tokio::test]
async fn a_live_tail_links_to_the_records_that_it_skips() {
    let (_site, admin) = start(&in_order(90)).await;
    let tail = [("live", "true"), ("after", "0:4,1:3,2:3")];
    let html = admin.html(&messages(&tail)).await;
    assert!(html.contains("Up to 30 records were skipped"), "{html}");
    let skipped = admin.json(&link(&html, "Show them")).await;
    assert_eq!(numbers(&skipped), Vec::from_iter((10..40).rev()));
}

#[tokio::test]
async fn typed_filters_and_headers_find_and_show_their_record() {
    let site = Site::start().await;
    let admin = site.admin().await;
    create_topic(&admin, "t", "1").await;
    let long = "x".repeat(1000);
    let huge = "y".repeat(600_000);
    let send = url("/topics/t/records", &[]);
    let headers = format!("trace = {long}");
    let form = [
        ("key", "k-17"),
        ("value", r#"{"name":"M\u00fcller"}"#),
        ("headers", &headers),
    ];
    admin.change(&send, &form).await;
    for filter in ["Müller", "k-17 "] {
        let html = admin.html(&messages(&[("filter", filter)])).await;
        assert!(html.contains("<mark>"), "{filter}");
        assert!(html.contains(&format!("<b>trace</b>: {long}\n")));
        assert!(!html.contains("Shortened"));
    }
    admin
        .change(&send, &[("headers", &format!("a={huge}"))])
        .await;
    let html = admin.html(&messages(&[])).await;
    assert!(html.contains("y…\n") && html.contains("Shortened"));

    let response = admin.get(&messages(&[("time", "yesterday")])).await;
    assert_eq!(response.status(), 400);
    assert!(
        response
            .text()
            .await
            .unwrap()
            .contains(r#"value="yesterday""#)
    );
}

#[tokio::test]
async fn the_history_and_the_file_of_a_query_keep_what_its_page_says() {
    let (_site, admin) = start(&in_order(400)).await;
    let query = [
        ("query", "SELECT 1 FROM t a, json_each('[1,2,3]')"),
        ("committed", "true"),
    ];
    let html = admin.html(&url("/sql", &query)).await;
    assert!(link(&html, "<code>SELECT 1").ends_with("&committed=true"));
    let saved = &admin.json(&url("/sql", &[])).await["history"][0];
    assert_eq!(saved["is_incomplete"], true);

    let large = "SELECT printf('%.*c', 100000, 'x') FROM t";
    let csv = admin.html(&url("/sql/export", &[("query", large)])).await;
    let note = csv.lines().last().unwrap();
    assert!(
        note.starts_with("\"# This file is incomplete. The result has more than these 83 rows")
    );
}
