//! Tests of the settings of tiered storage.

use std::sync::Arc;
use std::time::Duration;

use super::store::has_store;
use super::*;
use crate::{BrokerConfig, BrokerLevel, DynamicBrokerConfig, Overrides, TopicConfig};

const ENABLE: &str = "remote.log.storage.system.enable=true";
const URL: &str = "remote.log.storage.url=s3://bucket/a/b/";
const DIRECTORY: &str = "orders.AQEBAQEBAQEBAQEBAQEBAQ";

fn load(lines: &[&str]) -> Result<BrokerConfig, String> {
    let loaded = BrokerConfig::load(Some(("f", &lines.join("\n"))), &[]);
    loaded.map_err(|errors| errors.to_string())
}

fn with_store(more: &[&str]) -> Result<BrokerConfig, String> {
    load(&[&[ENABLE, URL], more].concat())
}

/// Parses `key=value` pairs that are separated by spaces.
fn overrides(text: &str) -> Overrides {
    let pairs = text
        .split_whitespace()
        .map(|it| it.split_once('=').unwrap());
    pairs.map(|(k, v)| (k.to_owned(), v.to_owned())).collect()
}

fn topic(broker: &[&str], text: &str) -> TopicConfig {
    let (topic, ignored) =
        TopicConfig::resolve_stored(&load(broker).unwrap().settings, &overrides(text));
    assert!(ignored.is_empty(), "{ignored:?}");
    topic
}

#[test]
fn every_key_of_the_store_reaches_its_field() {
    assert_eq!(load(&[]).unwrap().store_settings(), None);
    let config = with_store(&[
        "remote.log.storage.s3.endpoint=http://127.0.0.1:1",
        "remote.log.storage.s3.region=r-1",
        "remote.log.storage.s3.path.style.access=false",
        "remote.log.storage.s3.access.key.id=id",
        "remote.log.storage.s3.secret.access.key=secret",
        "remote.log.storage.s3.ca.location=/ca.pem",
        "remote.log.storage.s3.instance.role.enable=true",
        "remote.log.storage.s3.sse.type=aws:kms",
        "remote.log.storage.s3.sse.kms.key.id=alias/k",
        "remote.log.storage.s3.storage.class=GLACIER_IR",
        "remote.log.storage.s3.checksum.enable=false",
        "remote.log.storage.request.timeout.ms=7",
        "remote.log.reader.threads=2",
        "remote.log.manager.copier.thread.pool.size=3",
        "remote.log.manager.expiration.thread.pool.size=100000",
    ]);
    let expected = StoreSettings {
        location: StoreLocation::S3 {
            bucket: "bucket".to_owned(),
            prefix: "a/b".to_owned(),
        },
        endpoint: Some("http://127.0.0.1:1".to_owned()),
        region: Some("r-1".to_owned()),
        path_style: Some(false),
        access_key_id: Some("id".to_owned()),
        secret_access_key: Some("secret".to_owned()),
        ca_file: Some("/ca.pem".into()),
        uses_instance_role: true,
        encryption: Some("aws:kms".to_owned()),
        kms_key_id: Some("alias/k".to_owned()),
        storage_class: Some("GLACIER_IR".to_owned()),
        sends_checksum: false,
        request_timeout: Duration::from_millis(7),
        reader_threads: 2,
        copier_threads: 3,
        metadata_threads: 256,
    };
    let config = config.unwrap();
    assert_eq!(config.store_settings(), Some(expected));
    assert_eq!(config.settings.warnings(), [""; 0]);
}

