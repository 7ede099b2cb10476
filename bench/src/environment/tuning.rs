//! The findings of `ringlog tune check` for a broker that `bench` started.

use std::fmt::{self, Display, Formatter};
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use ringlog_node_cli::{LocalCluster, escape_control};
use serde::{Deserialize, Serialize};

use crate::options::AckClass;

/// The checks on which the guarantee of power-safe topics depends.
const DURABILITY_CHECKS: [&str; 3] = ["fs.type", "fs.options", "disk.write_cache"];
/// This setting matters only when many clients connect at once.
const CONNECTION_CHECK: &str = "net.backlog";

/// A setting of the host that differs from the recommendation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Finding {
    check: String,
    subject: String,
    status: String,
    current: String,
    recommended: String,
    reason: String,
}

/// Runs this program as `ringlog tune check`, with the broker's `KEY=VALUE` settings.
pub(crate) fn check(settings: &[String]) -> Result<Vec<Finding>> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(LocalCluster::PROGRAM_NAME);
    command.args(["tune", "check", "--json"]);
    command.args(settings.iter().flat_map(|it| ["-o", it]));
    // In its own process group, the check survives the Ctrl-C that ends a load.
    let output = command.process_group(0).output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}", errors.trim());
    relevant(&output.stdout)
}

fn relevant(json: &[u8]) -> Result<Vec<Finding>> {
    #[derive(Deserialize)]
    struct Checked {
        findings: Vec<Finding>,
    }
    let Checked { mut findings } = serde_json::from_slice(json).context("unexpected output")?;
    findings.retain(|it| matches!(&*it.status, "fixable" | "manual"));
    findings.retain(|it| it.check != CONNECTION_CHECK);
    Ok(findings)
}

impl Finding {
    pub(crate) fn name(&self) -> String {
        format!("{} of {}", self.check, self.subject)
    }

    /// Returns a warning if this finding puts the durability that a report names in doubt.
    pub(crate) fn warning(&self, mode: Option<&str>) -> Option<String> {
        let is_relevant = DURABILITY_CHECKS.contains(&&*self.check);
        (is_relevant && mode == Some(AckClass::P.name())).then(|| {
            let (check, reason) = (&self.check, &self.reason);
            format!("this host may not be power-safe: {check} is {self}. {reason}")
        })
    }
}

impl Display for Finding {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (current, recommended) = (escape_control(&self.current), &self.recommended);
        write!(f, "{current} (recommended: {recommended})")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_power_safe_run_warns_about_its_file_system() {
        let finding = |check: &str, status: &str| {
            json!({"check": check, "subject": "/data", "status": status, "changes": [],
                   "current": "ext4 without a journal", "recommended": "xfs", "reason": "Why."})
        };
        let checked = json!({"findings": [
            finding("fs.type", "manual"),
            finding("fs.options", "ok"),
            finding("cpu.idle", "not-applicable"),
            finding("net.backlog", "fixable"),
            finding("cpu.governor", "fixable"),
        ]});
        let findings = relevant(checked.to_string().as_bytes()).unwrap();
        let checks: Vec<&str> = findings.iter().map(|it| &*it.check).collect();
        assert_eq!(checks, ["fs.type", "cpu.governor"]);
        let warning = findings[0].warning(Some("power-safe")).unwrap();
        assert!(warning.contains("ext4 without a journal"), "{warning}");
        assert_eq!(findings[0].warning(Some("kill-safe")), None);
        assert_eq!(findings[1].warning(Some("power-safe")), None);
    }
}
