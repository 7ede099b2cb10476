//! A cluster in which one broker stops receiving metadata.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, RwLock};

use ringlog_broker::server::Broker;
use ringlog_client::client::{Admin, ScramMechanism};
use ringlog_config::BrokerConfig;
use ringlog_io::StopSignal;
use ringlog_monitor::ClusterConfig;
use ringlog_node_cli::LocalCluster;

use crate::harness::{Site, host};
use crate::pages::with_client_of;

/// Forwards connections, but no data while `gate` is locked for writing.
fn start_proxy(address: &str, target: String, gate: Arc<RwLock<()>>) {
    let listener = TcpListener::bind(address).unwrap();
    let copy = |mut from: TcpStream, mut to: TcpStream, gate: Arc<RwLock<()>>| {
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(size @ 1..) = from.read(&mut buffer) {
                drop(gate.read());
                _ = to.write_all(&buffer[..size]);
            }
            _ = to.shutdown(std::net::Shutdown::Both);
        });
    };
    std::thread::spawn(move || {
        for near in listener.incoming().flatten() {
            if let Ok(far) = TcpStream::connect(&target) {
                copy(
                    near.try_clone().unwrap(),
                    far.try_clone().unwrap(),
                    gate.clone(),
                );
                copy(far, near, gate.clone());
            }
        }
    });
}

fn start_node(directory: &Path, id: u16, settings: &str) -> Broker {
    let file = directory.join(format!("{id}.properties"));
    let text = format!(
        "node.id={id}\nlog.dirs={}/{id}\nshards=1\nmetrics.listener=\n\
         controller.listener.names=CONTROLLER\nbroker.session.timeout.ms=600000\n{settings}",
        directory.display()
    );
    std::fs::write(&file, &text).unwrap();
    let mut format = Command::new(env!("CARGO_BIN_EXE_ringlog-monitor"));
    format.arg0(LocalCluster::PROGRAM_NAME);
    format.args(["format", "--cluster-id", "bW9uaXRvci10ZXN0LWxhZw", "-c"]);
    let output = format.arg(&file).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let config = BrokerConfig::load(Some(("test", &text)), &[]).unwrap();
    Broker::start(config, StopSignal::new()).unwrap()
}

#[tokio::test]
#[allow(
    clippy::await_holding_lock,
    reason = "only the proxy's threads wait for the gate"
)]
async fn a_scram_user_that_one_broker_does_not_know_yet_is_not_replaced() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let [current, lagging, controller, proxy] =
        [9091, 9092, 9093, 9094].map(|port| format!("{}:{port}", host()));
    let gate = Arc::new(RwLock::new(()));
    start_proxy(&proxy, controller.clone(), gate.clone());
    let first = format!(
        "process.roles=broker,controller\ncontroller.quorum.voters=1@{controller}\n\
         listeners=PLAINTEXT://{current},CONTROLLER://{controller}"
    );
    let second = format!(
        "process.roles=broker\ncontroller.quorum.voters=1@{proxy}\nlisteners=PLAINTEXT://{lagging}"
    );
    let first = start_node(directory.path(), 1, &first);
    let second = start_node(directory.path(), 2, &second);
    let cluster = ClusterConfig::new("test", &lagging);
    let site = Site::start_with(|config| {
        config.clusters = vec![cluster];
        // A poll behind the closed gate would block the connection with its call to the controller.
        config.interval_seconds = 300.0;
    })
    .await;
    let admin = site.admin().await;
    admin
        .json_when("/clusters/test", |it| it["totals"]["brokers_up"] == 2)
        .await;

    let closed = gate.write().unwrap();
    with_client_of(&current, |client| async move {
        let admin = Admin::new(&client);
        let set = admin.set_scram_credential("alice", ScramMechanism::Sha256, "first secret", 4096);
        set.await.unwrap();
        for _ in 0..6000 {
            if !admin.describe_scram_users(None).await.unwrap().is_empty() {
                return;
            }
            client
                .reactor()
                .sleep(std::time::Duration::from_millis(10))
                .await;
        }
        panic!("the current broker does not list the user");
    });
    with_client_of(&lagging, |client| async move {
        assert!(
            Admin::new(&client)
                .describe_scram_users(None)
                .await
                .unwrap()
                .is_empty()
        );
    });
    let form = [
        ("name", "alice"),
        ("password", "other secret"),
        ("mechanisms", "SCRAM-SHA-256"),
    ];
    let (status, body) = admin
        .try_change("/clusters/test/security/users", &form)
        .await;
    drop(closed);
    assert_eq!(status, 409, "{body}");
    second.stop().unwrap();
    first.stop().unwrap();
}
