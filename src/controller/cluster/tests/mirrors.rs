//! Decisions about mirrors.

use ringlog_protocol::MirrorSpec;

use super::*;

const OUTDATED: Result<bool, KafkaErrorCode> = Err(KafkaErrorCode::OPERATION_NOT_ATTEMPTED);
const INVALID: Result<bool, KafkaErrorCode> = Err(KafkaErrorCode::INVALID_REQUEST);
const EXISTS: Result<bool, KafkaErrorCode> = Err(KafkaErrorCode::TOPIC_ALREADY_EXISTS);
const RESUME: MirrorChange = MirrorChange::Resume {
    gaps_accepted_at: None,
    trusted: Vec::new(),
    skipped: Vec::new(),
};
const FIRST: TopicIdPartition = TopicIdPartition {
    topic_id: TopicId([9; 16]),
    partition: 0,
};

fn creation(source: &str, topic: &str) -> MirrorChange {
    definition(source, MirrorSpec::new("source:9092", topic), &[topic])
}

fn definition(source: &str, spec: MirrorSpec, topics: &[&str]) -> MirrorChange {
    MirrorChange::Create {
        spec: Box::new(spec),
        source_cluster_id: source.into(),
        topics: topics.iter().map(|it| it.to_string()).collect(),
        start_offsets: Vec::new(),
    }
}

fn new_topic(name: &str) -> MirrorStep {
    MirrorStep::CreateTopic {
        name: name.into(),
        topic_id: FIRST.topic_id,
        source_topic_id: TopicId([8; 16]),
        partition_count: 1,
        source_replica_count: 3,
        source_min_isr: 0,
        configs: Default::default(),
        created_at: 1,
    }
}

impl Cluster {
    /// Has the mirror `m` with the topic `t`.
    fn mirroring() -> Cluster {
        let mut cluster = Cluster::of(2);
        assert_eq!(cluster.mirror("m", creation("a", "t")), Ok(true));
        assert_eq!(cluster.mirror_step(new_topic("t")), Ok(true));
        cluster
    }

    /// Returns whether anything changed. Checks that a repetition and a snapshot change nothing.
    fn mirror(&mut self, name: &str, change: MirrorChange) -> Result<bool, KafkaErrorCode> {
        let (name, before) = (name.to_owned(), self.index);
        let request = ClusterRequest::Mirror(MirrorRequest { name, change });
        let (reply, after) = (self.send(request.clone()), self.index);
        self.send(request);
        assert_eq!(self.index, after);
        self.fail_over();
        match reply {
            ClusterReply::Done => Ok(after > before),
            reply => Err(KafkaErrorCode::from_code(rejection_code(reply))),
        }
    }

    fn fenced(&self, step: MirrorStep) -> MirrorChange {
        MirrorChange::Step(self.image().mirror("m").unwrap().epoch, step)
    }

    fn mirror_step(&mut self, step: MirrorStep) -> Result<bool, KafkaErrorCode> {
        self.mirror("m", self.fenced(step))
    }
}

#[test]
fn a_mirror_waits_for_the_finalized_release() {
    let mut cluster = Cluster::around(Controller::for_cluster(config(&[])));
    cluster.controller.set_first_release(Release::V0_3);
    cluster.send(ClusterRequest::Tick);
    assert_eq!(
        cluster.mirror("m", creation("a", "t")),
        Err(KafkaErrorCode::UNSUPPORTED_VERSION)
    );
}

