//! Tests of the store. They use SQLite unless `RINGLOG_MONITOR_TEST_DATABASE` names a database,
//! whose monitor tables they drop. `monitor/tests/databases` runs them on MySQL and PostgreSQL.

use tempfile::TempDir;
use tokio::sync::{Mutex, MutexGuard};

use super::row::sql;
use super::*;
use crate::alerts::{Alert, Channel, Rule, Setting, Settings, Silence};
use crate::decode::{Choice, TopicFormat};

/// Text that quoting, encodings and collations get wrong.
const AWKWARD: &str = "Ä'\"\\ ?$1 %_! 中文 🦀; --";

async fn open() -> (Store, TempDir, MutexGuard<'static, ()>) {
    let opened = open_empty().await;
    opened.0.migrate().await.unwrap();
    opened
}

async fn open_empty() -> (Store, TempDir, MutexGuard<'static, ()>) {
    static DATABASE: Mutex<()> = Mutex::const_new(());
    let (exclusive, directory) = (DATABASE.lock().await, TempDir::new().unwrap());
    let file = format!("sqlite:{}/a b?%.db", directory.path().display());
    let url = std::env::var("RINGLOG_MONITOR_TEST_DATABASE").unwrap_or(file);
    let store = Store::open(&url).unwrap();
    let tables = "schema users sessions audit queries samples series alert_settings alerts \
                  identities clusters topic_formats query_flags";
    for table in tables.split(' ') {
        let drop = sql!(format!("DROP TABLE IF EXISTS monitor_{table}"));
        store.query_unchecked(drop).await.unwrap();
    }
    (store, directory, exclusive)
}

fn user(name: &str) -> User {
    User {
        name: name.to_owned(),
        role: Role::Viewer,
        password_hash: "hash".to_owned(),
        created_ms: 1 << 42,
        last_login_ms: 0,
        identity: None,
    }
}

#[tokio::test]
async fn an_interrupted_migration_is_repeated_and_a_newer_schema_is_refused() {
    let (store, _directory, _lock) = open().await;
    store.add_user(&user("a")).await.unwrap();
    (store.execute(sql!("DELETE FROM monitor_schema")).await).unwrap();
    store.migrate().await.unwrap();
    assert_eq!(store.users().await.unwrap(), [user("a")]);

    (store
        .execute(sql!("INSERT INTO monitor_schema VALUES (99)"))
        .await)
        .unwrap();
    let error = store.migrate().await.unwrap_err().to_string();
    assert!(error.contains("version 99"), "{error}");
    assert!(matches!(
        store.users().await,
        Err(StoreError::Unavailable(_))
    ));
}

#[tokio::test]
async fn a_database_of_schema_1_keeps_its_users_sessions_and_rules() {
    let (store, _directory, _lock) = open_empty().await;
    let script = include_str!("../../migrations/1.sql").to_owned()
        + r#"CREATE TABLE monitor_schema (version BIGINT PRIMARY KEY);
        INSERT INTO monitor_schema VALUES (1);
        INSERT INTO monitor_users VALUES ('ann', 'viewer', 'hash', 4398046511104, 0);
        INSERT INTO monitor_sessions VALUES ('token', 'ann', 9);
        INSERT INTO monitor_alert_settings VALUES (1, 'rule', '{"id":1,"name":"old"}')"#;
    for statement in migrations::statements(&script, store.dialect) {
        store.query_unchecked(sql!(statement)).await.unwrap();
    }
    store.migrate().await.unwrap();
    assert_eq!(
        store.session("token").await.unwrap(),
        Some((user("ann"), 9))
    );
    store
        .add_clusters(&["集群"], &[Rule::default()])
        .await
        .unwrap();
    assert_eq!(store.known_clusters().await.unwrap(), ["集群"]);
    let rules = store.alert_settings().await.unwrap().rules;
    assert_eq!((rules.len(), rules[&1].name.as_str()), (2, "old"));
    let format = TopicFormat {
        key: Choice::Uuid,
        value: Choice::Auto,
    };
    store.save_topic_format("集群", "t", &format).await.unwrap();
    assert!(store.topic_formats("集群").await.unwrap()["t"].key == format.key);
}

