//! The names of subjects. Outside the default context they have a prefix, as in `:.eu:users-value`.

/// Returns the context's prefix, which is empty for the default context, and the rest of the name.
pub(super) fn split(subject: &str) -> (&str, &str) {
    let length = subject.strip_prefix(":.").and_then(|it| it.find(':'));
    subject.split_at(length.map_or(0, |length| length + ":.:".len()))
}

/// Puts a referenced subject in its parent's context, unless it names one.
pub(crate) fn qualify_subject(subject: &str, parent: &str) -> String {
    match (split(parent).0, split(subject).0) {
        (context, "") if context != ":.:" => format!("{context}{subject}"),
        _ => subject.to_owned(),
    }
}

/// Returns the topic of a subject that follows the default naming strategy.
pub(crate) fn subject_topic(subject: &str) -> Option<&str> {
    let name = split(subject).1;
    name.strip_suffix("-value").or(name.strip_suffix("-key"))
}