#[test]
fn a_mirror_takes_no_existing_internal_or_mirrored_topic() {
    let mut cluster = Cluster::mirroring();
    cluster.create("own", |_| ());
    assert_eq!(cluster.mirror("n", creation("a", "own")), EXISTS);
    assert_eq!(cluster.mirror_step(new_topic("own")), EXISTS);
    assert_eq!(
        cluster.mirror("n", creation("a", GROUP_METADATA_TOPIC)),
        INVALID
    );
    assert_eq!(
        cluster.mirror_step(new_topic(GROUP_METADATA_TOPIC)),
        INVALID
    );
    assert_eq!(cluster.mirror("n", creation("b", "t")), EXISTS);
    assert_eq!(cluster.mirror("n", creation("a", "u")), Ok(true));
    assert_eq!(cluster.mirror("o", creation("a", "u")), EXISTS);
    assert_eq!(
        cluster.mirror("m", creation("b", "t")),
        Err(KafkaErrorCode::DUPLICATE_RESOURCE)
    );
    let too_many = MirrorStep::Grow(FIRST.topic_id, i32::MAX);
    assert_eq!(
        cluster.mirror_step(too_many),
        Err(KafkaErrorCode::POLICY_VIOLATION)
    );
}

#[test]
fn a_copy_keeps_the_sources_replication_and_compaction() {
    assert_eq!(Cluster::mirroring().state(FIRST).replicas.len(), 2);
    let mut spec = MirrorSpec::new("source:9092", "t");
    assert_eq!(check_mirror_spec("m", &spec, None), Ok(()));
    spec.configs
        .insert("cleanup.policy".into(), "delete".into());
    assert!(check_mirror_spec("m", &spec, None).is_err());
}

#[test]
fn a_step_from_before_a_command_is_fenced() {
    let mut cluster = Cluster::mirroring();
    let stop = cluster.fenced(MirrorStep::Stop(FIRST, MirrorStop::Truncated));
    assert_eq!(cluster.mirror("m", stop.clone()), Ok(true));
    assert_eq!(cluster.mirror("m", RESUME), Ok(true));
    assert_eq!(cluster.mirror("m", stop), OUTDATED);
    assert!(
        cluster
            .image()
            .mirrored_topic(FIRST.topic_id)
            .unwrap()
            .stops
            .is_empty()
    );
    assert_eq!(cluster.mirror("m", MirrorChange::Pause), Ok(true));
    assert_eq!(
        cluster.mirror_step(MirrorStep::Grow(FIRST.topic_id, 2)),
        OUTDATED
    );
}

#[test]
fn a_promotion_covers_every_partition_and_is_final() {
    let mut cluster = Cluster::mirroring();
    let begin = |verified| MirrorStep::BeginPromotion {
        verified,
        end_sum: 7,
    };
    let finish = || {
        MirrorStep::FinishPromotion(SealedMirror {
            source_epoch: 3,
            ends: vec![(FIRST, 7)],
            commits: Vec::new(),
        })
    };
    assert_eq!(cluster.mirror_step(MirrorStep::SourceEpoch(40)), Ok(true));
    assert_eq!(cluster.mirror_step(finish()), OUTDATED);
    assert_eq!(cluster.mirror_step(begin(Vec::new())), OUTDATED);
    assert_eq!(cluster.mirror_step(begin(vec![FIRST])), Ok(true));
    assert_eq!(
        cluster.mirror_step(MirrorStep::Grow(FIRST.topic_id, 2)),
        OUTDATED
    );
    assert_eq!(cluster.mirror("m", MirrorChange::Pause), INVALID);
    assert_eq!(cluster.mirror("m", MirrorChange::Delete), INVALID);
    assert_eq!(cluster.mirror("m", MirrorChange::ForcePromotion), Ok(true));
    assert_eq!(cluster.mirror_step(finish()), Ok(true));
    assert_eq!(cluster.image().mirrored_topic(FIRST.topic_id), None);
    assert_eq!(cluster.mirror("m", RESUME), INVALID);
    assert_eq!(cluster.mirror("m", MirrorChange::ForcePromotion), Ok(false));
    assert_eq!(cluster.mirror("m", MirrorChange::Delete), Ok(true));
    assert_eq!(cluster.state(FIRST).leader_epoch, 41);
}

