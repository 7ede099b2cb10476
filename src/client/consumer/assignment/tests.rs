use super::*;

fn claim_of(indexes: &[i32], generation: i32) -> Claim {
    let partitions = indexes.iter().map(|&index| TopicPartition::new("t", index));
    Claim {
        partitions: partitions.collect(),
        generation,
    }
}

fn member(id: &'static str, metadata: Bytes) -> JoinGroupResponseMember {
    JoinGroupResponseMember::default()
        .with_member_id(StrBytes::from_static_str(id))
        .with_metadata(metadata)
}

/// Returns a subscriber of topic `t` that received `indexes` in `generation`.
fn joining(
    assignor: Assignor,
    id: &'static str,
    indexes: &[i32],
    generation: i32,
) -> JoinGroupResponseMember {
    let claim = claim_of(indexes, generation);
    let owned = match assignor {
        Assignor::CooperativeSticky => claim.partitions.clone(),
        _ => Partitions::new(),
    };
    let topics = ["t".to_owned()];
    member(id, metadata(assignor, &topics, &owned, Some(&claim)))
}

/// Assigns the four partitions of `t` and returns the shares in the order of `members`.
fn shares(assignor: Assignor, members: &[JoinGroupResponseMember]) -> Vec<Vec<i32>> {
    let candidates = members.iter().map(|it| Candidate::new(assignor, it));
    let counts = PartitionCounts::from([("t".to_owned(), 4)]);
    let assigned = assign(assignor, &counts, candidates.collect());
    let share = |member: &JoinGroupResponseMember| {
        let own = assigned.iter().find(|it| it.member_id == member.member_id);
        let partitions = decode(&own.unwrap().assignment).unwrap();
        partitions.iter().map(|it| it.partition).collect()
    };
    members.iter().map(share).collect()
}

#[test]
fn user_data_has_the_java_clients_layout() {
    let user_data = |assignor| {
        let metadata = joining(assignor, "a", &[2], 7).metadata;
        Subscription::decode(&metadata).unwrap().user_data
    };
    let sticky = b"\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x02\0\0\0\x07";
    assert_eq!(user_data(Assignor::Sticky).unwrap(), sticky[..]);
    let cooperative = user_data(Assignor::CooperativeSticky).unwrap();
    assert_eq!(cooperative, b"\0\0\0\x07"[..]);
    assert_eq!(user_data(Assignor::Range), None);
    // Version 0 of the sticky user data has no generation.
    let old = StickyUserData::decode(&sticky[..sticky.len() - 4]).unwrap();
    assert_eq!(
        (old.partitions, old.generation),
        (vec![("t".into(), vec![2])], -1)
    );
}

#[test]
fn old_cooperative_members_send_their_generation_as_user_data() {
    let librdkafka = StickyUserData {
        partitions: vec![("t".into(), vec![1])],
        generation: 9,
    };
    for user_data in [Bytes::from_static(b"\0\0\0\x09"), librdkafka.encode()] {
        let subscription = Subscription {
            version: 1,
            user_data: Some(user_data),
            owned: vec![("t".into(), vec![1])],
            ..Subscription::default()
        };
        let claim = claim(Assignor::CooperativeSticky, &subscription);
        assert_eq!(claim, claim_of(&[1], 9));
    }
}

#[test]
fn members_are_ordered_by_instance_id_and_then_by_member_id() {
    let instance_id = Some(StrBytes::from_static_str("z"));
    let members = [
        joining(Assignor::RoundRobin, "b", &[], 1),
        joining(Assignor::RoundRobin, "a", &[], 1),
        joining(Assignor::RoundRobin, "c", &[], 1).with_group_instance_id(instance_id),
    ];
    let expected = [vec![2], vec![1], vec![0, 3]];
    assert_eq!(shares(Assignor::RoundRobin, &members), expected);
}

#[test]
fn the_claim_with_the_newest_generation_wins() {
    for assignor in [Assignor::Sticky, Assignor::CooperativeSticky] {
        let members = [
            joining(assignor, "a", &[1, 2], 3),
            joining(assignor, "b", &[1, 2], 4),
        ];
        assert_eq!(shares(assignor, &members), [[0, 3], [1, 2]]);
    }
}

#[test]
fn a_cooperative_move_takes_two_rebalances() {
    let assignor = Assignor::CooperativeSticky;
    let round = |owned: &[i32]| {
        let members = [
            joining(assignor, "a", owned, 1),
            joining(assignor, "b", &[], 1),
        ];
        shares(assignor, &members)
    };
    let first = round(&[0, 1, 2, 3]);
    assert_eq!((first[0].len(), first[1].len()), (2, 0));
    let second = round(&first[0]);
    assert_eq!((&second[0], second[1].len()), (&first[0], 2));
}

#[test]
fn a_member_with_malformed_metadata_gets_nothing() {
    let members = [
        member("a", Bytes::from_static(b"\0")),
        joining(Assignor::Range, "b", &[], 1),
    ];
    let expected = [vec![], vec![0, 1, 2, 3]];
    assert_eq!(shares(Assignor::Range, &members), expected);
}