#[tokio::test]
async fn an_identity_belongs_to_one_account_and_ends_with_it() {
    let (store, _directory, _lock) = open().await;
    let identity = |group: &str| Identity {
        subject: "Id".to_owned(),
        groups: vec![group.to_owned()],
    };
    let external = |name: &str, group: &str| User {
        identity: Some(identity(group)),
        ..user(name)
    };
    let ann = external("ann", "old");
    store.add_user(&ann).await.unwrap();
    store.add_session("token", &ann, 0, 9).await.unwrap();
    let second = store.add_user(&external("bob", "old")).await;
    assert!(matches!(second, Err(StoreError::Duplicate)));
    assert_eq!(store.user_by_subject("id").await.unwrap(), None);
    assert_eq!(store.user_by_subject("Id").await.unwrap(), Some(ann));
    store
        .set_claims("ann", Role::Viewer, &identity(AWKWARD))
        .await
        .unwrap();
    let session = store.session("token").await.unwrap();
    assert_eq!(session, Some((external("ann", AWKWARD), 9)));
    store.delete_user("ann").await.unwrap();
    assert_eq!(store.identity_count().await.unwrap(), 0);
    assert_eq!(store.users().await.unwrap(), []);
}

#[tokio::test]
async fn sessions_follow_their_user() {
    let (store, _directory, _lock) = open().await;
    let ann = user("ann");
    store.add_user(&ann).await.unwrap();
    store.add_session("old", &ann, 5, 9).await.unwrap();
    store.add_session("token", &ann, 10, 1 << 42).await.unwrap();
    assert!(matches!(
        store.add_user(&ann).await,
        Err(StoreError::Duplicate)
    ));
    for other in ["Ann", "ann ", "änn", "a\0"] {
        assert_eq!(store.user(other).await.unwrap(), None, "{other:?}");
    }
    for other in ["old", "TOKEN"] {
        assert_eq!(store.session(other).await.unwrap(), None, "{other}");
    }
    store.set_role("ann", Role::Admin).await.unwrap();
    let (found, expires_ms) = store.session("token").await.unwrap().unwrap();
    assert_eq!(
        (found.role, found.last_login_ms, expires_ms),
        (Role::Admin, 10, 1 << 42)
    );

    store.set_password("ann", "new").await.unwrap();
    store.add_session("late", &ann, 11, 99).await.unwrap();
    for token in ["token", "late"] {
        assert_eq!(store.session(token).await.unwrap(), None, "{token}");
    }
    store.delete_user("ann").await.unwrap();
    assert_eq!(store.users().await.unwrap(), []);
}

#[tokio::test]
async fn the_audit_log_is_searched_literally_and_expires() {
    let (store, _directory, _lock) = open().await;
    let entry = |id: i64, target: &str| AuditEntry {
        id,
        time_ms: id,
        user: "ann".to_owned(),
        address: "::1".to_owned(),
        cluster: "集群".to_owned(),
        action: "topic.delete".to_owned(),
        target: target.to_owned(),
        detail: "x".repeat(70_000),
        outcome: Outcome::Unknown,
        error: String::new(),
    };
    for (id, target) in (1..).zip([AWKWARD, "Orders", "nul\0"]) {
        store.add_audit_entry(&entry(id, target)).await.unwrap();
    }
    let search = async |needle| store.audit_entries(needle, 0, 10).await.unwrap();
    for needle in ["%", "_", "!", "\\", "🦀", "?$1"] {
        assert!(
            search(needle).await == (vec![entry(1, AWKWARD)], 1),
            "{needle}"
        );
    }
    store
        .set_audit_outcome(2, Outcome::Failed, "why")
        .await
        .unwrap();
    assert_eq!(search("ORDERS").await.0[0].error, "why");
    let (page, total) = store.audit_entries("", 1, 1).await.unwrap();
    assert_eq!((page.len(), page[0].id, total), (1, 2, 3));
    store.expire_audit_entries(3).await.unwrap();
    assert_eq!(search("").await.1, 1);
}

