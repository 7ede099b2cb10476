//! Permissions and masks of local accounts. The browser test covers every route.

use std::io::Write;
use std::net::TcpStream;

use ringlog_monitor::Config;

use crate::harness::{PASSWORD, Site, eventually};

/// Restarts the monitor with other settings, and a second cluster named `other`.
pub(crate) async fn reconfigure(site: &mut Site, text: &str) {
    let old = std::mem::replace(&mut site.config, Config::parse(text).unwrap());
    let config = &mut site.config;
    (config.listen, config.database) = (old.listen, old.database);
    config.clusters = vec![old.clusters[0].clone(); 2];
    config.clusters[1].name = "other".to_owned();
    site.restart_monitor().await;
}

#[tokio::test]
async fn an_operator_changes_only_the_rules_of_permitted_clusters() {
    let mut site = Site::start().await;
    let operator = site.user("operator").await;
    let text = "[[permissions]]\nto = 'user:operator'\nclusters = 'test'\nallow = 'change'";
    reconfigure(&mut site, text).await;
    assert_eq!(operator.get("/clusters/other").await.status(), 404);
    for list in ["rules", "silences"] {
        let page = operator.html(&format!("/alerts/{list}/new")).await;
        assert!(page.contains(">test</option>") && !page.contains(">All clusters</option>"));
    }
    let shared = &operator.json("/alerts/rules").await["rules"][0]["id"];
    for (path, cluster, status) in [
        (format!("rules/{shared}").as_str(), "test", 403),
        (format!("rules/{shared}/delete").as_str(), "test", 403),
        ("rules", "", 403),
        ("rules", "other", 403),
        ("rules", "test", 200),
        ("silences", "", 403),
        ("silences", "test", 200),
    ] {
        let form = [
            ("name", "own"),
            ("kind", "broker_down"),
            ("minutes", "1"),
            ("cluster", cluster),
        ];
        let response = operator.try_change(&format!("/alerts/{path}"), &form).await;
        assert_eq!(response.0, status, "{path} in {cluster:?}");
    }
    let denied = site.admin().await.json("/audit?q=denied").await;
    assert_eq!(denied["entries"]["total"], 5);
}

#[tokio::test]
async fn the_blacklist_of_kafka_eagle_hides_topics_from_admins_too() {
    const TOPICS: &str = "/clusters/test/topics";
    let mut site = Site::start().await;
    let directory = tempfile::tempdir().unwrap();
    let admin = site.admin().await;
    for name in ["open", "salaries"] {
        admin.change(TOPICS, &[("name", name)]).await;
    }
    let rule = [("name", "idle"), ("kind", "silent"), ("threshold", "0")];
    admin.change("/alerts/rules", &rule).await;
    admin
        .json_when("/alerts", |it| it["alerts"]["total"] == 2)
        .await;
    let file = directory.path().join("system-config.properties");
    let text = format!(
        "efak.zk.cluster.alias=test\ntest.efak.bootstrap.servers={}\n\
         test.efak.blacklist.topics=salaries,bonuses",
        site.bootstrap_server()
    );
    std::fs::write(&file, text).unwrap();
    site.config.clusters = Config::load(&file).unwrap().clusters;
    site.restart_monitor().await;
    admin
        .json_when(TOPICS, |it| it["topics"]["total"] != 0)
        .await;
    for path in [TOPICS, "/alerts", "/clusters/test/messages"] {
        let page = admin.html(path).await;
        assert!(
            page.contains("open") && !page.contains("salaries"),
            "{path}"
        );
    }
    for path in ["topics/salaries", "messages?topic=salaries"] {
        let response = admin.get(&format!("/clusters/test/{path}")).await;
        assert_eq!(response.status(), 404, "{path}");
    }
    assert!(admin.html(TOPICS).await.contains("/clusters/test/security"));
}

