//! Ringlog's consumer as a group member: rebalances, listeners, failures and subscriptions.

use std::sync::{Arc, Mutex};

use ringlog::client::{Admin, Client, Consumer, ConsumerError, ListenerResult, RebalanceListener};
use ringlog_protocol::types::TopicPartition;

use crate::broker::directory;
use crate::consumers::{
    Member, POLL_TIMEOUT, PROTOCOLS, QUICK_GROUPS, committed, create_topic, fill, new_topic,
    poll_until, with_broker, with_client,
};
use crate::monitoring::metrics::free_address;
use crate::process::BrokerProcess;

/// A second member joins and the first leaves. Returns the first one's listener calls.
async fn share_and_hand_over(client: &Client, property: &str) -> Vec<(&'static str, usize)> {
    let topic = new_topic(client, 4).await;
    let first = Member::subscribe(client, &topic, &[property]);
    fill(client, &topic, &["a"]).await;
    assert_eq!(first.take(4).await, ["a"; 4], "{property}");
    let second = Member::subscribe(client, &topic, &[property]);
    let is_balanced = || (first.partition_count(), second.partition_count()) == (2, 2);
    poll_until(&[&first, &second], is_balanced).await;
    fill(client, &topic, &["b"]).await;
    assert_eq!(first.take(2).await, ["b"; 2], "{property}");
    assert_eq!(second.take(2).await, ["b"; 2], "{property}");
    first.consumer.close().await.unwrap();
    fill(client, &topic, &["c"]).await;
    assert_eq!(second.take(4).await, ["c"; 4], "{property}");
    second.consumer.close().await.unwrap();
    first.calls.counts()
}

#[test]
fn eager_assignors_revoke_everything_and_repeat_nothing() {
    with_broker(&[], async |client| {
        for name in ["range", "roundrobin", "sticky"] {
            let property = format!("partition.assignment.strategy={name}");
            let expected = [
                ("assigned", 4),
                ("revoked", 4),
                ("assigned", 2),
                ("revoked", 2),
            ];
            assert_eq!(share_and_hand_over(&client, &property).await, expected);
        }
    });
}

#[test]
fn incremental_rebalances_revoke_only_the_partitions_that_move() {
    with_broker(&[], async |client| {
        for property in [
            "partition.assignment.strategy=cooperative-sticky",
            PROTOCOLS[1],
        ] {
            let expected = [("assigned", 4), ("revoked", 2), ("revoked", 2)];
            assert_eq!(share_and_hand_over(&client, property).await, expected);
        }
    });
}

struct CommitThenFail;

impl RebalanceListener for CommitThenFail {
    async fn on_revoked(&self, consumer: &Consumer, _: &[TopicPartition]) -> ListenerResult {
        assert!(consumer.poll(POLL_TIMEOUT).await.is_err());
        consumer.commit().await?;
        Err("committed".into())
    }
}

#[test]
fn a_listener_can_commit_and_its_error_does_not_stop_the_rebalance() {
    with_broker(&[], async |client| {
        for protocol in PROTOCOLS {
            let topic = new_topic(&client, 2).await;
            let properties = [protocol, "enable.auto.commit=false"];
            let first = Member::subscribe(&client, &topic, &properties);
            first.consumer.set_listener(CommitThenFail);
            fill(&client, &topic, &["a"]).await;
            first.take(2).await;
            let second = Member::subscribe(&client, &topic, &properties);
            let error = loop {
                assert_eq!(second.consumer.poll(POLL_TIMEOUT).await, Ok(Vec::new()));
                if let Err(error) = first.consumer.poll(POLL_TIMEOUT).await {
                    break error;
                }
            };
            assert_eq!(error, ConsumerError::Listener("committed".into()));
            fill(&client, &topic, &["b"]).await;
            poll_until(&[&first, &second], || first.count() + second.count() >= 2).await;
            assert_eq!([first.take(1).await, second.take(1).await], [["b"]; 2]);
        }
    });
}

