use ringlog_config::security::acl::{Acl, AclOperation, PatternType, Permission, ResourceType};
use ringlog_config::security::scram::{ScramCredential, ScramMechanism};

use super::*;
use crate::metadata::{MetadataDelta, MetadataImage, MetadataRecord, may_hold_scram_keys};

fn quota(user: &EntityName, client_id: &EntityName, limit: Option<f64>) -> SecurityRecord {
    SecurityRecord::Quota {
        entity: QuotaEntity {
            user: user.clone(),
            client_id: client_id.clone(),
            ip: EntityName::Absent,
        },
        kind: QuotaKind::Fetch,
        limit: limit.and_then(QuotaLimit::new),
    }
}

/// One record of each type with its bytes. Each odd one undoes the one before it.
fn samples() -> [(SecurityRecord, &'static [u8]); 8] {
    let acl = Acl {
        resource_type: ResourceType::Group,
        pattern_type: PatternType::Prefixed,
        name: "g".to_owned(),
        principal: "U:a".to_owned(),
        host: "*".to_owned(),
        operation: AclOperation::Describe,
        permission: Permission::Deny,
    };
    let credential = |credential| SecurityRecord::Credential {
        user: "a".to_owned(),
        mechanism: ScramMechanism::Sha512,
        credential,
    };
    let keys = ScramCredential {
        salt: b"s".to_vec(),
        stored_key: b"k".to_vec(),
        server_key: b"v".to_vec(),
        iterations: 4096,
    };
    let token = DelegationToken {
        id: "i".to_owned(),
        owner: "o".to_owned(),
        requester: "q".to_owned(),
        renewers: vec!["r".to_owned()],
        issued_at_ms: 1,
        expires_at_ms: 2,
        expires_at_ms_max: 3,
    };
    let user = EntityName::of(Some("a"));
    let quota = |limit| quota(&user, &EntityName::Default, limit);
    [
        (
            SecurityRecord::AddAcl(acl.clone()),
            b"\x01\x0f\0\x03\x04\x01g\x03U:a\x01*\x08\x02",
        ),
        (
            SecurityRecord::RemoveAcl(acl),
            b"\x01\x10\0\x03\x04\x01g\x03U:a\x01*\x08\x02",
        ),
        (
            credential(Some(keys)),
            b"\x01\x11\0\x01a\x02\x01s\x01k\x01v\x80\x40",
        ),
        (credential(None), b"\x01\x12\0\x01a\x02"),
        (
            quota(Some(2.0)),
            b"\x01\x13\0\x02\x01a\x01\x01\x40\0\0\0\0\0\0\0",
        ),
        (quota(None), b"\x01\x14\0\x02\x01a\x01\x01"),
        (
            SecurityRecord::Token(token.into()),
            b"\x01\x32\0\x01i\x01o\x01q\x01\x01r\x02\x04\x06",
        ),
        (
            SecurityRecord::RemoveToken("i".to_owned()),
            b"\x01\x33\0\x01i",
        ),
    ]
}

#[test]
fn records_have_fixed_bytes_and_survive_json() {
    for (index, (record, bytes)) in samples().into_iter().enumerate() {
        let json = serde_json::to_string(&record).unwrap();
        assert_eq!(serde_json::from_str(&json).ok(), Some(record.clone()));
        let record = MetadataRecord::Security(record);
        assert_eq!(record.encode(), bytes);
        assert_eq!(MetadataRecord::decode(bytes), Ok(record));
        assert_eq!(may_hold_scram_keys(bytes), index == 2);
    }
}

#[test]
fn corrupt_records_are_rejected_or_decode_to_their_own_bytes() {
    for (_, bytes) in samples() {
        for at in 0..bytes.len() {
            assert!(MetadataRecord::decode(&bytes[..at]).is_err());
            for byte in 0..0x80 {
                let changed = [&bytes[..at], &[byte], &bytes[at + 1..]].concat();
                if let Ok(record @ MetadataRecord::Security(_)) = MetadataRecord::decode(&changed) {
                    assert_eq!(MetadataRecord::decode(&record.encode()), Ok(record));
                }
            }
        }
    }
}

fn replay(image: &mut MetadataImage, records: impl IntoIterator<Item = MetadataRecord>) {
    for record in records {
        let applied = image.apply(&record, &mut MetadataDelta::default());
        applied.unwrap();
    }
}

#[test]
fn a_snapshot_replays_into_its_image_and_removals_leave_nothing() {
    let records = samples().map(|(record, _)| MetadataRecord::Security(record));
    let (mut image, mut restored) = (MetadataImage::default(), MetadataImage::default());
    replay(&mut image, records.iter().step_by(2).cloned());
    assert_eq!(image.snapshot().len(), 4);
    replay(&mut restored, image.snapshot());
    assert_eq!(restored, image);
    let earlier = image.clone();
    replay(&mut image, records.iter().skip(1).step_by(2).cloned());
    assert_eq!(image, MetadataImage::default());
    assert_eq!(earlier, restored);
}

#[test]
fn quotas_resolve_by_kafkas_eight_levels() {
    use EntityName::{Absent, Default};
    let (user, client) = (EntityName::of(Some("u")), EntityName::of(Some("c")));
    let levels = [
        (&user, &client),
        (&user, &Default),
        (&user, &Absent),
        (&Default, &client),
        (&Default, &Default),
        (&Default, &Absent),
        (&Absent, &client),
        (&Absent, &Default),
    ];
    let levels = || {
        levels
            .into_iter()
            .zip((1..).map(|level: i32| f64::from(level)))
    };
    let mut state = SecurityState::default();
    for ((user, client), limit) in levels() {
        state.apply(&quota(user, client, Some(limit)));
    }
    assert_eq!(state.quotas.entity_count(), 8);
    let limit_of = |user, client, kind| Some(state.quotas.resolve(user, client, kind)?.limit);
    assert_eq!(limit_of("u", "other", QuotaKind::Fetch), Some(2.0));
    assert_eq!(limit_of("other", "c", QuotaKind::Fetch), Some(4.0));
    assert_eq!(limit_of("u", "c", QuotaKind::Produce), None);
    for ((user, client), limit) in levels() {
        let expected = ResolvedQuota {
            limit,
            per_user: *user != Absent,
            per_client_id: *client != Absent,
        };
        let resolved = state.quotas.resolve("u", "c", QuotaKind::Fetch);
        assert_eq!(resolved, Some(expected));
        state.apply(&quota(user, client, None));
    }
    assert_eq!(state, SecurityState::default());
}
