//! Permissions of local accounts. The browser test covers single sign-on, masks and every route.

use ringlog_monitor::Config;

use crate::harness::{PASSWORD, Site};

/// Restarts the monitor with other settings, and a second cluster named `other`.
async fn reconfigure(site: &mut Site, text: &str) {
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