#[test]
fn a_member_that_stops_polling_loses_its_partitions_and_cannot_commit() {
    with_broker(&[], async |client| {
        for protocol in PROTOCOLS {
            let topic = new_topic(&client, 2).await;
            fill(&client, &topic, &["a"]).await;
            let manual = "enable.auto.commit=false";
            let properties = [protocol, manual, "max.poll.interval.ms=2000"];
            let idle = Member::subscribe(&client, &topic, &properties);
            idle.take(2).await;
            let active = Member::subscribe(&client, &topic, &[protocol, manual]);
            assert_eq!(active.take(2).await, ["a"; 2]);
            let error = idle.consumer.commit().await.unwrap_err();
            assert!(matches!(error, ConsumerError::NotAMember { .. }), "{error}");
            assert_eq!(committed(&active.consumer, &topic, 0).await, None);
            poll_until(&[&idle, &active], || idle.partition_count() == 1).await;
            let expected = [("assigned", 2), ("lost", 2), ("assigned", 1)];
            assert_eq!(idle.calls.counts(), expected);
        }
    });
}

#[test]
fn heartbeats_continue_between_polls() {
    with_broker(&[], async |client| {
        let topic = new_topic(&client, 1).await;
        fill(&client, &topic, &["a"]).await;
        let member = Member::subscribe(&client, &topic, &["session.timeout.ms=3000"]);
        member.take(1).await;
        // A static member of another group measures one session: it leaves only by expiring.
        let other = new_topic(&client, 1).await;
        let properties = ["session.timeout.ms=4000", "group.instance.id=i"];
        let expiring = Member::subscribe(&client, &other, &properties);
        poll_until(&[&expiring], || expiring.partition_count() == 1).await;
        drop(expiring);
        let successor = Member::subscribe(&client, &other, &[]);
        poll_until(&[&successor], || successor.partition_count() == 1).await;
        member.consumer.commit().await.unwrap();
        assert_eq!(member.calls.counts(), [("assigned", 1)]);
    });
}

#[test]
fn a_static_member_restarts_without_a_rebalance() {
    with_broker(&[], async |client| {
        for protocol in PROTOCOLS {
            let topic = new_topic(&client, 2).await;
            let start = |id| Member::subscribe(&client, &topic, &[protocol, id]);
            let leader = start("group.instance.id=a");
            poll_until(&[&leader], || leader.partition_count() == 2).await;
            let other = start("group.instance.id=b");
            let is_balanced = || (leader.partition_count(), other.partition_count()) == (1, 1);
            poll_until(&[&leader, &other], is_balanced).await;
            let (owned, calls) = (leader.consumer.assignment(), other.calls.counts());
            leader.consumer.close().await.unwrap();
            let restarted = start("group.instance.id=a");
            fill(&client, &topic, &["a"]).await;
            poll_until(&[&restarted, &other], || {
                restarted.count() + other.count() == 2
            })
            .await;
            assert_eq!(restarted.consumer.assignment(), owned);
            assert_eq!(other.calls.counts(), calls);
        }
    });
}

/// Polls until the consumer fails, and checks that the error persists.
async fn failure(member: &Member) -> String {
    loop {
        if let Err(error) = member.consumer.poll(POLL_TIMEOUT).await {
            assert_eq!(member.consumer.poll(POLL_TIMEOUT).await, Err(error.clone()));
            return error.to_string();
        }
    }
}

#[test]
fn a_rejected_member_reports_the_coordinators_error() {
    with_broker(&[], async |client| {
        let topic = new_topic(&client, 1).await;
        let start = |properties: &[&str]| Member::subscribe(&client, &topic, properties);
        let error = failure(&start(&[PROTOCOLS[1], "group.remote.assignor=x"])).await;
        assert!(error.contains("UNSUPPORTED_ASSIGNOR"), "{error}");
        let error = failure(&start(&["session.timeout.ms=99"])).await;
        assert!(error.contains("INVALID_SESSION_TIMEOUT"), "{error}");
        let first = start(&["group.instance.id=i"]);
        poll_until(&[&first], || first.partition_count() == 1).await;
        let error = failure(&start(&["partition.assignment.strategy=sticky"])).await;
        assert!(error.contains("INCONSISTENT_GROUP_PROTOCOL"), "{error}");
        let twin = start(&["group.instance.id=i"]);
        poll_until(&[&twin], || twin.partition_count() == 1).await;
        let error = failure(&first).await;
        assert!(error.contains("FENCED_INSTANCE_ID"), "{error}");
        assert_eq!(first.calls.counts(), [("assigned", 1), ("lost", 1)]);
    });
}