#[tokio::test]
async fn each_user_keeps_the_newest_distinct_queries() {
    let (store, _directory, _lock) = open().await;
    let query = |number: i64| SavedQuery {
        time_ms: number,
        cluster: "c".to_owned(),
        statement: format!("{AWKWARD}{number}"),
        is_committed_only: number % 2 == 0,
        row_count: 1,
        is_incomplete: number % 3 == 0,
        duration_ms: 2,
        error: String::new(),
    };
    store.add_query("bob", &query(0)).await.unwrap();
    for number in (0..102).chain([50]) {
        store.add_query("ann", &query(number)).await.unwrap();
    }
    let kept = store.queries("ann", "c").await.unwrap();
    assert_eq!(
        (kept.len(), &kept[0], &kept[99]),
        (100, &query(50), &query(2))
    );
    assert_eq!(store.queries("bob", "c").await.unwrap(), [query(0)]);
    assert_eq!(store.queries("ann", "other").await.unwrap(), []);
}

#[tokio::test]
async fn roll_ups_preserve_what_was_written() {
    let (store, _directory, _lock) = open().await;
    let (start, hours, retention) = (1_800_000_000, 100, 15 * 86_400);
    let (mut random, ids) = (fastrand::Rng::with_seed(7), [i64::MIN, i64::MAX]);
    let (mut now, mut expected) = (start, vec![vec![Summary::default(); hours]; 2]);
    while now < start + (hours as i64) * 3600 {
        let samples = ids.map(|id| (id, f64::from(random.u32(..1000)) / 4.0));
        store.add_samples(now, &samples).await.unwrap();
        for (own, (_, value)) in expected.iter_mut().zip(samples) {
            let hour = &mut own[((now - start) / 3600) as usize];
            (hour.total, hour.samples) = (hour.total + value, hour.samples + 1.0);
            hour.peak = hour.peak.max(value);
        }
        if random.u8(..8) == 0 {
            store.roll_up(now, retention).await.unwrap();
            assert_eq!(
                store.summaries(&ids, 2, start, 3600, hours).await.unwrap(),
                expected
            );
        }
        now += random.choice([1, 40, 299, 3000, 9000]).unwrap();
    }
    store.roll_up(now, retention).await.unwrap();
    let oldest = async |step: i64| {
        let text = "SELECT time_s FROM monitor_samples WHERE step_s = ? ORDER BY time_s LIMIT 1";
        let rows = store.query(sql!(text, step)).await.unwrap();
        rows.first().map(|row| row.integer(0).unwrap())
    };
    assert!(oldest(0).await.is_none_or(|time| time >= now - TIERS[0].1));
    assert!(oldest(300).await.unwrap() >= now - TIERS[1].1);
    assert_eq!(oldest(3600).await, Some(start));
    store
        .roll_up(now + retention + 3600, retention)
        .await
        .unwrap();
    assert_eq!(
        [oldest(0).await, oldest(300).await, oldest(3600).await],
        [None; 3]
    );
}

/// SQLite has no statistics here, so its choice of an index does not depend on the table's size.
#[tokio::test]
async fn sqlite_reads_the_listed_series_without_scanning_the_others() {
    let directory = TempDir::new().unwrap();
    let store = Store::open(&format!("sqlite:{}/db", directory.path().display())).unwrap();
    store.migrate().await.unwrap();
    for count in [1, 17, 70] {
        let mut statement = samples::select_series(&Vec::from_iter(0..count), 0, 2, 3);
        statement.text.insert_str(0, "EXPLAIN QUERY PLAN ");
        let plan = store.query(statement).await.unwrap()[0].text(3).unwrap();
        assert!(
            plan.contains("step_s=? AND series=? AND time_s>?"),
            "{plan}"
        );
    }
}

