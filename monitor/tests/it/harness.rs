//! Starts a broker and a monitor, and talks to the monitor as a browser or a script would.

use std::time::{Duration, Instant};

use reqwest::{Certificate, Method, RequestBuilder, Response};
use ringlog_broker::server::Broker;
use ringlog_config::BrokerConfig;
use ringlog_config::security::tls::generate::{Authority, Issued, Subject, Validity};
use ringlog_io::StopSignal;
use ringlog_monitor::{ClusterConfig, Config, Monitor};
use serde_json::Value;
use tempfile::TempDir;

pub(crate) const PASSWORD: &str = "test password";

thread_local! {
    /// The test's own loopback host, where no other test can take a port during a restart.
    static HOST: String = {
        let (second, third) = (fastrand::u8(1..), fastrand::u8(..));
        format!("127.{second}.{third}.{}", fastrand::u8(1..255))
    };
}

pub(crate) fn host() -> String {
    HOST.with(String::clone)
}

/// Returns port 0 of the test's own host.
fn any_port() -> String {
    format!("{}:0", host())
}

/// A monitor with one cluster named `test`. Dropping it stops both.
pub(crate) struct Site {
    monitor: Option<Monitor>,
    broker: Option<Broker>,
    /// Overrides of the broker's settings.
    broker_settings: Vec<String>,
    /// The PEM certificate that visitors trust, if the monitor serves HTTPS.
    pub(crate) authority: Option<String>,
    pub(crate) config: Config,
    directory: TempDir,
}

fn start_broker(directory: &TempDir, address: &str, overrides: &[String]) -> Broker {
    let settings = [
        format!("log.dirs={}/log", directory.path().display()),
        format!("listeners=PLAINTEXT://{address}"),
        format!("metrics.listener={}", any_port()),
        "shards=1".to_owned(),
        "offsets.topic.num.partitions=1".to_owned(),
        "group.initial.rebalance.delay.ms=0".to_owned(),
    ];
    let config = BrokerConfig::load(None, &[&settings[..], overrides].concat()).unwrap();
    Broker::start(config, StopSignal::new()).unwrap()
}

impl Site {
    pub(crate) async fn start() -> Site {
        Site::start_with(|_| {}).await
    }

    pub(crate) async fn start_with(adjust: impl FnOnce(&mut Config)) -> Site {
        Site::start_with_broker(Vec::new(), adjust).await
    }

    pub(crate) async fn start_with_broker(
        broker_settings: Vec<String>,
        adjust: impl FnOnce(&mut Config),
    ) -> Site {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let broker = start_broker(&directory, &any_port(), &broker_settings);
        let mut cluster = ClusterConfig::new("test", &broker.info().address.to_string());
        cluster.metrics_urls = vec![format!("http://{}", broker.info().metrics_address.unwrap())];
        let mut config = Config::default();
        config.listen = any_port();
        config.database = format!("sqlite:{}/monitor.db", directory.path().display());
        config.interval_seconds = 0.2;
        // A search that times out loses its order across partitions.
        config.search_seconds = 60.0;
        config.admin_password = Some(PASSWORD.to_owned());
        config.clusters = vec![cluster];
        config.default_alert_rules = false;
        adjust(&mut config);
        let monitor = Monitor::start(config.clone()).await.unwrap();
        config.listen = monitor.address().to_string();
        Site {
            monitor: Some(monitor),
            broker: Some(broker),
            broker_settings,
            authority: None,
            config,
            directory,
        }
    }

    pub(crate) fn bootstrap_server(&self) -> &str {
        &self.config.clusters[0].bootstrap_servers[0]
    }

    pub(crate) fn stop_broker(&mut self) {
        self.broker.take().unwrap().stop().unwrap();
    }

    /// Starts the stopped broker again, with its data and its address.
    pub(crate) fn start_broker(&mut self) {
        let address = self.bootstrap_server();
        self.broker = Some(start_broker(
            &self.directory,
            address,
            &self.broker_settings,
        ));
    }

    /// Restarts the broker without its metrics listener.
    pub(crate) fn disable_metrics_listener(&mut self) {
        self.stop_broker();
        self.broker_settings.push("metrics.listener=".to_owned());
        self.start_broker();
    }

    /// Converts the broker to the first node of a cluster, whose second node never starts.
    pub(crate) fn convert_to_cluster(&mut self) {
        self.stop_broker();
        let (client, host) = (self.bootstrap_server().to_owned(), host());
        self.broker_settings.extend([
            format!("listeners=PLAINTEXT://{client},CONTROLLER://{host}:19101"),
            format!("controller.quorum.voters=1@{host}:19101,2@{host}:19102"),
            "controller.listener.names=CONTROLLER".to_owned(),
            "broker.heartbeat.interval.ms=100".to_owned(),
        ]);
        self.start_broker();
    }