#[test]
fn a_regex_subscription_follows_created_grown_and_deleted_topics() {
    with_broker(&[], async |client| {
        for protocol in PROTOCOLS {
            let prefix = new_topic(&client, 1).await;
            let member = Member::new(&client, &prefix, &[protocol]);
            let regex = format!("{prefix}-.|__consumer_offsets");
            member.consumer.subscribe_regex(&regex).unwrap();
            poll_until(&[&member], || member.consumer.member_id().is_some()).await;
            let topic = format!("{prefix}-a");
            create_topic(&client, &format!("{topic}b"), 1).await;
            create_topic(&client, &topic, 1).await;
            poll_until(&[&member], || member.partition_count() > 0).await;
            assert_eq!(
                member.consumer.assignment(),
                [TopicPartition::new(&*topic, 0)]
            );
            let admin = Admin::new(&client);
            admin
                .create_partitions(&[(&topic, 3)], false)
                .await
                .unwrap();
            poll_until(&[&member], || member.partition_count() == 3).await;
            admin.delete_topics(&[&topic]).await.unwrap();
            poll_until(&[&member], || member.partition_count() == 0).await;
            member.consumer.close().await.unwrap();
        }
    });
}

#[test]
fn latest_skips_no_record_of_a_partition_that_is_added_after_the_subscription() {
    with_broker(&[], async |client| {
        for protocol in PROTOCOLS {
            let topic = new_topic(&client, 1).await;
            fill(&client, &topic, &["old"]).await;
            let properties = [protocol, "auto.offset.reset=latest"];
            let member = Member::subscribe(&client, &topic, &properties);
            poll_until(&[&member], || member.partition_count() == 1).await;
            let first = TopicPartition::new(topic.as_str(), 0);
            assert_eq!(member.consumer.position(&first).await, Ok(1));
            let admin = Admin::new(&client);
            let grown = [(topic.as_str(), 2)];
            admin.create_partitions(&grown, false).await.unwrap();
            client.refresh().await.unwrap();
            // The member takes the new partition only at its next poll.
            fill(&client, &topic, &["new"]).await;
            assert_eq!(member.take(2).await, ["new"; 2], "{protocol}");
        }
    });
}

#[test]
fn a_subscription_can_be_replaced() {
    with_broker(&[], async |client| {
        for protocol in PROTOCOLS {
            let (old, new) = (new_topic(&client, 1).await, new_topic(&client, 1).await);
            fill(&client, &old, &["old"]).await;
            fill(&client, &new, &["new"]).await;
            let member = Member::new(&client, &old, &[protocol]);
            if protocol == PROTOCOLS[1] {
                member.consumer.subscribe_broker_regex(&old).unwrap()
            } else {
                member.consumer.subscribe(&[&old]).unwrap()
            }
            assert_eq!(member.take(1).await, ["old"]);
            member.consumer.subscribe(&[&new]).unwrap();
            assert_eq!(member.take(1).await, ["new"]);
            poll_until(&[&member], || member.partition_count() == 1).await;
            assert_eq!(committed(&member.consumer, &old, 0).await, Some(1));
            member.consumer.unsubscribe().await.unwrap();
            // The consumer creates a topic that it subscribes to by name.
            member
                .consumer
                .subscribe(&[&format!("{old}-auto")])
                .unwrap();
            poll_until(&[&member], || member.partition_count() == 1).await;
        }
    });
}

#[test]
fn members_continue_after_the_broker_is_killed() {
    let directory = directory();
    let path = directory.path().to_owned();
    let address = free_address();
    let start = move || {
        let listeners = format!("listeners=PLAINTEXT://{address}");
        BrokerProcess::start(&path, &[QUICK_GROUPS, &[listeners.as_str()]].concat())
    };
    let broker = Arc::new(Mutex::new(start()));
    with_client(address, move |client| {
        let (broker, start) = (Arc::clone(&broker), start.clone());
        async move {
            let mut members = Vec::new();
            for protocol in PROTOCOLS {
                let topic = new_topic(&client, 2).await;
                let member = Member::subscribe(&client, &topic, &[protocol]);
                fill(&client, &topic, &["before"]).await;
                member.take(2).await;
                member.consumer.commit().await.unwrap();
                members.push((topic, member));
            }
            let restart = move || {
                let mut broker = broker.lock().unwrap();
                broker.kill();
                *broker = start();
            };
            client.reactor().beside(restart).await;
            for (topic, member) in members {
                assert_eq!(committed(&member.consumer, &topic, 1).await, Some(1));
                fill(&client, &topic, &["after"]).await;
                assert_eq!(member.take(2).await, ["after"; 2]);
                member.consumer.commit().await.unwrap();
                assert_eq!(member.calls.counts(), [("assigned", 2)]);
            }
        }
    });
}
