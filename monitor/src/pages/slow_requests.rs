//! The table of slow requests on the latency page.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_broker::profile::Picture;
use serde::Serialize;

use crate::access::ClusterRights;
use crate::history::{Node, SlowRequest};
use crate::web::{Language, format};

const ROWS_MAX: usize = 20;

const LEGEND_STAGES_MAX: usize = 8;

/// Their labels fit on a phone.
const AXIS_STEPS_MAX: u64 = 5;

#[derive(Serialize)]
pub(super) struct SlowRequests {
    /// The slowest first.
    pub(super) rows: Vec<Row>,
    /// Why a broker's requests are missing, by its ID.
    pub(super) errors: BTreeMap<String, String>,
    /// The stages that take the most time.
    #[serde(skip)]
    pub(super) legend: Vec<String>,
}

#[derive(Serialize)]
pub(super) struct Row {
    pub(super) broker: String,
    #[serde(flatten)]
    pub(super) request: SlowRequest,
    #[serde(skip)]
    pub(super) parts: Vec<Part>,
    /// The request's cause in the user's language.
    #[serde(skip)]
    pub(super) cause: Option<String>,
    /// `None` without events.
    #[serde(skip)]
    pub(super) picture: Option<Picture>,
}

/// One stage in a request's bar, which is 100 wide.
pub(super) struct Part {
    pub(super) label: String,
    pub(super) stage: String,
    pub(super) start: f64,
    pub(super) width: f64,
}

/// Returns the seconds of each stage that counts as a delay.
fn delays(request: &SlowRequest) -> Vec<(&str, f64)> {
    let stages = request.waits.iter().chain(&request.stages);
    let stages = stages.filter(|it| it.us > 0 && it.stage != "wait_records");
    stages
        .map(|it| (it.stage.as_str(), it.us as f64 / 1e6))
        .collect()
}

fn parts(request: &SlowRequest) -> Vec<Part> {
    let stages = delays(request);
    let total: f64 = stages.iter().map(|it| it.1).sum();
    let (mut parts, mut start) = (Vec::new(), 0.0);
    for (name, seconds) in stages {
        let width = 100.0 * seconds / total;
        parts.push(Part {
            label: format!("{name} {}", format::duration(seconds)),
            stage: name.to_owned(),
            start,
            width,
        });
        start += width;
    }
    parts
}

fn picture(request: &SlowRequest) -> Option<Picture> {
    let stages = request.waits.iter().chain(&request.stages);
    let stages = stages.map(|it| (it.stage.as_str(), it.us));
    (!request.events.is_empty()).then(|| Picture::new(stages, &request.events))
}

/// Translates a cause. One that only a newer broker knows keeps its name.
pub(super) fn translate(cause: &str, language: Language) -> String {
    translate_name("cause", cause, language)
}

/// Translates the name of a `cause` or of a `work`.
pub(super) fn translate_name(kind: &str, name: &str, language: Language) -> String {
    let key = format!("metrics.{kind}_{name}");
    match language.text(&key) {
        text if text == key => name.to_owned(),
        text => text.to_owned(),
    }
}

/// Keeps the requests for topics that the user sees. Explanations and events show other work.
pub(super) fn restrict(rights: &ClusterRights, nodes: &mut [(String, Node)]) {
    if rights.sees_all() {
        return;
    }
    for (_, node) in nodes {
        Arc::make_mut(&mut node.slow_requests).retain_mut(|request| {
            request.explanation = None;
            request.events.clear();
            request.topic.as_ref().is_some_and(|it| rights.sees(it))
        });
    }
}

impl SlowRequests {
    /// Takes the brokers with their IDs.
    pub(super) fn new(nodes: &[(String, Node)], language: Language) -> SlowRequests {
        let (mut slowest, mut errors) = (Vec::new(), BTreeMap::new());
        for (id, node) in nodes {
            slowest.extend(node.slow_requests.iter().map(|request| (id, request)));
            if let Some(error) = &node.slow_requests_error {
                errors.insert(id.clone(), error.clone());
            }
        }
        slowest.sort_by_key(|it| Reverse(it.1.latency_us()));
        slowest.truncate(ROWS_MAX);
        let mut totals: BTreeMap<&str, f64> = BTreeMap::new();
        for (name, seconds) in slowest.iter().flat_map(|it| delays(it.1)) {
            *totals.entry(name).or_default() += seconds;
        }
        let mut ranked: Vec<(&str, f64)> = totals.into_iter().collect();
        ranked.sort_by(|a, b| b.1.total_cmp(&a.1));
        ranked.truncate(LEGEND_STAGES_MAX);
        let legend: Vec<String> = ranked.iter().map(|it| it.0.to_owned()).collect();
        let rows = slowest.into_iter().map(|(broker, request)| Row {
            broker: broker.clone(),
            request: request.clone(),
            parts: parts(request),
            picture: picture(request),
            cause: request.cause.as_ref().map(|it| translate(it, language)),
        });
        let rows = rows.collect();
        SlowRequests {
            rows,
            errors,
            legend,
        }
    }
}

