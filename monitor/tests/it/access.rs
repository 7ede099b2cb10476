//! Logins, sessions, roles, CSRF protection and the audit log.

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{PASSWORD, Site, eventually};

#[tokio::test]
async fn pages_need_a_session_and_carry_security_headers() {
    let site = Site::start_with(|it| it.public_url = Some("https://monitor.test".into())).await;
    let visitor = site.anonymous();
    let response = visitor.get("/users?q=a").await;
    assert_eq!(
        response.headers()["location"],
        "/login?next=%2Fusers%3Fq%3Da"
    );
    assert_eq!(visitor.get("/api/users").await.status(), 401);
    let login = visitor.get("/login").await;
    let policy = login.headers()["content-security-policy"].to_str().unwrap();
    assert!(policy.starts_with("default-src 'self';") && !policy.contains("unsafe"));
    for (next, expected) in [("/audit", "/audit"), ("//a.test", "/"), ("/\\a.test", "/")] {
        let form = [("name", "Admin "), ("password", PASSWORD), ("next", next)];
        let response = visitor.post("/login", &form).await;
        assert_eq!(response.headers()["location"], expected);
        let cookie = response.headers()["set-cookie"].to_str().unwrap();
        assert!(
            cookie.ends_with("HttpOnly; SameSite=Lax; Secure"),
            "{cookie}"
        );
    }
    let admin = site.admin().await;
    for path in ["/nothing", "/clusters/other/metrics", "/api/nothing"] {
        assert_eq!(admin.get(path).await.status(), 404, "{path}");
    }
    assert_eq!(admin.json("").await["clusters"], json!(["test"]));
    let chinese = admin.request(Method::GET, "/users");
    let chinese = chinese
        .header("accept-language", "fr, zh-TW;q=0.8, en")
        .send();
    assert!(
        chinese
            .await
            .unwrap()
            .text()
            .await
            .unwrap()
            .contains("添加用户")
    );
}

#[tokio::test]
async fn failed_logins_are_limited_for_each_client_behind_a_proxy() {
    let site = Site::start_with(|it| it.trusted_proxies = vec![[127, 0, 0, 1].into()]).await;
    let visitor = site.anonymous();
    let attempt = async |hops: &str, password: &str| {
        let request = visitor.request(Method::POST, "/api/login");
        let request = request.header("x-forwarded-for", hops);
        let request = request.body(format!("name=admin&password={password}"));
        request.send().await.unwrap().status().as_u16()
    };
    for number in 0..5 {
        assert_eq!(
            attempt(&format!("192.0.2.{number}, 192.0.2.9"), "x").await,
            401
        );
    }
    assert_eq!(attempt("192.0.2.9", PASSWORD).await, 429);
    assert_eq!(attempt("192.0.2.10", PASSWORD).await, 200);
    let denied = site.admin().await.json("/audit?q=denied").await;
    assert_eq!(denied["entries"]["total"], 5);
    assert_eq!(denied["entries"]["rows"][0]["address"], "192.0.2.9");
}

#[tokio::test]
async fn changes_need_a_csrf_token_or_a_bearer_token() {
    let site = Site::start().await;
    let (admin, mut forged) = (site.admin().await, site.admin().await);
    let form = [("name", "a"), ("role", "viewer"), ("password", PASSWORD)];
    for token in ["", &admin.csrf] {
        forged.csrf = token.to_owned();
        assert_eq!(forged.try_change("/users", &form).await.0, 403);
    }
    for (name, value) in [
        ("origin", "http://other.test"),
        ("sec-fetch-site", "same-site"),
    ] {
        let request = admin.request(Method::POST, "/login").header(name, value);
        let request = request.body(format!("name=admin&password={PASSWORD}"));
        assert_eq!(request.send().await.unwrap().status(), 403);
    }
    let script = site.anonymous();
    let login = [("name", "admin"), ("password", PASSWORD)];
    let token = script.change("/login", &login).await["token"].clone();
    let body = json!({ "name": "b", "role": "viewer", "password": PASSWORD });
    let request = script
        .request(Method::POST, "/api/users")
        .body(body.to_string());
    let request = request.header("content-type", "application/json");
    let response = request.bearer_auth(token.as_str().unwrap()).send().await;
    assert_eq!(response.unwrap().status(), 200);
    let users = admin.json("/users").await;
    assert_eq!(users["users"]["total"], 2);
    assert!(!users.to_string().contains("argon2"));
}

