//! Removes the runtime from the base of folded stacks, and shortens the names of their frames.

use std::collections::BTreeMap;

/// A frame whose address has no symbol.
const UNKNOWN: &str = "[unknown]";

/// The prefixes of the frames that start a shard's thread and poll its tasks.
const RUNTIME: [&str; 18] = [
    "std::",
    "core::",
    "alloc::",
    "futures_lite::",
    "scoped_tls::",
    "glommio::executor::",
    "glommio::task::",
    "ringlog::io::task::",
    "ringlog::io::uring::plain_executor::",
    "ringlog::io::uring::start::",
    "ringlog::io::uring::tasks::",
    "ringlog::io::uring::wakes::Wakes::watch",
    "rustc::__rust_try",
    "rust_try",
    "GI_",
    "start_thread",
    "clone",
    UNKNOWN,
];

/// Microseconds by stack, the outermost frame first.
pub type Weights<'a> = BTreeMap<Vec<&'a str>, u64>;

fn is_runtime(frame: &str) -> bool {
    let path = frame.trim_start_matches(['<', '_']);
    RUNTIME.iter().any(|it| path.starts_with(it))
}

/// Parses lines of the form `[node N;]thread;outer;inner microseconds`. Keeps the innermost frame
/// of a stack that lies entirely in the runtime. An unknown leaf counts as its caller.
pub fn parse(folded: &str) -> Weights<'_> {
    let mut weights = Weights::new();
    for (stack, weight) in folded.lines().filter_map(|it| it.rsplit_once(' ')) {
        let mut frames = Vec::from_iter(stack.split(';'));
        let root_count = 1 + usize::from(stack.starts_with("node "));
        while frames.len() > root_count + 1 && frames.last() == Some(&UNKNOWN) {
            frames.pop();
        }
        if let Some(callers) = frames.get(root_count..frames.len() - 1) {
            let count = callers.iter().take_while(|it| is_runtime(it)).count();
            frames.drain(root_count..root_count + count);
        }
        let total = weights.entry(frames).or_default();
        *total = total.saturating_add(weight.parse().unwrap_or(0));
    }
    weights
}

/// Returns folded stacks without the runtime, and with each frame renamed.
pub fn refold(folded: &str, rename: fn(&str) -> String) -> String {
    let lines = parse(folded).into_iter().map(|(frames, weight)| {
        format!(
            "{} {weight}\n",
            Vec::from_iter(frames.into_iter().map(rename)).join(";")
        )
    });
    Vec::from_iter(lines).concat()
}

/// Puts a Rust function's name before its path, so that a narrow frame still shows it.
pub(crate) fn label(frame: &str) -> String {
    let path = plain_path(frame);
    let segments = path
        .split("::")
        .filter(|it| !it.is_empty() && !it.starts_with('{'));
    match Vec::from_iter(segments).split_last() {
        Some((name, path)) if !path.is_empty() => format!("{name} in {}", path.join("::")),
        _ => frame.to_owned(),
    }
}

/// Removes generic arguments, and reduces `<Type as Trait>` to the type.
fn plain_path(frame: &str) -> String {
    let frame = frame.replace("->", "");
    let (mut path, mut depth) = (String::new(), 0_usize);
    for c in frame.trim_start_matches('<').chars() {
        match c {
            '<' => depth += 1,
            '>' => depth = depth.saturating_sub(1),
            ' ' if depth == 0 && path.ends_with(" as") => {
                path.truncate(path.len() - " as".len());
                depth = 1;
            }
            _ if depth == 0 => path.push(c),
            _ => {}
        }
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_base_loses_runtime_frames_and_no_time_is_lost() {
        let folded = "node 1;shard-0;__clone3;std::a;ringlog::b;core::c 5\n\
                      node 1;shard-0;<core::P as F>::poll;ringlog::b;core::c;[unknown] 2\n\
                      shard-1;std::a;glommio::executor::run 3\nblocking pool 4\n";
        let expected = "blocking pool 4\nnode 1;shard-0;ringlog::b;core::c 7\n\
                        shard-1;glommio::executor::run 3\n";
        assert_eq!(refold(folded, str::to_owned), expected);
    }

    #[test]
    fn a_label_starts_with_the_functions_name() {
        for (frame, expected) in [
            ("a::B<T>::run::{{closure}}", "run in a::B"),
            ("<a::B<fn() -> c::D> as e::F<G>>::poll", "poll in a::B"),
            ("a::<impl b::C>::run::<u8>::{closure#0}", "run in a"),
            ("memcpy", "memcpy"),
        ] {
            assert_eq!(label(frame), expected);
        }
    }
}
