//! The checks after faults have stopped: groups become stable, and their offsets are intact.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringlog_client::client::{
    Admin, Client, ClientError, FetchOptions, Fetcher, OffsetSpec, StartOffset,
};
use ringlog_protocol::messages::{ConsumerGroupDescribeRequest, DescribeGroupsRequest};
use ringlog_protocol::types::TopicId;

use super::link::Link;
use super::member::{MemberView, Topic};
use super::offsets;
use super::roster::Roster;
use crate::checker::Invariant;
use crate::clients::admin::list;
use crate::clients::cast::Cast;
use crate::group_plan::{OFFSETS_TOPIC, SESSION_TIMEOUT_MS};
use crate::tally::State;

const POLL_INTERVAL: Duration = Duration::from_millis(SESSION_TIMEOUT_MS / 2);

/// A group must be stable and unchanged for this many polls, which exceeds a session timeout.
const STABLE_POLLS: u32 = 4;

/// The number of polls within which a group must become stable: 30 s.
const POLLS_MAX: u32 = 150;

/// A group as the coordinator describes it.
#[derive(Debug)]
struct Described {
    state: String,
    member_ids: BTreeSet<String>,
}

/// The ID and partition count of each existing topic.
type Topics = BTreeMap<String, (TopicId, i32)>;

/// Waits until the group is stable with all partitions assigned, or reports a violation.
pub(super) async fn await_stable(link: &mut Link, roster: &Roster) {
    let admin = Admin::new(&link.cast.connect(link.cast.options(1)).await);
    let (mut previous, mut stable_polls) = (Vec::new(), 0);
    let mut problem = String::new();
    for _ in 0..POLLS_MAX {
        link.cast.reactor.sleep(POLL_INTERVAL).await;
        // The listing reveals topic changes whose responses were lost. It must not overlap one.
        let may_list = !link.cast.ledger.clients().contains(&"administrator");
        let is_listed = may_list && list(&link.cast, &admin).await.is_ok();
        let described = describe(link).await.filter(|_| is_listed);
        let members: Vec<MemberView> = roster.members.borrow().values().cloned().collect();
        let topics: Topics = (link.topic_names().into_iter())
            .filter_map(|name| link.topic(&name).map(|topic| (name, topic)))
            .collect();
        let checked = match &described {
            None => Err("it cannot be described".to_owned()),
            Some(_) if members != previous => Err("its members keep changing".to_owned()),
            Some(described) => check_stable(described, &members, &topics),
        };
        stable_polls = if checked.is_ok() { stable_polls + 1 } else { 0 };
        if stable_polls == STABLE_POLLS {
            if !members.is_empty() {
                link.reached(State::GroupStable);
            }
            return;
        }
        if let Err(cause) = checked {
            problem = format!("{cause}; {described:?}, {members:?}");
        }
        previous = members;
    }
    let text = format!("the group did not become stable after faults stopped: {problem}");
    link.violated(Invariant::Liveness, text);
}

async fn describe(link: &mut Link) -> Option<Described> {
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![link.group_id()]);
    let response = link.call(link.version(0, 1), &request).await?;
    let group = response.groups.first()?;
    if group.error_code == 0 {
        let member_ids = group.members.iter().map(|m| m.member_id.to_string());
        return Some(Described {
            state: group.group_state.to_string(),
            member_ids: member_ids.collect(),
        });
    }
    // Before version 6, an unknown group is described as dead.
    let request = DescribeGroupsRequest::default().with_groups(vec![link.group_id()]);
    let response = link.call(link.version(0, 5), &request).await?;
    let group = response.groups.first()?;
    let member_ids = group.members.iter().map(|m| m.member_id.to_string());
    (group.error_code == 0).then(|| Described {
        state: group.group_state.to_string(),
        member_ids: member_ids.collect(),
    })
}