#[tokio::test]
async fn roles_are_enforced_and_changes_to_users_apply_at_once() {
    let mut site = Site::start().await;
    let (admin, viewer) = (site.admin().await, site.user("viewer").await);
    for path in ["/users", "/api/audit", "/alerts/channels"] {
        assert_eq!(viewer.get(path).await.status(), 403, "{path}");
    }
    for path in ["/users/viewer", "/alerts/rules", "/clusters/test/topics"] {
        assert_eq!(viewer.try_change(path, &[("role", "admin")]).await.0, 403);
    }
    admin.change("/users/viewer", &[("role", "operator")]).await;
    site.restart_monitor().await;
    assert_eq!(viewer.json("/account").await["role"], "operator");
    assert_eq!(viewer.try_change("/alerts/channels", &[]).await.0, 403);

    assert_eq!(
        admin
            .try_change("/users/admin", &[("role", "viewer")])
            .await
            .0,
        400
    );
    for (name, typed) in [("admin", "admin"), ("viewer", "Viewer"), ("viewer", "")] {
        let path = format!("/users/{name}/delete");
        assert_eq!(admin.try_change(&path, &[("confirm", typed)]).await.0, 400);
    }
    admin
        .change("/users/viewer/delete", &[("confirm", "viewer")])
        .await;
    assert_eq!(viewer.get("/api/account").await.status(), 401);

    let audit = admin.json("/audit?q=user.").await;
    let rows = audit["entries"]["rows"].as_array().unwrap();
    let actions: Vec<&Value> = rows.iter().map(|row| &row["action"]).collect();
    assert_eq!(actions, ["user.delete", "user.role", "user.create"]);
    assert!(rows.iter().all(|row| row["outcome"] == "succeeded"));
}

#[tokio::test]
async fn a_stale_form_does_not_bring_back_a_role() {
    let site = Site::start().await;
    let admin = site.admin().await;
    let path = "/users/operator";
    site.user("operator").await;
    admin.change(path, &[("role", "viewer")]).await;
    for (role, status) in [("operator", 200), ("admin", 409)] {
        let form = [
            ("shown_role", "operator"),
            ("role", role),
            ("password", PASSWORD),
        ];
        assert_eq!(admin.try_change(path, &form).await.0, status);
        let user = &admin.json("/users?q=operator").await["users"]["rows"][0];
        assert_eq!(user["role"], "viewer");
    }
}

#[tokio::test]
async fn a_logout_during_an_outage_of_the_database_lasts() {
    let mut site = Site::start().await;
    let admin = site.admin().await;
    let anonymous = site.anonymous();
    let path = site.config.database.strip_prefix("sqlite:").unwrap();
    let database = rusqlite::Connection::open(path).unwrap();
    let rename_until = async |columns: &str, status: u16| {
        let statement = format!("ALTER TABLE monitor_schema RENAME COLUMN {columns}");
        database.execute_batch(&statement).unwrap();
        let probe = async || (anonymous.get("/readyz").await.status() == status).then_some(());
        eventually("the readiness to change", probe).await;
    };
    rename_until("version TO broken", 503).await;
    admin.change("/logout", &[]).await;
    assert_eq!(admin.get("/api/account").await.status(), 401);
    rename_until("broken TO version", 200).await;
    site.restart_monitor().await;
    assert_eq!(admin.get("/api/account").await.status(), 401);
}

#[tokio::test]
async fn a_new_password_and_a_logout_end_sessions() {
    let site = Site::start().await;
    let (first, second) = (site.user("viewer").await, site.log_in("viewer").await);
    let change = |current| [("current", current), ("password", "another password")];
    assert_eq!(first.try_change("/account", &change("wrong")).await.0, 403);
    first.change("/account", &change(PASSWORD)).await;
    assert_eq!(second.get("/api/account").await.status(), 401);

    let guess = [("name", "viewer"), ("password", "forgotten")];
    for status in [401, 401, 401, 401, 401, 429] {
        assert_eq!(second.try_change("/login", &guess).await.0, status);
    }
    let reset = ringlog_monitor::reset_password(&site.config.database, "viewer");
    let password = reset.await.unwrap();
    let login = [("name", "viewer"), ("password", password.as_str())];
    site.anonymous().change("/login", &login).await;

    let admin = site.admin().await;
    admin.change("/logout", &[]).await;
    assert_eq!(admin.get("/api/account").await.status(), 401);
}