    pub(crate) async fn restart_monitor(&mut self) {
        self.monitor.take().unwrap().stop().await;
        self.monitor = Some(Monitor::start(self.config.clone()).await.unwrap());
    }

    pub(crate) fn anonymous(&self) -> Visitor {
        Visitor::new(
            self.monitor.as_ref().unwrap().url(),
            self.authority.as_deref(),
        )
    }

    pub(crate) async fn log_in(&self, name: &str) -> Visitor {
        self.anonymous().log_in(name).await
    }

    pub(crate) async fn admin(&self) -> Visitor {
        self.log_in("admin").await
    }

    /// Creates a user who is named after the role, and logs in.
    pub(crate) async fn user(&self, role: &str) -> Visitor {
        let form = [("name", role), ("role", role), ("password", PASSWORD)];
        self.admin().await.change("/users", &form).await;
        self.log_in(role).await
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.monitor = None;
        if let Some(broker) = self.broker.take() {
            let _ = broker.stop();
        }
    }
}

/// An HTTP client with a session cookie. It does not follow redirects.
#[derive(Clone)]
pub(crate) struct Visitor {
    client: reqwest::Client,
    base: String,
    pub(crate) cookie: String,
    pub(crate) csrf: String,
}

impl Visitor {
    /// `authority` is the PEM certificate to trust for HTTPS.
    pub(crate) fn new(base: String, authority: Option<&str>) -> Visitor {
        // It fails only if a monitor of this process has installed a provider already.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let trusted = authority.map(|pem| Certificate::from_pem(pem.as_bytes()).unwrap());
        let client = reqwest::Client::builder()
            .no_proxy()
            .tls_certs_only(trusted)
            .pool_max_idle_per_host(0);
        let client = client.redirect(reqwest::redirect::Policy::none());
        Visitor {
            client: client.build().unwrap(),
            base,
            cookie: String::new(),
            csrf: String::new(),
        }
    }

    pub(crate) async fn log_in(mut self, name: &str) -> Visitor {
        let form = [("name", name), ("password", PASSWORD)];
        let response = self.post("/login", &form).await;
        assert_eq!(response.status(), 303);
        let cookie = response.headers()["set-cookie"].to_str().unwrap();
        self.cookie = cookie.split(';').next().unwrap().to_owned();
        let page = self.html("/account").await;
        let rest = page.split_once(r#"name="csrf" value=""#).unwrap().1;
        self.csrf = rest.split_once('"').unwrap().0.to_owned();
        self
    }

    pub(crate) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let request = self.client.request(method, format!("{}{path}", self.base));
        request.header("cookie", &self.cookie)
    }

    pub(crate) async fn get(&self, path: &str) -> Response {
        self.request(Method::GET, path).send().await.unwrap()
    }

    /// Sends a form with the CSRF token.
    pub(crate) async fn post(&self, path: &str, form: &[(&str, &str)]) -> Response {
        let body = serde_urlencoded::to_string([form, &[("csrf", &self.csrf)]].concat());
        let request = self.request(Method::POST, path).body(body.unwrap());
        request.send().await.unwrap()
    }

    /// Returns a page, which must exist.
    pub(crate) async fn html(&self, path: &str) -> String {
        let response = self.get(path).await;
        let (status, text) = (response.status(), response.text().await.unwrap());
        assert_eq!(status, 200, "{path}: {text}");
        text
    }

    /// Returns the data of a page. The path does not include `/api`.
    pub(crate) async fn json(&self, path: &str) -> Value {
        serde_json::from_str(&self.html(&format!("/api{path}")).await).unwrap()
    }

    /// Makes a change through `/api`, which must succeed.
    pub(crate) async fn change(&self, path: &str, form: &[(&str, &str)]) -> Value {
        let (status, body) = self.try_change(path, form).await;
        assert_eq!(status, 200, "{path}: {body}");
        body
    }

    /// Requests a change through `/api`, and returns the status and the JSON response.
    pub(crate) async fn try_change(&self, path: &str, form: &[(&str, &str)]) -> (u16, Value) {
        let response = self.post(&format!("/api{path}"), form).await;
        let status = response.status().as_u16();
        let body = serde_json::from_slice(&response.bytes().await.unwrap());
        (status, body.unwrap())
    }

    /// Polls the data of a page until it satisfies `condition`.
    pub(crate) async fn json_when(&self, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
        eventually(path, async || {
            Some(self.json(path).await).filter(&condition)
        })
        .await
    }
}

/// Returns a certificate for the test's own host.
pub(crate) fn issue(authority: &Authority) -> Issued {
    let host = host();
    let subject = Subject {
        common_name: "loopback",
        hosts: &[&host],
        validity: Validity::Days(1),
    };
    authority.issue(&subject).unwrap()
}

/// Polls until `probe` returns a value, for at most a minute.
pub(crate) async fn eventually<T>(what: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        if let Some(value) = probe().await {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