#[test]
fn quorum_recovery_pauses_running_mirrors() {
    let mut cluster = Cluster::mirroring();
    cluster.controller.abandon_brokers(&[2]).unwrap();
    let mirror = cluster.image().mirror("m").unwrap();
    assert_eq!(
        (mirror.phase, mirror.is_restored),
        (MirrorPhase::Paused, true)
    );
}

#[test]
fn the_sources_brokers_are_forgotten_with_its_address() {
    let mut cluster = Cluster::mirroring();
    let step = MirrorStep::SourceBrokers(vec!["other:9092".into()]);
    assert_eq!(cluster.mirror_step(step), Ok(true));
    for (address, count) in [("source:9092", 1), ("moved:9092", 0)] {
        let mut spec = MirrorSpec::new(address, "t");
        spec.rate_limit = Some(5);
        assert_eq!(cluster.mirror("m", definition("a", spec, &["t"])), Ok(true));
        assert_eq!(cluster.image().mirror_source_brokers("m").len(), count);
    }
}

fn waiver(trusted: &[TopicIdPartition], skipped: &[TopicIdPartition]) -> MirrorChange {
    MirrorChange::Resume {
        gaps_accepted_at: None,
        trusted: trusted.to_vec(),
        skipped: skipped.to_vec(),
    }
}

fn catching_up(cluster: &Cluster) -> Vec<i32> {
    Vec::from_iter(
        cluster
            .image()
            .mirrored_topic(FIRST.topic_id)
            .unwrap()
            .catching_up
            .clone(),
    )
}

#[test]
fn only_a_first_copy_or_a_waiver_may_skip_and_a_restore_ends_both() {
    let mut cluster = Cluster::mirroring();
    assert_eq!(
        cluster.mirror_step(MirrorStep::Grow(FIRST.topic_id, 2)),
        Ok(true)
    );
    assert_eq!(
        cluster.mirror_step(MirrorStep::CaughtUp(vec![FIRST])),
        Ok(true)
    );
    assert_eq!(catching_up(&cluster), [1]);
    assert_eq!(cluster.mirror("m", waiver(&[], &[FIRST])), INVALID);
    for _ in 0..2 {
        cluster.send(ClusterRequest::PauseRestoredMirrors);
        assert!(catching_up(&cluster).is_empty());
        assert_eq!(cluster.mirror("m", waiver(&[FIRST], &[])), INVALID);
        assert_eq!(cluster.mirror("m", RESUME), Ok(true));
        assert_eq!(
            cluster.mirror_step(MirrorStep::Stop(FIRST, MirrorStop::RecordsExpired)),
            Ok(true)
        );
        assert_eq!(cluster.mirror("m", waiver(&[], &[FIRST])), INVALID);
        assert_eq!(cluster.mirror("m", waiver(&[FIRST], &[FIRST])), Ok(true));
        assert_eq!(catching_up(&cluster), [0]);
        assert_eq!(cluster.mirror("m", MirrorChange::Pause), Ok(true));
    }
}

#[test]
fn nothing_that_release_0_4_cannot_read_is_stored_before_the_finalization() {
    let mut cluster = Cluster::around(Controller::for_cluster(config(&[])));
    cluster.controller.set_first_release(Release::V0_4);
    cluster.send(ClusterRequest::Tick);
    cluster.restart(1, &[]);
    assert_eq!(cluster.mirror("m", creation("a", "t")), Ok(true));
    assert_eq!(cluster.mirror_step(new_topic("t")), Ok(true));
    assert!(catching_up(&cluster).is_empty());
    let mut spec = MirrorSpec::new("source:9092", "t");
    spec.skippable_topics = Some("t".into());
    for change in [
        definition("a", spec, &[]),
        creation("a", "t|u"),
        split("n", "t"),
        waiver(&[FIRST], &[]),
        cluster.fenced(MirrorStep::SourceBrokers(vec!["other:9092".into()])),
    ] {
        assert_eq!(
            cluster.mirror("m", change),
            Err(KafkaErrorCode::UNSUPPORTED_VERSION)
        );
    }
}

