//! Collects a comparison's warnings, so that one which recurs in several rounds is listed once.

use std::collections::{BTreeMap, BTreeSet};

/// Adds `warning`, or merges it into an earlier one that differs at most in its percentages.
pub(super) fn add(warnings: &mut Vec<String>, warning: String) {
    for earlier in warnings.iter_mut() {
        if let Some(merged) = merge(earlier, &warning, false) {
            *earlier = merged;
            return;
        }
    }
    warnings.push(warning);
}

/// Returns one note for each kind of warning, with the runs that had it. A warning about a run
/// starts with `WORKLOAD on BROKER: `.
pub(super) fn by_kind<'a>(
    warnings: impl Iterator<Item = &'a String>,
    workloads: &[&str],
) -> Vec<String> {
    let of_run = |warning: &'a str| {
        let (run, text) = warning.split_once(": ")?;
        let (workload, broker) = run.split_once(" on ")?;
        workloads
            .contains(&workload)
            .then_some((workload, broker, text))
    };
    let mut kinds = Vec::<(String, BTreeMap<&str, BTreeSet<&str>>)>::new();
    for warning in warnings {
        let run = of_run(warning);
        let text = run.map_or(warning.as_str(), |it| it.2);
        let mut known = kinds.iter().enumerate();
        let found = known.find_map(|(index, it)| Some((index, merge(&it.0, text, run.is_some())?)));
        let (index, merged) = found.unwrap_or_else(|| (kinds.len(), text.to_owned()));
        kinds.resize_with(kinds.len().max(index + 1), Default::default);
        kinds[index].0 = merged;
        if let Some((workload, broker, _)) = run {
            kinds[index].1.entry(broker).or_default().insert(workload);
        }
    }
    let note = |(text, runs): (String, BTreeMap<&str, BTreeSet<&str>>)| {
        let runs = runs.into_iter().map(|(broker, workloads)| {
            format!("on {broker}: {}", Vec::from_iter(workloads).join(", "))
        });
        match Vec::from_iter(runs).join("; ") {
            runs if runs.is_empty() => text,
            runs => format!("{text} ({runs})"),
        }
    };
    kinds.into_iter().map(note).collect()
}

/// Returns the common text, with a range for each percentage that differs, or for any number.
fn merge(earlier: &str, later: &str, merges_any_number: bool) -> Option<String> {
    let later: Vec<&str> = later.split(' ').collect();
    let mut words: Vec<String> = earlier.split(' ').map(String::from).collect();
    if words.len() != later.len() {
        return None;
    }
    for (index, word) in words.iter_mut().enumerate() {
        if word != later[index] {
            let is_percentage = later.get(index + 1) == Some(&"%");
            *word = widen(word, later[index]).filter(|_| is_percentage || merges_any_number)?;
        }
    }
    Some(words.join(" "))
}

/// Returns the range that covers two numbers or ranges.
fn widen(first: &str, second: &str) -> Option<String> {
    let ends = first.split('–').chain(second.split('–'));
    let number = |text: &str| text.replace(',', "").parse::<f64>().ok();
    let ends = ends.map(number).collect::<Option<Vec<f64>>>()?;
    let low = ends.iter().copied().reduce(f64::min)?;
    Some(format!("{low}–{}", ends.into_iter().reduce(f64::max)?))
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_kind_of_warning_is_one_note_with_its_runs() {
        let warnings = [
            "a on Kafka: only 9–42 % of --rate",
            "it runs on tmpfs: nothing is durable",
            "b on Kafka: ended by --max-bytes 5",
            "a on Ringlog: only 50–60 % of --rate",
            "b on Kafka: only 7 % of --rate",
            "a on Kafka: ended by --max-bytes 6",
        ];
        let expected = [
            "only 7–60 % of --rate (on Kafka: a, b; on Ringlog: a)",
            "it runs on tmpfs: nothing is durable",
            "ended by --max-bytes 5–6 (on Kafka: a, b)",
        ];
        let warnings = warnings.map(str::to_owned);
        assert_eq!(super::by_kind(warnings.iter(), &["a", "b"]), expected);
    }

    #[test]
    fn a_recurring_warning_is_listed_once_with_its_range() {
        let mut warnings = Vec::new();
        for text in [
            "keyed on 1 shard: only 42 % of --rate",
            "busy",
            "keyed on 2 shard: only 50 % of --rate",
            "keyed on 1 shard: only 9 % of --rate",
            "busy",
            "keyed on 1 shard: only 27 % of --rate",
        ] {
            super::add(&mut warnings, text.to_owned());
        }
        let expected = [
            "keyed on 1 shard: only 9–42 % of --rate",
            "busy",
            "keyed on 2 shard: only 50 % of --rate",
        ];
        assert_eq!(warnings, expected);
    }
}