#[test]
fn unusable_upload_settings_are_rejected() {
    for (setting, expected) in [
        ("sse.type=kms", "aws:kms"),
        ("sse.kms.key.id=k", "does not select KMS"),
        ("storage.class=Glacier", "archived"),
        ("storage.class=STANDARD # hot", "only letters"),
    ] {
        let error = with_store(&[&format!("remote.log.storage.s3.{setting}")]).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn every_key_of_uploads_and_downloads_reaches_its_field() {
    let default = RemoteSettings::of(&load(&[]).unwrap().settings);
    assert_eq!((default.copy_rate, default.fetch_rate), (None, None));
    let config = with_store(&[
        "remote.log.manager.task.interval.ms=1",
        "remote.log.manager.task.retry.backoff.ms=2",
        "remote.log.manager.task.retry.backoff.max.ms=3",
        "remote.log.manager.orphan.scan.interval.ms=4",
        "remote.log.manager.copy.max.bytes.per.second=5",
        "remote.log.manager.fetch.max.bytes.per.second=6",
        "remote.list.offsets.request.timeout.ms=7",
        "remote.log.read.memory.bytes=2000000",
        "remote.log.manager.copier.thread.pool.size=9",
    ]);
    let expected = RemoteSettings {
        task_interval: Duration::from_millis(1),
        retry_backoff: Duration::from_millis(2),
        retry_backoff_max: Duration::from_millis(3),
        orphan_scan_interval: Duration::from_millis(4),
        copy_rate: Some(5),
        fetch_rate: Some(6),
        lookup_timeout: Duration::from_millis(7),
        read_memory_size: 2_000_000,
        copier_threads: 9,
    };
    assert_eq!(RemoteSettings::of(&config.unwrap().settings), expected);
}

#[test]
fn valid_urls_have_one_canonical_form() {
    for (url, canonical) in [
        ("s3://bucket", "s3://bucket"),
        ("S3://my.bucket-1/", "s3://my.bucket-1"),
        ("s3://bucket/a b/c//", "s3://bucket/a b/c"),
        ("file:///srv/a@b", "file:///srv/a@b"),
        ("file://relative/dir", "file://relative/dir"),
    ] {
        assert_eq!(url.parse::<StoreLocation>().unwrap().to_string(), canonical);
    }
}

#[test]
fn a_rejected_url_or_endpoint_is_not_repeated() {
    let long = format!("url=s3://hunter2/{}", "x".repeat(513));
    for (setting, reason) in [
        ("url=s3://id:hunter2@bucket/p", "credentials"),
        ("url=s3://id:hunter2/$x@bucket", "credentials"),
        ("url=s3://id:hunter2${a:b}@bucket", "credentials"),
        ("url=s3://bucket/p?key=hunter2", "credentials"),
        ("url=file://id:hunter2@host/p", "credentials"),
        ("url=https://hunter2", "neither s3:// nor file://"),
        ("url=/hunter2", "neither s3:// nor file://"),
        ("url=file://", "names no directory"),
        ("url=s3://", "a bucket name"),
        ("url=s3://hunter2:9000/p", "a bucket name"),
        ("url=s3://Hunter2", "a bucket name"),
        ("url=s3://hunter2//p", "component"),
        ("url=s3://hunter2/a/../b", "component"),
        ("url=s3://hunter2/a\\nb", "control character"),
        (&long, "longer than 512"),
        ("s3.endpoint=https://id:hunter2@host", "credentials"),
        ("s3.endpoint=https://host/?hunter2", "credentials"),
        ("s3.endpoint=hunter2:9000", "neither http:// nor https://"),
        ("s3.endpoint=http://hunter2:99999", "port"),
        ("s3.endpoint=http://hunter2 x", "not a URL"),
        ("s3.secret.access.key=hunter2", "set both keys or neither"),
        ("s3.access.key.id=hunter2", "set both keys or neither"),
        ("s3.region=a/b", "a region has only"),
    ] {
        // Also with tiering off, because DescribeConfigs would show the value.
        let error = load(&[&format!("remote.log.storage.{setting}")]).unwrap_err();
        assert!(error.contains(reason), "{setting}: {error}");
        assert!(!error.contains("unter2"), "{error}");
    }
}

#[test]
fn credentials_are_neither_in_debug_output_nor_described() {
    let config = with_store(&[
        "remote.log.storage.s3.access.key.id=hunter1",
        "remote.log.storage.s3.secret.access.key=hunter2",
    ]);
    let config = Arc::new(config.unwrap());
    let described = DynamicBrokerConfig::new(Arc::clone(&config)).describe_broker();
    let shown = format!("{config:?} {:?} {described:?}", config.store_settings());
    assert!(shown.contains("bucket") && !shown.contains("hunter"));
}

#[test]
fn a_store_directory_must_be_outside_the_log_directories() {
    for (log_dirs, path, is_valid) in [
        ("/a,/data/log", "/data/log", false),
        ("/a,/data/log", "/data/x/../log/./store", false),
        ("data", "./data/store", false),
        ("/data/log", "/data/log-store", true),
        ("/data/log", "/data/log/../store", true),
    ] {
        let url = format!("remote.log.storage.url=file://{path}");
        let error = with_store(&[&format!("log.dirs={log_dirs}"), &url]).err();
        assert_eq!(error.is_none(), is_valid, "{path}");
        assert!(error.is_none_or(|it| it.contains("inside a log directory")));
    }
}

#[test]
fn the_switch_and_the_url_need_each_other() {
    for alone in [ENABLE, URL] {
        let config = load(&[alone]).unwrap();
        assert!(config.store_settings().is_none() && !has_store(&config.settings));
        assert!(config.settings.warnings()[0].contains("tiered storage is off"));
    }
}

#[test]
fn a_file_for_kafkas_plugins_starts_with_tiering_off() {
    let plugin = "remote.log.storage.manager.class.name=com.example.Store";
    let invalid = "remote.log.manager.task.interval.ms=";
    let config = load(&[ENABLE, plugin, invalid]).unwrap();
    assert!(config.store_settings().is_none() && !has_store(&config.settings));
    let warnings = config.settings.warnings();
    assert_eq!(warnings.len(), 3, "{warnings:?}");
    assert!(warnings.iter().all(|it| it.contains(STORE_URL)));
    assert!(warnings[2].starts_with("tiered storage is off"));

    assert!(with_store(&[plugin]).unwrap().store_settings().is_some());
    assert!(with_store(&[invalid]).unwrap_err().contains("Not a number"));
}

#[test]
fn rates_change_dynamically_and_pool_sizes_warn() {
    let started = DynamicBrokerConfig::new(Arc::new(with_store(&[]).unwrap()));
    let set =
        overrides("remote.log.manager.copy.max.bytes.per.second=5 remote.log.reader.threads=3");
    started.check(BrokerLevel::Cluster, &set).unwrap();
    let (changed, _) = started.with(Arc::new(set), Arc::default());
    assert_eq!(RemoteSettings::of(changed.settings()).copy_rate, Some(5));
    let warnings = changed.warnings_since(&started);
    assert!(matches!(&warnings[..], [one] if one.contains("remote.log.reader.threads")));
    let url = overrides("remote.log.storage.url=s3://other");
    assert!(started.check(BrokerLevel::Cluster, &url).is_err());
}

#[test]
fn a_brokers_local_retention_is_within_its_total_retention() {
    let local = "log.local.retention.ms=7200000";
    let conflict = [local, "log.retention.hours=1"];
    assert!(load(&conflict).is_ok());
    let error = with_store(&conflict).unwrap_err();
    assert!(
        error.contains("retention of `log.retention.hours`"),
        "{error}"
    );

    let started = DynamicBrokerConfig::new(Arc::new(with_store(&[local]).unwrap()));
    let set = overrides("log.retention.ms=5");
    assert!(started.check(BrokerLevel::Node, &set).is_err());
    let (stored, ignored) = started.with(Arc::default(), Arc::new(set));
    assert_eq!(stored.topic_defaults(), started.topic_defaults());
    assert_eq!(ignored.len(), 1);
}

#[test]
fn a_stored_topic_stays_tiered_whatever_the_broker_says() {
    let broker = ["log.cleanup.policy=compact,delete", "log.retention.ms=5"];
    let tiered = topic(&broker, "remote.storage.enable=true local.retention.ms=9");
    assert!(tiered.tiering.is_enabled && !tiered.cleanup_policy.compact);
    assert_eq!(tiered.tiering.local_retention, tiered.retention);
    assert!(topic(&broker, "").cleanup_policy.compact);
}

#[test]
fn local_retention_defaults_to_the_total() {
    for (text, expected) in [
        ("", None),
        ("retention.bytes=9", Some(9)),
        ("retention.bytes=9 local.retention.bytes=0", Some(0)),
        ("retention.bytes=9 local.retention.bytes=-1", Some(9)),
        ("local.retention.bytes=4", Some(4)),
        ("local.retention.bytes=4 remote.log.copy.disable=true", None),
    ] {
        assert_eq!(
            topic(&[], text).tiering.local_retention_bytes,
            expected,
            "{text}"
        );
    }
}

#[test]
fn a_segment_is_due_when_it_reaches_either_lag() {
    let lagging = "remote.copy.lag.ms=10 remote.copy.lag.bytes=20";
    let local = "remote.copy.lag.ms=-1 local.retention.ms=10 local.retention.bytes=20";
    let unlimited = "remote.copy.lag.ms=-1 retention.ms=-1";
    for (text, age_ms, newer_bytes, is_due) in [
        ("", 0, 0, true),
        ("remote.copy.lag.ms=10 remote.copy.lag.bytes=0", 0, 0, true),
        ("remote.copy.lag.ms=10", 9, u64::MAX, false),
        (lagging, 9, 19, false),
        (lagging, 10, 0, true),
        (lagging, 0, 20, true),
        (local, 9, 19, false),
        (local, 10, 0, true),
        (local, 0, 20, true),
        (unlimited, u64::MAX, u64::MAX, false),
    ] {
        let (config, age) = (topic(&[], text).tiering, Duration::from_millis(age_ms));
        assert_eq!(
            config.is_copy_due(age, newer_bytes),
            is_due,
            "{text} {age_ms}"
        );
    }
}

/// The messages are those of `LogConfig` in Kafka 4.4.0.
#[test]
fn the_limits_of_a_tiered_topic_must_agree() {
    let broker = with_store(&[]).unwrap().settings;
    let cases = [
        (
            "retention.#=9 local.retention.#=9 remote.copy.lag.#=9",
            None,
        ),
        (
            "retention.#=-1 local.retention.#=-1 remote.copy.lag.#=99",
            None,
        ),
        ("retention.#=9 remote.log.copy.disable=true", None),
        ("cleanup.policy=", None),
        (
            "retention.#=9 local.retention.#=10",
            Some(
                "Invalid value 10 for configuration local.retention.#: Value must not be more \
                 than retention.# property value: 9",
            ),
        ),
        (
            "retention.#=9 local.retention.#=-1",
            Some(
                "Invalid value -1 for configuration local.retention.#: Value must not be -1 as \
                 retention.# value is set as 9.",
            ),
        ),
        (
            "retention.#=9 remote.copy.lag.#=10",
            Some(
                "Invalid value 10 for configuration remote.copy.lag.#: Value must not exceed \
                 local.retention.# (effective value: 9)",
            ),
        ),
        (
            "retention.#=9 local.retention.#=8 remote.log.copy.disable=true",
            Some(
                "When `remote.log.copy.disable` is set to true, the `local.retention.#` and \
                 `retention.#` must be set to the identical value because there will be no more \
                 logs copied to the remote storage.",
            ),
        ),
    ];
    for (text, message) in cases {
        for unit in ["ms", "bytes"] {
            let mut configs = overrides(&text.replace('#', unit));
            assert_eq!(check_tiering(&broker, &configs, false), Ok(()));
            configs.extend(overrides("remote.storage.enable=true"));
            let expected = message.map(|it| it.replace('#', unit));
            assert_eq!(check_tiering(&broker, &configs, false).err(), expected);
        }
    }
}

#[test]
fn a_restore_source_names_one_directory_and_valid_numbers() {
    let text = format!("{DIRECTORY}:3:0,17");
    let source: RestoreSource = text.parse().unwrap();
    assert_eq!((&*source.directory, source.generation), (DIRECTORY, 3));
    assert_eq!(source.end_offsets, [0, 17]);
    assert_eq!(source.to_string(), text);
    let config = topic(&[], &format!("{RESTORED_FROM}={text}")).tiering;
    assert_eq!(config.restored_from.as_deref(), Some(&source));
    let borrowing = format!("{text}:{DIRECTORY}@2,{DIRECTORY}@3");
    let source: RestoreSource = borrowing.parse().unwrap();
    assert_eq!((source.lenders.len(), source.to_string()), (2, borrowing));
    let long = format!("{}#:1:0", "x".repeat(240));
    for (text, reason) in [
        ("", "the form"),
        ("#:1", "the form"),
        ("#:1:0:0", "the form"),
        ("#:1:0:../#@1", "Borrowed"),
        ("#:1:0:#@2", "Borrowed"),
        ("..:1:0", "directory"),
        ("orders:1:0", "directory"),
        ("../#:1:0", "directory"),
        ("/#:1:0", "directory"),
        (&long, "directory"),
        ("#:0:0", "generation"),
        ("#:18446744073709551615:0", "generation"),
        ("#:1:", "end offset"),
        ("#:1:0,-1", "end offset"),
        ("#:1:9223372036854775807", "end offset"),
    ] {
        let parsed = text.replace('#', DIRECTORY).parse::<RestoreSource>();
        assert!(parsed.unwrap_err().contains(reason), "{text}");
    }
}
