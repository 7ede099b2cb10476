//! Parses the properties that only a [`Consumer`](crate::client::Consumer) reads.

use ringlog_protocol::types::parse_duration;

use super::values::{boolean, number, reset_policy, time};
use crate::consumer::{Assignor, AutoOffsetReset, ConsumerOptions, GroupProtocol};

/// Applies one property. The error is the reason why its value is invalid.
pub(super) fn apply(options: &mut ConsumerOptions, key: &str, value: &str) -> Result<(), String> {
    let name = || (!value.is_empty()).then(|| value.to_owned());
    match key {
        "auto.commit.interval.ms" => options.auto_commit_interval = time(value)?,
        "auto.offset.reset" => {
            let policy = auto_offset_reset(&reset_policy(value));
            options.auto_offset_reset =
                policy.ok_or("expected earliest, latest, none or by_duration:PT1H")?;
        }
        "enable.auto.commit" => options.enable_auto_commit = boolean(value)?,
        "exclude.internal.topics" => options.exclude_internal_topics = boolean(value)?,
        "group.id" => options.group_id = name(),
        "group.instance.id" => options.group_instance_id = name(),
        "group.protocol" => {
            options.group_protocol = match value.to_ascii_lowercase().as_str() {
                "classic" => GroupProtocol::Classic,
                "consumer" => GroupProtocol::Consumer,
                _ => return Err("expected classic or consumer".to_owned()),
            };
        }
        "group.remote.assignor" => options.remote_assignor = name(),
        "heartbeat.interval.ms" => options.heartbeat_interval = time(value)?,
        "max.poll.interval.ms" => options.max_poll_interval = time(value)?,
        "max.poll.records" => options.max_poll_records = number(value, 1..=i64::from(i32::MAX))?,
        "partition.assignment.strategy" => {
            let assignors = value.split(',').map(|it| Assignor::from_name(it.trim()));
            options.assignors = assignors.collect::<Option<_>>().ok_or(
                "expected range, roundrobin, sticky or cooperative-sticky, or a list of them",
            )?;
        }
        "session.timeout.ms" => options.session_timeout = time(value)?,
        _ => {}
    }
    Ok(())
}

fn auto_offset_reset(value: &str) -> Option<AutoOffsetReset> {
    Some(match value {
        "earliest" => AutoOffsetReset::Earliest,
        "latest" => AutoOffsetReset::Latest,
        "none" => AutoOffsetReset::None,
        _ => AutoOffsetReset::ByDuration(parse_duration(value.strip_prefix("by_duration:")?)?),
    })
}
