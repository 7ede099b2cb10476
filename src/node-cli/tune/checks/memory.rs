//! Huge pages and swap.

use std::path::Path;

use ringlog_io::uses_huge_pages_of;

use super::setting::{compare, sysctl_within};
use crate::tune::finding::{Advice, Finding};
use crate::tune::host::Host;
use crate::tune::tree::{Tree, unexpected};

const HUGE_PAGES: &str = "/sys/kernel/mm/transparent_hugepage";
const HUGE_PAGE_MODES: [&str; 5] = ["always", "defer", "defer+madvise", "madvise", "never"];
const MEMINFO: &str = "/proc/meminfo";
const SWAPPINESS_MAX: u64 = 1;

pub(super) fn check(host: &Host) -> Vec<Finding> {
    let size = host
        .tree
        .number(Path::new(HUGE_PAGES).join("hpage_pmd_size"));
    let (recommended, unwanted): (_, &[_]) = if size.ok().is_none_or(uses_huge_pages_of) {
        ("madvise", &["always", "never"])
    } else {
        ("madvise or never (too large for the broker)", &["always"])
    };
    let enabled = Advice {
        check: "memory.thp",
        subject: "transparent huge pages".to_owned(),
        recommended: recommended.to_owned(),
        reason: "With `always`, each fault zeroes a whole huge page, which stalls a shard while \
                 its tail cache grows. Without huge pages, large writes cost more CPU time.",
    };
    let defrag = Advice {
        check: "memory.thp_defrag",
        subject: enabled.subject.clone(),
        recommended: "anything but always".to_owned(),
        reason: "With `always`, a page fault can wait for memory compaction.",
    };
    vec![
        check_mode(host.tree, enabled, "enabled", unwanted),
        check_mode(host.tree, defrag, "defrag", &["always"]),
        reserved_huge_pages(host.tree),
        swappiness(host.tree),
    ]
}

fn check_mode(tree: &Tree, advice: Advice, file: &str, unwanted: &[&str]) -> Finding {
    let path = Path::new(HUGE_PAGES).join(file);
    match tree.value(&path) {
        Ok(mode) if unwanted.contains(&&*mode) => {
            compare(advice, &path, mode, "madvise".to_owned())
        }
        Ok(mode) if HUGE_PAGE_MODES.contains(&&*mode) => advice.judge(true, mode),
        Ok(_) => advice.unknown(unexpected(&path)),
        Err(error) => advice.unreadable(&error, "the kernel has no transparent huge pages"),
    }
}

/// Returns a field of `/proc/meminfo`; `None` if the kernel does not report it.
fn meminfo(tree: &Tree, field: &str) -> std::io::Result<Option<u64>> {
    let text = tree.read(MEMINFO)?;
    let value = text.lines().find_map(|line| line.strip_prefix(field));
    let number = value.map(|it| it.split_whitespace().next().unwrap_or_default().parse());
    (number.transpose()).map_err(|_| unexpected(Path::new(MEMINFO)))
}

fn reserved_huge_pages(tree: &Tree) -> Finding {
    let advice = Advice {
        check: "memory.hugetlb",
        subject: "vm.nr_hugepages".to_owned(),
        recommended: "no unused pages".to_owned(),
        reason: "The broker does not use reserved huge pages, and the page cache cannot. Release \
                 them unless another program needs them.",
    };
    match meminfo(tree, "HugePages_Free:") {
        Ok(Some(count)) => advice.judge(count == 0, format!("{count} unused pages")),
        Ok(None) => advice.not_applicable("the kernel has no reserved huge pages"),
        Err(error) => advice.unknown(error),
    }
}

fn swappiness(tree: &Tree) -> Finding {
    let advice = Advice {
        check: "memory.swappiness",
        subject: "vm.swappiness".to_owned(),
        recommended: format!("at most {SWAPPINESS_MAX}"),
        reason: "A fault on a swapped page stalls every connection and partition of a shard. \
                 Evicting the page cache instead delays only the consumers that need it.",
    };
    match meminfo(tree, "SwapTotal:") {
        Ok(None | Some(0)) => advice.not_applicable("the host has no swap space"),
        Ok(Some(_)) => sysctl_within(tree, advice, 0..=SWAPPINESS_MAX),
        Err(error) => advice.unknown(error),
    }
}
