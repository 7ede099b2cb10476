//! Draws folded stacks as an SVG file.

use inferno::flamegraph::{self, Options, TextTruncateDirection};

use super::frames;
use crate::terminal::escapes::escape_control;

/// Draws folded stacks, weighted in microseconds, as SVG.
pub fn draw(title: String, folded: &str) -> std::io::Result<Vec<u8>> {
    let mut options = Options::default();
    options.title = title;
    options.count_name = "microseconds".to_owned();
    options.deterministic = true;
    options.text_truncate_direction = TextTruncateDirection::Right;
    let folded = frames::refold(folded, frames::label);
    // XML cannot represent most control characters.
    let lines: Vec<String> = folded.lines().map(escape_control).collect();
    let mut svg = Vec::new();
    flamegraph::from_lines(&mut options, lines.iter().map(String::as_str), &mut svg)?;
    Ok(svg)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_names_stay_text() {
        let svg = draw("title".to_owned(), "shard-0;<script>x\x1b</script> 10\n").unwrap();
        let svg = String::from_utf8(svg).unwrap();
        assert!(svg.contains("&lt;script&gt;x\\u{1b}"), "{svg}");
        assert!(!svg.contains("<script>x"));
    }
}