impl Row {
    pub(super) fn delay(&self) -> String {
        format::duration(self.request.latency_us() as f64 / 1e6)
    }

    /// Returns the labels of the picture's axis, each with its position in percent.
    pub(super) fn axis(&self, picture: &Picture) -> Vec<(String, String)> {
        let percent = |us: u64| format!("{:.1}%", 100.0 * us as f64 / picture.us as f64);
        let ticks = picture.ticks(AXIS_STEPS_MAX).into_iter();
        ticks.map(|it| (percent(it.at_us), it.label)).collect()
    }

    pub(super) fn slowest_stage(&self) -> &str {
        let widest = self.parts.iter().max_by(|a, b| a.width.total_cmp(&b.width));
        widest.map_or("", |part| &part.label)
    }
}

#[cfg(test)]
mod tests {
    use ringlog_broker::profile::{CAUSE_COLOURS, STAGE_COLOURS};
    use serde_json::json;

    use super::*;

    #[test]
    fn stages_have_the_colours_of_the_benchmarks_reports() {
        for (name, colour) in STAGE_COLOURS.iter().chain(CAUSE_COLOURS) {
            let rule = format!(".stage-{name} {{ --series: #{colour:06x}; }}");
            assert!(
                include_str!("../../static/base.css").contains(&rule),
                "{rule}"
            );
        }
    }

    #[test]
    fn brokers_are_merged_and_waiting_for_records_is_not_drawn() {
        let node = |read_us: u64| {
            let stages = [
                ("read_disk", read_us),
                ("wait_records", 9),
                ("send", 500_000),
            ];
            let stages = stages.map(|(stage, us)| json!({ "stage": stage, "us": us }));
            let request = json!({ "delay_us": read_us + 500_000, "stages": stages });
            Node {
                slow_requests: Arc::new(vec![serde_json::from_value(request).unwrap()]),
                ..Node::default()
            }
        };
        let refused = Node {
            slow_requests_error: Some("404".to_owned()),
            ..Node::default()
        };
        let nodes = [("1", node(0)), ("2", node(1_500_000)), ("3", refused)];
        let nodes = nodes.map(|(id, node)| (id.to_owned(), node));
        let table = SlowRequests::new(&nodes, Language::English);
        let (row, parts) = (&table.rows[0], table.rows[0].parts.iter());
        let parts: Vec<_> = parts.map(|it| (&*it.stage, it.start, it.width)).collect();
        assert_eq!(parts, [("read_disk", 0.0, 75.0), ("send", 75.0, 25.0)]);
        assert_eq!(
            (row.broker.as_str(), row.slowest_stage()),
            ("2", "read_disk 1.5 s")
        );
        assert_eq!((table.rows.len(), table.errors["3"].as_str()), (2, "404"));
    }

    #[test]
    fn every_work_has_a_translation_and_a_request_with_events_a_picture() {
        let works = CAUSE_COLOURS.iter().map(|it| it.0);
        let works = works.filter(|it| !["off_cpu", "absent"].contains(it));
        for work in works.chain(["records", "fetches"]) {
            assert_ne!(translate_name("work", work, Language::Chinese), work);
        }
        let event = json!({ "kind": "read", "at_us": -5, "us": 9, "count": 1, "bytes": 1 });
        let requests = json!([{ "delay_us": 1, "events": [event] }, {}]);
        let node = Node {
            slow_requests: Arc::new(serde_json::from_value(requests).unwrap()),
            ..Node::default()
        };
        let table = SlowRequests::new(&[("1".to_owned(), node)], Language::English);
        let lane_counts = table
            .rows
            .iter()
            .map(|it| Some(it.picture.as_ref()?.lanes.len()));
        assert_eq!(Vec::from_iter(lane_counts), [Some(2), None]);
    }

    #[test]
    fn a_limited_user_gets_neither_events_nor_hidden_topics() {
        let event = json!({ "kind": "read", "at_us": -5, "us": 9, "count": 1, "bytes": 1 });
        let requests = ["shop.orders", "hr"].map(|it| json!({ "topic": it, "events": [event] }));
        let node = Node {
            slow_requests: Arc::new(serde_json::from_value(json!(requests)).unwrap()),
            ..Node::default()
        };
        let mut nodes = [("1".to_owned(), node)];
        restrict(&crate::access::tests::shop(), &mut nodes);
        let [request] = &nodes[0].1.slow_requests[..] else {
            panic!("only the visible topic's request must remain");
        };
        assert_eq!(request.topic.as_deref(), Some("shop.orders"));
        assert!(request.events.is_empty());
    }

    #[test]
    fn a_cause_can_be_known_unknown_or_absent() {
        let requests = json!([{ "cause": "slow_flush" }, { "cause": "new_cause" }, {}]);
        let node = Node {
            slow_requests: Arc::new(serde_json::from_value(requests).unwrap()),
            ..Node::default()
        };
        let table = SlowRequests::new(&[("1".to_owned(), node)], Language::English);
        let causes: Vec<_> = table.rows.iter().map(|it| it.cause.as_deref()).collect();
        assert_eq!(causes, [Some("Slow disk flush"), Some("new_cause"), None]);
    }
}
