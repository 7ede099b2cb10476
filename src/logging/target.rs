//! Derives a target from a module's path, at compile time.

const ROOT: &str = "ringlog";

/// Paths within a crate, and what they are called in targets. The first match counts.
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
        let mut path = module_path.as_bytes();
        while let [first, rest @ ..] = path
            && *first != b':'
        {
            path = rest;
        }
        let mut renamed = RENAMED;
        while let [(module, name), others @ ..] = renamed {
            if let Some(rest) = below(path, module.as_bytes()) {
                return Target([ROOT.as_bytes(), name.as_bytes(), rest]);
            }
            renamed = others;
        }
        Target([ROOT.as_bytes(), b"", path])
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

/// Returns the rest of `path`, if it is `module` or lies within it.
const fn below<'a>(path: &'a [u8], module: &[u8]) -> Option<&'a [u8]> {
    match (path, module) {
        ([] | [b':', ..], []) => Some(path),
        ([a, path @ ..], [b, module @ ..]) if *a == *b => below(path, module),
        _ => None,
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
            ("a::shard::kernels", "ringlog::shard::kernels"),
        ] {
            assert_eq!(as_text(&Target::of(module_path).0.concat()), target);
        }
    }
}
