use serde_json::json;

use super::*;

/// A run at full speed with these rates over time.
fn run(rates: &[f64]) -> Value {
    let timeline: Vec<Value> = rates.iter().map(|it| json!({"mb_per_s": it})).collect();
    let mean = rates.iter().sum::<f64>() / rates.len() as f64;
    json!({
        "settings": {"rate": null, "partitions": 4, "warmup_s": 1},
        "consumers": null,
        "groups": null,
        "rate": {"mb_per_s": mean},
        "record_us": {"p50": 100.0, "p99": 1000.0},
        "timeline": timeline,
    })
}

fn compare(saved: &[Value], current: &Value) -> Result<Vec<Change>> {
    let runs = saved.iter().map(|it| ("old.json".into(), it.clone()));
    let baseline = Baseline {
        runs: runs.collect(),
        tolerance: 0.1,
    };
    baseline.check_load(current)?;
    baseline.compare(current)
}

#[test]
fn a_regression_must_exceed_the_largest_estimate_of_the_noise() {
    let (steady, erratic) = (run(&[100.0; 10]), run(&[80.0, 120.0, 100.0, 80.0, 120.0]));
    let several = vec![run(&[80.0]), run(&[100.0]), run(&[120.0])];
    for (saved, noise, source, lowest) in [
        (vec![steady], 10.0, "tolerance", 91.0),
        (vec![erratic], 40.0, "within_run", 72.0),
        (several, 50.0, "between_runs", 67.0),
    ] {
        for (rate, is_worse) in [(500.0, false), (lowest, false), (lowest - 1.0, true)] {
            let changes = compare(&saved, &run(&[rate])).unwrap();
            let [change] = &changes[..] else {
                panic!("only the throughput counts at full speed: {changes:?}");
            };
            assert_eq!(change.noise_percent.round(), noise);
            assert_eq!(change.noise_source, source);
            let error = verdict(&changes).err();
            assert_eq!(error.is_some_and(|it| it.is::<Regression>()), is_worse);
        }
    }
}

#[test]
fn an_erratic_new_run_does_not_raise_the_noise() {
    let stalled = run(&[100.0, 0.0, 100.0, 0.0, 100.0]);
    assert!(compare(&[run(&[100.0; 5])], &stalled).unwrap()[0].is_regression);
}

#[test]
fn latency_counts_at_a_fixed_rate() {
    let mut saved = run(&[100.0]);
    saved["settings"]["rate"] = json!(1000);
    let mut current = saved.clone();
    current["record_us"] = json!({"p50": 10.0, "p99": 1200.0});
    let error = verdict(&compare(&[saved], &current).unwrap()).unwrap_err();
    assert!(error.to_string().ends_with("noise: record p99 (us)"));
}

#[test]
fn a_saved_run_of_another_load_is_rejected() {
    let error = |change: fn(&mut Value)| {
        let mut saved = run(&[100.0]);
        change(&mut saved);
        let compared = compare(&[saved], &run(&[100.0]));
        compared.err().map_or(String::new(), |it| format!("{it:#}"))
    };
    assert_eq!(error(|it| it["settings"]["warmup_s"] = json!(9)), "");
    let partitions = error(|it| it["settings"]["partitions"] = json!(8));
    assert!(partitions.contains("`partitions` is 8, but this run's is 4"));
    assert!(error(|it| it["consumers"] = json!(1)).contains("`consumers`"));
    assert!(error(|it| it["groups"] = json!(3)).contains("`groups`"));
    assert!(error(|it| it["settings"] = json!([])).contains("another load"));
    assert!(error(|it| it["rate"] = json!(7)).contains("has no produced"));
}

#[test]
fn replication_factors_must_match_unless_an_earlier_release_omitted_one() {
    for (factor, broker, is_accepted) in [
        (None, "h:1", true),
        (Some(1), "h:1", false),
        (None, "3 local brokers", false),
    ] {
        let (mut saved, mut current) = (run(&[100.0]), run(&[100.0]));
        saved["replication_factor"] = json!(factor);
        current["replication_factor"] = json!(3);
        current["broker"] = json!(broker);
        assert_eq!(compare(&[saved], &current).is_ok(), is_accepted, "{broker}");
    }
}

#[test]
fn a_saved_run_without_a_mode_matches_only_the_default_of_an_external_broker() {
    let mut saved = run(&[100.0]);
    saved["class"] = json!("not known");
    for (class, is_accepted) in [("not known", true), ("P", false)] {
        let mut current = run(&[100.0]);
        current["class"] = json!(class);
        current["mode"] = json!("power-safe");
        let compared = compare(std::slice::from_ref(&saved), &current);
        assert_eq!(compared.is_ok(), is_accepted, "{class}");
    }
}

#[test]
fn an_invalid_run_is_not_compared() {
    let mut current = run(&[100.0]);
    current["invalid"] = json!(["steal time"]);
    let error = compare(&[run(&[100.0])], &current).unwrap_err();
    assert!(error.to_string().ends_with("--baseline: steal time"));
}
