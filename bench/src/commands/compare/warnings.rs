//! Collects a comparison's warnings, so that one which recurs in several rounds is listed once.

/// Adds `warning`, or merges it into an earlier one that differs at most in its percentages.
pub(super) fn add(warnings: &mut Vec<String>, warning: String) {
    for earlier in warnings.iter_mut() {
        if let Some(merged) = merge(earlier, &warning) {
            *earlier = merged;
            return;
        }
    }
    warnings.push(warning);
}

/// Returns the common text, with a range for each percentage that differs.
fn merge(earlier: &str, later: &str) -> Option<String> {
    let later: Vec<&str> = later.split(' ').collect();
    let mut words: Vec<String> = earlier.split(' ').map(String::from).collect();
    if words.len() != later.len() {
        return None;
    }
    for (index, word) in words.iter_mut().enumerate() {
        if word != later[index] {
            let is_percentage = later.get(index + 1) == Some(&"%");
            *word = widen(word, later[index]).filter(|_| is_percentage)?;
        }
    }
    Some(words.join(" "))
}

/// Extends a number or a range of numbers to include `value`.
fn widen(range: &str, value: &str) -> Option<String> {
    let number = |text: &str| text.parse::<f64>().ok();
    let (low, high) = range.split_once('–').unwrap_or((range, range));
    let (low, high, value) = (number(low)?, number(high)?, number(value)?);
    Some(format!("{}–{}", low.min(value), high.max(value)))
}

#[cfg(test)]
mod tests {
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
