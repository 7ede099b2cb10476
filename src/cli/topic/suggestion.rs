//! Suggests an existing topic when a command fails for a misspelled one.

use anyhow::{Result, anyhow};
use ringlog_client::client::{Admin, ClientError};
use ringlog_protocol::types::KafkaErrorCode;

/// A suggestion differs by at most this many edits, and by at most one for three characters.
const EDIT_COUNT_MAX: usize = 2;

/// Adds a suggestion to the error, if one of `names` does not exist but resembles a topic that the
/// user may describe.
pub(crate) async fn with_suggestion<T>(
    admin: &Admin,
    names: &[impl AsRef<str>],
    result: Result<T>,
) -> Result<T> {
    let error = match result {
        Err(error) if !names.is_empty() && !has_other_cause(&error) => error,
        result => return result,
    };
    let topics = admin.describe_topics(None).await.unwrap_or_default();
    let topics: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
    match names
        .iter()
        .find_map(|name| closest(name.as_ref(), &topics))
    {
        Some(topic) => {
            let message = format!("{error:#}");
            let message = message.trim_end_matches('.');
            Err(anyhow!("{message}; did you mean `{topic}`?"))
        }
        None => Err(error),
    }
}

fn has_other_cause(error: &anyhow::Error) -> bool {
    let code = error
        .downcast_ref::<ClientError>()
        .map(ClientError::broker_code);
    error.is::<std::io::Error>()
        || code.is_some_and(|code| code != Some(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION))
}

fn closest<'a>(name: &str, topics: &[&'a str]) -> Option<&'a str> {
    if topics.contains(&name) {
        return None;
    }
    let normalize = |name: &str| name.to_lowercase().replace(['.', '_'], "-");
    let (name, limit) = (normalize(name), EDIT_COUNT_MAX.min(name.len() / 3));
    let similar = topics
        .iter()
        .filter(|topic| topic.len().abs_diff(name.len()) <= limit);
    let ranked = similar.map(|topic| (strsim::osa_distance(&name, &normalize(topic)), *topic));
    let (edit_count, topic) = ranked.min()?;
    (edit_count <= limit).then_some(topic)
}