#[tokio::test]
async fn a_large_snapshot_is_written_completely_or_not_at_all() {
    let (store, _directory, _lock) = open().await;
    let samples: Vec<(i64, f64)> = (0..600).map(|id| (id, id as f64 + 0.1)).collect();
    store.add_samples(1, &samples[599..]).await.unwrap();
    let repeated = store.add_samples(1, &samples).await;
    assert!(matches!(repeated, Err(StoreError::Duplicate)));
    store.add_samples(2, &samples).await.unwrap();
    let read = store
        .summaries(&[599, 0, 300, 0], 0, 1, 1, 2)
        .await
        .unwrap();
    let totals: Vec<f64> = read.iter().flatten().map(|it| it.total).collect();
    assert_eq!(totals, [599.1, 599.1, 0.0, 0.1, 0.0, 300.1, 0.0, 0.1]);
}

#[tokio::test]
async fn alerts_and_their_settings_are_replaced_by_id() {
    let (store, _directory, _lock) = open().await;
    let name = format!("{AWKWARD}\0");
    let all = |threshold| {
        [
            Setting::Rule(Rule {
                id: 1,
                threshold,
                ..Rule::default()
            }),
            Setting::Channel(Channel {
                id: 2,
                name: name.clone(),
                ..Channel::default()
            }),
            Setting::Silence(Silence {
                id: 3,
                ..Silence::default()
            }),
        ]
    };
    let mut expected = Settings::default();
    for setting in all(1.0).into_iter().chain(all(2.5)) {
        store.save_alert_setting(&setting).await.unwrap();
        expected.insert(setting);
    }
    store.delete_alert_setting(3).await.unwrap();
    expected.silences.clear();
    assert_eq!(store.alert_settings().await.unwrap(), expected);

    let alert = |id, resolved_ms| Alert {
        id,
        resolved_ms,
        subject: name.clone(),
        ..Alert::default()
    };
    store
        .save_alerts(&[alert(1, None), alert(2, None)])
        .await
        .unwrap();
    store.save_alerts(&[alert(2, Some(50))]).await.unwrap();
    let history = async || store.resolved_alerts("ä'", 0, 10).await.unwrap();
    assert_eq!(history().await, (vec![alert(2, Some(50))], 1));
    store.expire_alerts(51).await.unwrap();
    assert_eq!(history().await.1, 0);
    assert_eq!(store.open_alerts().await.unwrap(), [alert(1, None)]);
}

#[tokio::test]
async fn subjects_are_those_with_samples_in_the_period_until_their_names_expire() {
    let (store, _directory, _lock) = open().await;
    let start = 1_800_000_000;
    let day = Store::NAMING_PERIOD_S;
    let names = Vec::from_iter((0..20).map(|id| (id, format!("组 {id}"))));
    for _ in 0..2 {
        store.name_series("c", "lag", start, &names).await.unwrap();
    }
    for (time, id, value) in [(0, 1, 9.0), (0, 19, 2.0), (610, 19, 5.0), (610, 20, 7.0)] {
        let added = store.add_samples(start + time, &[(id, value)]).await;
        added.unwrap();
    }
    store.roll_up(start + 620, day).await.unwrap();
    let found = async |cluster: &str, from: i64| {
        let all = store.subjects(cluster, "lag", 1, start + from..start + 900);
        let all = all.await.unwrap().into_iter();
        let mut all = Vec::from_iter(all.map(|(name, it)| format!("{name}: {}", it.total)));
        all.sort();
        all
    };
    assert_eq!(found("c", 0).await, ["组 19: 7", "组 1: 9"]);
    assert_eq!(found("c", 300).await, ["组 19: 5"]);
    assert!(found("other", 0).await.is_empty());
    store.roll_up(start + 2 * day + 1, day).await.unwrap();
    let left = store.query(sql!("SELECT series FROM monitor_series")).await;
    assert!(left.unwrap().is_empty());
}
