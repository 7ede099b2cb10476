//! Creates the transactional topics and starts the clients.

use std::rc::Rc;

use ringlog_io::Reactor;
use ringlog_protocol::messages::CreateTopicsRequest;
use ringlog_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ringlog_protocol::types::KafkaErrorCode;

use super::link::{Link, TIMEOUT_MS};
use super::plan::Topic;
use super::world::World;
use super::{producer, reader, worker};
use crate::wire::{text, topic_name};

const READER_COUNT: usize = 2;
const WORKER_COUNT: usize = 3;

/// Returns after the fault phase, once every transactional ID has committed again.
pub(crate) async fn run_workload(reactor: Reactor, world: Rc<World>) {
    let link = || Link::new(&reactor, &world);
    if world.plan.has_share_group() {
        worker::configure(link()).await;
    }
    for topic in world.plan.all_topics() {
        create_topic(link(), topic).await;
    }
    let mut tasks = vec![reactor.spawn(producer::run_plain(link()))];
    for (id, &has_rival) in world.plan.has_rival.iter().enumerate() {
        tasks.push(reactor.spawn(producer::run(link(), id)));
        if has_rival {
            tasks.push(reactor.spawn(producer::run_rival(link(), id)));
        }
    }
    tasks.extend((0..READER_COUNT).map(|_| reactor.spawn(reader::run(link()))));
    if world.plan.has_share_group() {
        tasks.extend((0..WORKER_COUNT).map(|_| reactor.spawn(worker::run(link()))));
    }
    for task in tasks {
        task.await;
    }
}

/// Retries until the topic exists.
pub(super) async fn create_topic(mut link: Link, topic: &Topic) {
    let configs = topic.configs.iter().map(|(key, value)| {
        CreatableTopicConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)))
    });
    let mut creatable = CreatableTopic::default()
        .with_name(topic_name(topic.name))
        .with_num_partitions(topic.partition_count)
        .with_configs(configs.collect());
    loop {
        creatable.replication_factor = link.world.host.brokers().len().min(3) as i16;
        let request = CreateTopicsRequest::default()
            .with_topics(vec![creatable.clone()])
            .with_timeout_ms(TIMEOUT_MS);
        if let Some(response) = link.call(link.any_broker(), 7, &request).await
            && [0, KafkaErrorCode::TOPIC_ALREADY_EXISTS.code()]
                .contains(&response.topics[0].error_code)
        {
            return;
        }
        link.back_off().await;
    }
}
