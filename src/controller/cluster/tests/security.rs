use ringlog_config::security::acl::{
    Acl, AclFilter, AclOperation, PatternType, Permission, ResourceType,
};
use ringlog_config::security::scram::{CredentialId, ScramCredential, ScramMechanism};
use ringlog_state::metadata::DelegationToken;

use super::*;

fn acl(name: &str) -> SecurityRecord {
    SecurityRecord::AddAcl(Acl {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::Literal,
        name: name.to_owned(),
        principal: "User:a".to_owned(),
        host: "*".to_owned(),
        operation: AclOperation::Read,
        permission: Permission::Allow,
    })
}

fn credential(user: &str, is_set: bool) -> SecurityRecord {
    let mechanism = ScramMechanism::Sha256;
    SecurityRecord::Credential {
        user: user.to_owned(),
        mechanism,
        credential: is_set.then(|| ScramCredential {
            salt: vec![1],
            stored_key: vec![2],
            server_key: vec![3],
            iterations: 4096,
        }),
    }
}

fn quota(user: &str) -> SecurityRecord {
    SecurityRecord::Quota {
        entity: QuotaEntity {
            user: EntityName::of(Some(user)),
            client_id: EntityName::Absent,
            ip: EntityName::Absent,
        },
        kind: QuotaKind::Produce,
        limit: QuotaLimit::new(1.0),
    }
}

impl Cluster {
    /// Returns each element's error code.
    fn secure(&mut self, request: SecurityRequest) -> Vec<i16> {
        let ClusterReply::Security(results) = self.send(ClusterRequest::Security(request)) else {
            panic!("the request was rejected");
        };
        let codes = results.into_iter().map(|it| it.err().map_or(0, |it| it.0));
        codes.collect()
    }

    fn change_security(&mut self, records: impl IntoIterator<Item = SecurityRecord>) -> Vec<i16> {
        self.secure(SecurityRequest::Change {
            changes: records.into_iter().map(|record| vec![record]).collect(),
            validate_only: false,
        })
    }

    /// Replays records without deciding on them.
    fn fill(&mut self, count: usize, record: impl Fn(&str) -> SecurityRecord) {
        for number in 0..count {
            let record = MetadataRecord::Security(record(&number.to_string()));
            let replayed = (self.controller).replay(&record, &mut MetadataDelta::default());
            replayed.unwrap();
        }
    }
}

#[test]
fn bootstrap_credentials_are_written_once_and_snapshots_keep_security_records() {
    let mut controller = Controller::for_cluster(config(&[]));
    controller.set_bootstrap(&[credential("a", true), credential("b", true)]);
    controller.restore(&bytes::Bytes::new()).unwrap();
    let mut cluster = Cluster::around(controller);
    cluster.send(ClusterRequest::Tick);
    let changes = [credential("a", false), acl("t"), acl("t"), quota("b")];
    assert_eq!(cluster.change_security(changes), [0; 4]);
    cluster.fail_over();
    cluster.controller.set_bootstrap(&[credential("a", true)]);
    cluster.send(ClusterRequest::Tick);
    let records: Vec<_> = cluster.image().security().records().collect();
    assert_eq!(records, [acl("t"), credential("b", true), quota("b")]);
}

#[test]
fn a_full_table_accepts_only_its_existing_entries() {
    let user: fn(&str) -> SecurityRecord = |name| credential(name, true);
    let long_acl: fn(&str) -> SecurityRecord = |name| acl(&format!("{name:>1017}"));
    for (limit, record) in [
        (100_000, acl as _),
        (16_384, long_acl),
        (20_000, user),
        (10_000, quota),
    ] {
        let mut cluster = Cluster::of(0);
        cluster.fill(limit - 1, record);
        let codes = cluster.change_security(["last", "over", "0"].map(record));
        assert_eq!(
            codes,
            [0, KafkaErrorCode::POLICY_VIOLATION.code(), 0],
            "{limit}"
        );
    }
}

#[test]
fn a_filter_beyond_the_budget_deletes_nothing() {
    let mut cluster = Cluster::of(0);
    cluster.fill(SECURITY_CHANGES_MAX + 1, acl);
    let named = AclFilter {
        name: Some("7".to_owned()),
        ..AclFilter::default()
    };
    let codes = cluster.secure(SecurityRequest::DeleteAcls(vec![
        AclFilter::default(),
        named,
    ]));
    assert_eq!(codes, [KafkaErrorCode::POLICY_VIOLATION.code(), 0]);
    assert_eq!(cluster.image().acls().count(), SECURITY_CHANGES_MAX);
    let scan = AclFilter {
        permission: Some(Permission::Deny),
        ..AclFilter::default()
    };
    let codes = cluster.secure(SecurityRequest::DeleteAcls(vec![scan; 201]));
    assert_eq!(codes[199..], [0, KafkaErrorCode::POLICY_VIOLATION.code()]);
    let codes = cluster.secure(SecurityRequest::DeleteAcls(vec![AclFilter::default()]));
    assert_eq!((codes, cluster.image().acls().count()), (vec![0], 0));
}

fn token(id: usize, owner: usize) -> SecurityRecord {
    SecurityRecord::Token(Arc::new(DelegationToken {
        id: id.to_string(),
        owner: format!("User:{owner}"),
        requester: "User:a".to_owned(),
        renewers: Vec::new(),
        issued_at_ms: 0,
        expires_at_ms: 10,
        expires_at_ms_max: 100,
    }))
}

#[test]
fn a_late_renewal_revives_no_token_and_a_late_removal_spares_a_renewed_one() {
    let mut cluster = Cluster::of(0);
    cluster.change_security([token(0, 0), token(1, 0), token(2, 0)]);
    cluster.change_security([SecurityRecord::RemoveToken("0".to_owned())]);
    let mut renew = |id: &str, now_ms| {
        cluster.secure(SecurityRequest::SetTokenExpiry {
            id: id.to_owned(),
            now_ms,
            expires_at_ms: 50,
        })[0]
    };
    assert_eq!([renew("0", 5), renew("1", 11), renew("2", 10)], [62, 66, 0]);
    cluster.secure(SecurityRequest::RemoveExpiredTokens { now_ms: 20 });
    let ids: Vec<&str> = (cluster.image().security().tokens.keys().map(|it| &**it)).collect();
    assert_eq!(ids, ["2"]);
}

#[test]
fn one_owner_cannot_use_up_all_tokens() {
    let mut cluster = Cluster::of(0);
    let codes = cluster.change_security((0..=5000).map(|id| token(id, 0)).chain([token(5001, 1)]));
    assert_eq!(codes[4999..], [0, 44, 0]);
}

#[test]
fn a_credential_stays_while_a_broker_logs_in_with_it() {
    let mut cluster = Cluster::of(1);
    cluster.change_security([credential("old", true), credential("new", true)]);
    let log_in_as = |cluster: &mut Cluster, user: &str| {
        let credential = CredentialId {
            user: user.to_owned(),
            mechanism: ScramMechanism::Sha256,
        };
        cluster.beat(1, |it| it.credential = Some(credential));
    };
    log_in_as(&mut cluster, "old");
    assert_eq!(cluster.change_security([credential("old", false)]), [44]);
    log_in_as(&mut cluster, "new");
    let deletions = [credential("old", false), credential("new", false)];
    assert_eq!(cluster.change_security(deletions), [0, 44]);
}
