//! Draws folded stacks as an SVG file.

use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use inferno::flamegraph::{self, Options, TextTruncateDirection};

use crate::cli::escapes::escape_control;
use crate::profile::Profile;

/// The output file. A profile that fails leaves an existing file unchanged and creates none.
pub(super) struct FlameGraphFile {
    path: PathBuf,
    is_placeholder: bool,
}

impl FlameGraphFile {
    /// Checks that the file can be written, before the profile takes its time.
    pub(super) fn open(path: &Path) -> Result<FlameGraphFile> {
        let is_placeholder = path.symlink_metadata().is_err();
        let opened = OpenOptions::new().create(true).append(true).open(path);
        opened.with_context(|| format!("cannot write --flame {}", path.display()))?;
        let path = path.to_owned();
        Ok(FlameGraphFile {
            path,
            is_placeholder,
        })
    }

    /// Returns the path, for display.
    pub(super) fn write(mut self, profile: &Profile, folded: &str) -> Result<String> {
        let seconds = profile.duration_ms as f64 / 1e3;
        let title = format!(
            "CPU time of Ringlog node {} in {seconds:.1} s",
            profile.node_id
        );
        let path = self.path.display().to_string();
        let svg = draw(title, folded).context("cannot draw the broker's stacks")?;
        fs::write(&self.path, svg).with_context(|| format!("cannot write --flame {path}"))?;
        self.is_placeholder = false;
        Ok(escape_control(&path))
    }
}

impl Drop for FlameGraphFile {
    fn drop(&mut self) {
        if self.is_placeholder {
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Draws folded stacks, weighted in microseconds, as SVG.
pub fn draw(title: String, folded: &str) -> std::io::Result<Vec<u8>> {
    let mut options = Options::default();
    options.title = title;
    options.count_name = "microseconds".to_owned();
    options.deterministic = true;
    // The end of a Rust path says more than its start.
    options.text_truncate_direction = TextTruncateDirection::Left;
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
