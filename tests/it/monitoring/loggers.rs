//! Broker loggers: the log levels of a running process.

use std::fs::{self, File};
use std::path::Path;

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use nix::sys::signal::Signal;

use crate::broker::directory;
use crate::config::apis::{DELETE, NODE, SET, alter, set, value};
use crate::process::{BrokerProcess, command};
use crate::topics::text;
use crate::wire::Wire;

const LOGGERS: (i8, &str) = (8, NODE);
const INVALID_CONFIG: i16 = 40;
const INVALID_REQUEST: i16 = 42;

fn level(wire: &mut Wire, logger: &str) -> String {
    value(wire, LOGGERS, logger).0.unwrap()
}

#[test]
fn a_level_decides_what_is_logged() {
    let root = directory();
    let log = root.path().join("log");
    let (start, output) = (command(&root.path().join("data"), &[]), File::create(&log));
    let mut broker = BrokerProcess::spawn(start, "error,ringlog::log=info", output.unwrap().into());
    // The broker logs a warning before it closes a connection with an invalid frame size.
    let provoke_warning = |size: i32| {
        let mut wire = broker.connect();
        wire.write(&size.to_be_bytes());
        assert_eq!(wire.read_size(), None);
    };
    let wire = &mut broker.connect();
    provoke_warning(-1);
    set(wire, LOGGERS, "root", "WARN");
    provoke_warning(-2);
    assert_eq!(level(wire, "ringlog.log.cleaner"), "INFO");
    set(wire, LOGGERS, "ringlog.server", "FATAL");
    provoke_warning(-3);
    assert_eq!(level(wire, "ringlog.server.handlers"), "FATAL");
    assert_eq!(level(wire, "ringlog.shard"), "WARN");
    assert_eq!(alter(wire, LOGGERS, ("ringlog.server", DELETE, None)).0, 0);
    provoke_warning(-4);
    set(wire, LOGGERS, "root", "ERROR");
    provoke_warning(-5);
    broker.signal(Signal::SIGTERM);
    assert!(broker.wait().success());
    let logged = fs::read_to_string(&log).unwrap();
    let is_logged = |size: &i32| logged.contains(&format!("frame size {size} "));
    assert_eq!(Vec::from_iter((-5..0).filter(is_logged)), [-4, -2]);
}

#[test]
fn loggers_are_modules_and_invalid_changes_are_rejected() {
    let root = directory();
    let broker = BrokerProcess::start(root.path(), &[]);
    let wire = &mut broker.connect();
    let resource = DescribeConfigsResource::default()
        .with_resource_type(LOGGERS.0)
        .with_resource_name(text(NODE));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let before = wire.call(4, &request);
    for logger in &before.results[0].configs[1..] {
        let path = logger.name.replace('.', "/").replacen("ringlog", ".", 1);
        // A target omits the shard's kernel, and a crate that only groups modules.
        let in_kernel = path.replacen("shard/", "shard/kernel/", 1);
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let crates = source.read_dir().unwrap().map(|it| it.unwrap().path());
        let mut parents = crates.chain([source.clone()]);
        let is_module = parents.any(|it| it.join(&path).is_dir() || it.join(&in_kernel).is_dir());
        assert!(is_module, "{path}");
    }
    for (node, operation, expected) in [
        (NODE, ("kafka.server", SET, Some("TRACE")), INVALID_CONFIG),
        (NODE, ("root", SET, Some("trace,x=off")), INVALID_CONFIG),
        (NODE, ("root", SET, None), INVALID_REQUEST),
        (NODE, ("root", DELETE, None), INVALID_REQUEST),
        ("2", ("root", SET, Some("TRACE")), INVALID_REQUEST),
    ] {
        let (code, message) = alter(wire, (LOGGERS.0, node), operation);
        assert_eq!(code, expected, "{message:?}");
    }
    assert_eq!(wire.call(4, &request), before);
}