#[tokio::test]
async fn without_password_login_local_accounts_lose_their_sessions() {
    let mut site = Site::start().await;
    let admin = site.admin().await;
    // The monitor stands in for a provider that serves no configuration.
    let text = format!(
        "public_url = 'http://{0}'\n[oidc]\nissuer = 'http://{0}'\nclient_id = 'monitor'\n\
         default_role = 'viewer'\npassword_login = false",
        site.config.listen
    );
    reconfigure(&mut site, &text).await;
    assert_eq!(admin.get("/api/account").await.status(), 401);
    let form = [("name", "admin"), ("password", PASSWORD)];
    assert_eq!(admin.try_change("/login", &form).await.0, 403);
    assert!(!admin.html("/login").await.contains("type=\"password\""));
    assert_eq!(admin.get("/login/oidc").await.status(), 502);
}

#[tokio::test]
async fn a_dead_letter_has_the_masks_and_the_format_of_its_source() {
    const TOPICS: &str = "/clusters/test/topics";
    let (mut site, directory) = (Site::start().await, tempfile::tempdir().unwrap());
    let (admin, operator) = (site.admin().await, site.user("operator").await);
    let types = "syntax = 'proto3'; message Job { string email = 1; } message X { string x = 1; }";
    std::fs::write(directory.path().join("job.proto"), types).unwrap();
    site.config.clusters[0].protobuf_paths = vec![directory.path().to_owned()];
    let mask = "[[masks]]\ntopics = 'jobs'\nfields = 'email'\nexcept = 'role:admin'";
    reconfigure(&mut site, mask).await;
    for (user, name, format) in [
        (&admin, "jobs", "protobuf:Job"),
        (&operator, "dead", "protobuf:X"),
    ] {
        user.change(TOPICS, &[("name", name), ("partitions", "1")])
            .await;
        user.json_when(&format!("{TOPICS}?q={name}"), |it| {
            it["topics"]["total"] == 1
        })
        .await;
        let form = [("key", "auto"), ("value", format)];
        user.change(&format!("{TOPICS}/{name}/format"), &form).await;
    }
    let clear = r#"{"x":"zz"}"#;
    let sql = "/clusters/test/sql?query=SELECT value FROM dead ORDER BY offset DESC LIMIT 1";
    for (source, expected) in [
        ("open", clear),
        ("jobs", r#"{"email":"***"}"#),
        ("dlq.jobs", "(withheld: cannot be masked)"),
    ] {
        let header = format!("__dlq.errors.topic={source}");
        let form = [
            ("format", "hex"),
            ("value", "0a027a7a"),
            ("headers", &header),
        ];
        admin.change(&format!("{TOPICS}/dead/records"), &form).await;
        assert_eq!(admin.json(sql).await["result"]["rows"][0][0], clear);
        assert_eq!(operator.json(sql).await["result"]["rows"][0][0], expected);
        let page = operator
            .html("/clusters/test/messages?topic=dead&limit=1")
            .await;
        assert_eq!(page.contains("are masked for you"), expected != clear);
    }
}

#[tokio::test]
async fn creators_are_shown_only_to_users_who_see_all_topics() {
    const PAGE: &str = "/clusters/test/brokers/creators";
    let mut site = Site::start().await;
    let (admin, operator) = (site.admin().await, site.user("operator").await);
    let text = "[[permissions]]\nto = 'user:operator'\ntopics = 'own'\nallow = 'change'";
    reconfigure(&mut site, text).await;
    // InitProducerId v0 without a transactional ID, from the client `<leak>`.
    let request = b"\0\0\0\x16\0\x16\0\0\0\0\0\x01\0\x06<leak>\xff\xff\0\0\0\0";
    let mut client = TcpStream::connect(site.bootstrap_server()).unwrap();
    client.write_all(request).unwrap();
    let search = format!("{PAGE}?q=leak");
    let page = admin
        .json_when(&search, |it| it["creators"]["total"] == 1)
        .await;
    let row = &page["creators"]["rows"][0];
    assert_eq!(
        [&row["name"], &row["kind"], &row["broker"]],
        ["<leak>", "producers", "1"]
    );
    // A page omits a broker that responds late.
    let cells = "&#60;leak&#62;</b></td><td>Client ID";
    eventually("the row", async || {
        admin.html(PAGE).await.contains(cells).then_some(())
    })
    .await;
    assert_eq!(operator.get(PAGE).await.status(), 403);
    assert_eq!(operator.get(&format!("/api{PAGE}")).await.status(), 403);
    assert!(!operator.html("/clusters/test/brokers").await.contains(PAGE));
}
