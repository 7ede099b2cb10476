//! Starts the clients of a seed.

use std::rc::Rc;

use ringlog_io::Reactor;

use super::{Link, admin, committer, consumer, member, producer};
use crate::cluster::plan::Cleanup;
use crate::cluster::shared::Shared;

const CONSUMER_COUNT: usize = 2;
const GROUP_COUNT: usize = 2;
const MEMBER_COUNT: usize = 2;

/// Returns after the fault phase, once every client has succeeded again.
pub(in crate::cluster) async fn run_workload(reactor: Reactor, shared: Rc<Shared>) {
    let link = || Link::new(&reactor, &shared);
    let name = "topic creation";
    shared.clients.borrow_mut().insert(name.to_owned());
    for topic in shared.plan.topics() {
        admin::create_topic(&mut link(), topic).await;
    }
    shared.clients.borrow_mut().remove(name);

    let mut tasks = Vec::new();
    for topic in shared.plan.topics() {
        for index in 0..topic.partition_count {
            let name = format!("producer of {}-{index}", topic.name);
            let client = producer::run_idempotent(link(), topic.clone(), index);
            tasks.push((name.clone(), reactor.spawn(client)));
            if topic.cleanup != Cleanup::Compaction && shared.one_in(3) {
                let client = producer::run_leader_only(link(), topic.clone(), index);
                tasks.push((format!("acks=1 {name}"), reactor.spawn(client)));
            }
        }
    }
    for index in 0..CONSUMER_COUNT {
        let task = reactor.spawn(consumer::run(link()));
        tasks.push((format!("consumer {index}"), task));
    }
    if let Some(protocol) = shared.plan.group_protocol {
        for index in 0..MEMBER_COUNT {
            tasks.push((
                format!("member {index}"),
                reactor.spawn(member::run(link(), protocol)),
            ));
        }
    }
    let committer_count = GROUP_COUNT - usize::from(shared.plan.group_protocol.is_some());
    for group in (0..committer_count).map(|index| format!("group-{index}")) {
        tasks.push((group.clone(), reactor.spawn(committer::run(link(), group))));
    }
    let task = reactor.spawn(admin::run(link()));
    tasks.push(("administrator".to_owned(), task));
    if shared.plan.has_balancer {
        let task = reactor.spawn(admin::run_withdrawals(link()));
        tasks.push(("drains".to_owned(), task));
    }

    let names = tasks.iter().map(|(name, _)| name.clone());
    shared.clients.borrow_mut().extend(names);
    for (name, task) in tasks {
        task.await;
        shared.clients.borrow_mut().remove(&name);
    }
}
