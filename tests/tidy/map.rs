//! The tables of `docs/architecture.md`, which are the only map of the code.

use std::sync::LazyLock;

use super::Finding;

pub(super) const PATH: &str = "docs/architecture.md";
const TEXT: &str = include_str!("../../docs/architecture.md");

/// Each `crate` or `crate/module`, and its layer. A module without a row belongs to its crate.
pub(super) static LAYERS: LazyLock<Vec<(&str, u8)>> = LazyLock::new(|| {
    let rows = rows("| Module | Layer |");
    Vec::from_iter(rows.map(|it| (names(it[0])[0], it[1].parse().expect("a layer is a number"))))
});

/// Each folder of the shard, and those that its row names as allowed.
pub(super) static FOLDERS: LazyLock<Vec<(&str, Vec<&str>)>> = LazyLock::new(|| {
    let of_row = |row: Vec<_>| names(row[0]).into_iter().map(move |it| (it, names(row[2])));
    rows("| Folder of `shard/` |").flat_map(of_row).collect()
});

/// Returns the cells of the table whose header starts with `header`.
fn rows(header: &str) -> impl Iterator<Item = Vec<&'static str>> {
    let (_, table) = TEXT.split_once(header).expect("the map has the table");
    let rows = table.lines().skip(2).map_while(|it| it.strip_prefix('|'));
    rows.map(|it| it.split('|').map(str::trim).collect())
}

fn names(cell: &str) -> Vec<&str> {
    cell.split('`').skip(1).step_by(2).collect()
}

/// Compares the map with the modules that exist.
pub(super) fn check(modules: &[&str]) -> Vec<Finding> {
    let mapped = Vec::from_iter(LAYERS.iter().map(|it| it.0));
    let is_mapped = |module: &str| match module.split_once('/') {
        Some((crate_folder, _)) => mapped.contains(&module) || mapped.contains(&crate_folder),
        None => mapped.iter().any(|it| it.split('/').next() == Some(module)),
    };
    let missing = modules.iter().filter(|it| !is_mapped(it));
    let stale = mapped.iter().filter(|it| !modules.contains(it));
    let missing = missing.map(|it| format!("src/{it} is not in the map; add its row"));
    let stale = stale.map(|it| format!("src/{it} does not exist; remove its row"));
    let finding = |text| Finding {
        path: PATH.to_owned(),
        line: 1,
        text,
    };
    missing.chain(stale).map(finding).collect()
}

#[test]
fn a_module_that_moves_to_another_crate_needs_a_new_row() {
    let mut modules = Vec::from_iter(LAYERS.iter().map(|it| it.0));
    assert_eq!(check(&modules), []);
    let types = modules.iter_mut().find(|it| **it == "protocol/types");
    *types.unwrap() = "storage/types";
    assert_eq!(
        Vec::from_iter(check(&modules).into_iter().map(|it| it.text)),
        [
            "src/storage/types is not in the map; add its row",
            "src/protocol/types does not exist; remove its row"
        ]
    );
}