/// Checks that the coordinator knows exactly the running members, and that each subscribed
/// partition is owned by exactly one of its subscribers.
fn check_stable(
    described: &Described,
    members: &[MemberView],
    topics: &Topics,
) -> Result<(), String> {
    let states: &[&str] = if members.is_empty() {
        &["Empty", "Dead"]
    } else {
        &["Stable"]
    };
    if !states.contains(&described.state.as_str()) {
        return Err(format!("its state is {}", described.state));
    }
    if described.member_ids != members.iter().map(|m| m.member_id.clone()).collect() {
        return Err("the coordinator lists other members".to_owned());
    }
    let mut unowned = BTreeSet::new();
    for (name, (_, count)) in topics {
        if members.iter().any(|member| member.topics.contains(name)) {
            unowned.extend((0..*count).map(|partition| (name, partition)));
        }
    }
    for member in members {
        for (topic, partition) in &member.owned {
            let found = topics.iter().find(|(name, (id, _))| match topic {
                Topic::Name(owned) => owned == *name,
                Topic::Id(owned) => owned == id,
            });
            let name = found.map(|(name, _)| name);
            let name = name.filter(|name| member.topics.contains(name));
            if !name.is_some_and(|name| unowned.remove(&(name, *partition))) {
                let id = &member.member_id;
                return Err(format!(
                    "{id} must not own partition {partition} of {topic:?}"
                ));
            }
        }
    }
    if unowned.is_empty() {
        Ok(())
    } else {
        Err(format!("no member owns {unowned:?}"))
    }
}

/// Checks every group's offsets, and counts the compacted partitions of `__consumer_offsets`.
pub(in crate::clients) async fn inspect(cast: &Cast, client: &Client) -> Result<(), ClientError> {
    for group in 0..cast.ledger.scenario.groups.groups.len() {
        let mut link = Link::new(cast, group);
        let mut polls = 0;
        while !offsets::fetch(&mut link, None).await {
            polls += 1;
            if polls == POLLS_MAX {
                let text = "its offsets cannot be fetched after faults stopped".to_owned();
                link.violated(Invariant::Liveness, text);
                return Ok(());
            }
            cast.reactor.sleep(POLL_INTERVAL).await;
        }
    }
    let admin = Admin::new(client);
    for partition in 0..client.topic(OFFSETS_TOPIC).await?.partitions.len() as i32 {
        let latest = [(partition, OffsetSpec::Latest)];
        let end = admin.list_offsets(OFFSETS_TOPIC, &latest).await?[0].unwrap_or(0);
        let fetcher = Fetcher::new(client, FetchOptions::default());
        let start = StartOffset::Earliest;
        let mut position = fetcher.assign(OFFSETS_TOPIC, partition, start).await?;
        let mut record_count = 0;
        while position < end {
            let fetched = fetcher.next().await?;
            record_count += fetched
                .batches()
                .map(|b| i64::from(b.record_count))
                .sum::<i64>();
            position = fetched.next_offset;
        }
        if record_count < end {
            cast.ledger.reached(State::OffsetsCompacted);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(state: &str, listed: &[&str], owned: [&[i32]; 2]) -> Result<(), String> {
        let described = Described {
            state: state.to_owned(),
            member_ids: listed.iter().map(|id| (*id).to_owned()).collect(),
        };
        let topics = [Topic::Name("t".to_owned()), Topic::Id(TopicId::ZERO)];
        let members = [0, 1].map(|index| MemberView {
            member_id: ["a", "b"][index].to_owned(),
            epoch: 1,
            topics: vec!["t".to_owned()],
            owned: (owned[index].iter().map(|p| (topics[index].clone(), *p))).collect(),
        });
        let topics = Topics::from([("t".to_owned(), (TopicId::ZERO, 2))]);
        check_stable(&described, &members, &topics)
    }

    #[test]
    fn stable_group_has_its_running_members_and_one_owner_per_partition() {
        assert_eq!(check("Stable", &["a", "b"], [&[0], &[1]]), Ok(()));
        assert!(check("Reconciling", &["a", "b"], [&[0], &[1]]).is_err());
        assert!(check("Stable", &["a", "b", "dead"], [&[0], &[1]]).is_err());
        assert!(check("Stable", &["a", "b"], [&[0], &[]]).is_err());
        assert!(check("Stable", &["a", "b"], [&[0, 1], &[1]]).is_err());
        assert!(check("Stable", &["a", "b"], [&[0, 2], &[1]]).is_err());
    }
}
