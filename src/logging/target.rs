//! Derives a target from a module's path, at compile time.

const ROOT: &str = "ringlog";

/// Crates and their modules whose names in targets are not just their paths within the crate. The
/// first match counts.
const CRATES: &[(&str, &str)] = &[
    ("ringlog_cli", "::cli"),
    ("ringlog_client", "::client"),
    ("ringlog_config::security", "::security"),
    ("ringlog_config", "::config"),
    ("ringlog_controller::quorum", "::quorum"),
    ("ringlog_controller", "::controller"),
    ("ringlog_io::http", "::http"),
    ("ringlog_io", "::io"),
    ("ringlog_log_state", "::log_state"),
    ("ringlog_node_cli", "::cli"),
    ("ringlog_protocol::assignor", "::assignor"),
    ("ringlog_protocol::batch", "::batch"),
    ("ringlog_protocol::metrics", "::metrics"),
    ("ringlog_protocol::types", "::types"),
    ("ringlog_protocol", "::protocol"),
    ("ringlog_simulator", "::sim"),
];

/// Paths within another crate, and what they are called in targets. The first match counts.
const RENAMED: &[(&str, &str)] = &[
    ("::log::corruption", "::log::read::corruption"),
    ("::log::directory_io", "::log::directory"),
    ("::log::flusher::measure", "::log::write::measure"),
    ("::log::flusher", "::log::directory"),
    ("::log::future", "::log::replica::future"),
    ("::log::open::inventory", "::log::inventory"),
    ("::log::open::log_end", "::log::recovery::judgement"),
    ("::log::open::truncated", "::log::recovery::truncated"),
    ("::log::partitions::unserved", "::log::replica::unserved"),
    ("::log::partitions", "::log::replica::quarantine"),
    ("::log::quarantine", "::log::replica::quarantine"),
    ("::server::close_reason", "::server::dispatch"),
    (
        "::server::connections::transfer",
        "::server::moves::transfer",
    ),
    (
        "::server::node::missing_authorizer",
        "::server::missing_authorizer",
    ),
    ("::server::process::limits", "::server::host_limits"),
    ("::server::security::handshakes", "::server::handshakes"),
    ("::server::security::loader", "::server::security"),
    ("::shard::assembly", "::shard::startup"),
    ("::shard::kernel::lifecycle", "::shard::startup::lifecycle"),
    ("::shard::kernel::links", "::shard::transactions::links"),
    (
        "::shard::kernel::metadata::control",
        "::shard::metadata::controller_log",
    ),
    ("::shard::kernel", "::shard"),
    ("::shard::single_node", "::shard::metadata"),
    ("::shard::tiering::history", "::shard::tiering::state"),
];

/// The target of a module, in parts.
pub struct Target([&'static [u8]; 3]);

impl Target {
    pub const fn of(module_path: &'static str) -> Target {
        let (name, path) = without_crate(module_path);
        if name.is_empty()
            && let Some((name, rest)) = find(RENAMED, path)
        {
            return Target([ROOT.as_bytes(), name.as_bytes(), rest.as_bytes()]);
        }
        Target([ROOT.as_bytes(), name.as_bytes(), path.as_bytes()])
    }

    pub const fn size(&self) -> usize {
        self.0[0].len() + self.0[1].len() + self.0[2].len()
    }

    /// Joins the parts. `SIZE` must be [`Target::size`].
    pub const fn joined<const SIZE: usize>(&self) -> [u8; SIZE] {
        let mut text = [0; SIZE];
        let (root, rest) = text.split_at_mut(self.0[0].len());
        let (name, rest) = rest.split_at_mut(self.0[1].len());
        root.copy_from_slice(self.0[0]);
        name.copy_from_slice(self.0[1]);
        rest.copy_from_slice(self.0[2]);
        text
    }
}

/// Splits a path that starts with a crate into what follows `ringlog` in its place, and the rest.
pub const fn without_crate(path: &str) -> (&'static str, &str) {
    if let Some(found) = find(CRATES, path) {
        return found;
    }
    let mut size = 0;
    while size < path.len() && path.as_bytes()[size] != b':' {
        size += 1;
    }
    ("", path.split_at(size).1)
}

/// Returns the name of the first module in `table` that contains `path`, and the rest of `path`.
const fn find<'a>(
    mut table: &[(&str, &'static str)],
    path: &'a str,
) -> Option<(&'static str, &'a str)> {
    while let [(module, name), others @ ..] = table {
        if is_within(path.as_bytes(), module.as_bytes()) {
            return Some((name, path.split_at(module.len()).1));
        }
        table = others;
    }
    None
}

/// Returns whether `path` is `module` or lies within it.
const fn is_within(path: &[u8], module: &[u8]) -> bool {
    match (path, module) {
        ([] | [b':', ..], []) => true,
        ([a, path @ ..], [b, module @ ..]) => *a == *b && is_within(path, module),
        _ => false,
    }
}

pub const fn as_text(joined: &[u8]) -> &str {
    match str::from_utf8(joined) {
        Ok(text) => text,
        Err(_) => panic!("a path is only cut at colons"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_keep_their_released_names() {
        assert_eq!(crate::target!(), "ringlog::target::tests");
        for (module_path, target) in [
            ("ringlog_storage", "ringlog"),
            ("ringlog_storage::log::cleaner", "ringlog::log::cleaner"),
            ("ringlog_broker::shard::kernel", "ringlog::shard"),
            ("a::shard::kernel::fetch", "ringlog::shard::fetch"),
            ("ringlog_io::uring::start", "ringlog::io::uring::start"),
            ("ringlog_io::http::server", "ringlog::http::server"),
            ("ringlog_client::producer", "ringlog::client::producer"),
            ("ringlog_node_cli::start", "ringlog::cli::start"),
            ("a::shard::kernels", "ringlog::shard::kernels"),
        ] {
            assert_eq!(as_text(&Target::of(module_path).0.concat()), target);
        }
    }
}