fn split(into: &str, topics: &str) -> MirrorChange {
    MirrorChange::Split {
        into: into.into(),
        topics: topics.into(),
    }
}

#[test]
fn a_split_topic_keeps_its_stops_its_restore_and_the_sources_epoch() {
    let mut cluster = Cluster::mirroring();
    assert_eq!(cluster.mirror_step(MirrorStep::SourceEpoch(40)), Ok(true));
    assert_eq!(
        cluster.mirror_step(MirrorStep::Stop(FIRST, MirrorStop::Truncated)),
        Ok(true)
    );
    cluster.send(ClusterRequest::PauseRestoredMirrors);
    assert_eq!(cluster.mirror("m", split("n", "u")), INVALID);
    assert_eq!(cluster.mirror("m", split("n n", "t")), INVALID);
    assert_eq!(
        cluster.mirror("m", split("m", "t")),
        Err(KafkaErrorCode::DUPLICATE_RESOURCE)
    );
    assert_eq!(cluster.mirror("m", split("n", ".*")), Ok(true));
    let image = cluster.image();
    let new = image.mirror_of(FIRST.topic_id).unwrap();
    assert_eq!(
        (&*new.name, &*new.spec.topics, new.phase),
        ("n", "t", MirrorPhase::Paused)
    );
    assert!(new.needs_proof(FIRST) && image.mirror_source_epoch("n") == 40);
    assert_eq!(image.mirrored_topic(FIRST.topic_id).unwrap().stops.len(), 1);
    assert!(
        !image
            .mirror("m")
            .unwrap()
            .selection()
            .unwrap()
            .contains("t")
    );
}

#[test]
fn a_stored_pattern_with_a_comma_survives_changes_and_splits() {
    let mut cluster = Cluster::mirroring();
    let mut stored = MirrorImage::clone(cluster.image().mirror("m").unwrap());
    stored.spec.groups = Some("a,b".into());
    let mut spec = stored.spec.clone();
    assert_eq!(
        cluster.mirror("m", definition("a", spec.clone(), &[])),
        INVALID
    );
    let entry = encode_entry(&[MetadataRecord::Mirror(MirrorRecord::Mirror(Arc::new(
        stored,
    )))]);
    cluster.controller.replay_entry(&entry).unwrap();

    spec.rate_limit = Some(1000);
    assert_eq!(
        cluster.mirror("m", definition("a", spec.clone(), &[])),
        Ok(true)
    );
    spec.excluded_topics = spec.groups.clone();
    assert_eq!(cluster.mirror("m", definition("a", spec, &[])), INVALID);
    assert_eq!(cluster.mirror("m", split("n", "t")), Ok(true));
    let groups = &cluster.image().mirror("n").unwrap().spec.groups;
    let groups = mirror_pattern(groups.as_deref().unwrap()).unwrap();
    assert!(groups.is_match("a,b") && !groups.is_match("a"));
}

#[test]
fn a_copy_never_has_a_lower_min_isr_than_its_source_or_a_new_topic() {
    // The brokers' own value is 2.
    for (broker_count, of_source, stored) in [(3, 1, None), (3, 3, Some("3")), (1, 3, None)] {
        let mut cluster = Cluster::of(broker_count);
        assert_eq!(cluster.mirror("m", creation("a", "t")), Ok(true));
        let mut step = new_topic("t");
        if let MirrorStep::CreateTopic { source_min_isr, .. } = &mut step {
            *source_min_isr = of_source;
        }
        assert_eq!(cluster.mirror_step(step), Ok(true));
        let configs = cluster.image().config(&ConfigResource::topic("t"));
        let value = configs.and_then(|it| it.get(MIN_ISR_KEY));
        assert_eq!(value.map(String::as_str), stored);
    }
}
