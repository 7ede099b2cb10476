use std::time::Duration;

use ringlog_protocol::batch::Codec;

use super::*;
use crate::client::{Isolation, OffsetReset};

fn from_file(text: &str) -> ClientProperties {
    let mut properties = ClientProperties::default();
    properties
        .add_file("c.properties", text.as_bytes())
        .unwrap();
    properties
}

fn producer(text: &str) -> ProducerOptions {
    let options = from_file(text).producer_options(ProducerOptions::default());
    options.unwrap()
}

fn error(properties: &ClientProperties) -> String {
    properties.check().unwrap_err().to_string()
}

#[test]
fn every_supported_property_is_validated() {
    // Any text is a valid client ID or transactional ID.
    let free_text = ["client.id", "transactional.id"];
    for key in names::SUPPORTED
        .iter()
        .filter(|key| !free_text.contains(key))
    {
        let message = error(&from_file(&format!("\n{key}=?")));
        assert!(
            message.starts_with(&format!("c.properties:2: {key}=?: ")),
            "{message}"
        );
    }
}

#[test]
fn connection_properties_apply_by_role() {
    let properties = from_file(
        "bootstrap.servers=a:1, b:2\nclient.id=me\nrequest.timeout.ms=1\n\
         socket.connection.setup.timeout.ms=2\nretry.backoff.ms=3\nretry.backoff.max.ms=4\n\
         reconnect.backoff.ms=5\nreconnect.backoff.max.ms=6\nmetadata.max.age.ms=7\n\
         max.block.ms=8\ndefault.api.timeout.ms=9s\nallow.auto.create.topics=FALSE\n\
         max.in.flight.requests.per.connection=2",
    );
    assert_eq!(properties.check().unwrap(), [""; 0]);
    let options = |role| {
        properties
            .client_options(role, ClientOptions::default())
            .unwrap()
    };
    let producer = options(ClientRole::Producer);
    assert_eq!(producer.bootstrap_servers, ["a:1", "b:2"]);
    assert_eq!(
        (producer.client_id.as_str(), producer.in_flight_max),
        ("me", 2)
    );
    let times = [
        producer.request_timeout,
        producer.connect_timeout,
        producer.retry_backoff,
        producer.retry_backoff_max,
        producer.reconnect_backoff,
        producer.reconnect_backoff_max,
        producer.metadata_max_age,
        producer.api_timeout,
    ];
    assert_eq!(times.map(|time| time.as_millis()), [1, 2, 3, 4, 5, 6, 7, 8]);
    let (admin, consumer) = (options(ClientRole::Admin), options(ClientRole::Consumer));
    assert_eq!((admin.api_timeout.as_secs(), admin.in_flight_max), (9, 5));
    assert!(admin.allow_auto_create_topics && !consumer.allow_auto_create_topics);
}

#[test]
fn producer_properties_apply() {
    let options = producer(
        "batch.size=0\nbuffer.memory=7\nmax.request.size=8\nlinger.ms=9\ncompression.type=zstd\n\
         compression.zstd.level=-1\ncompression.gzip.level=9\n\
         delivery.timeout.ms=9223372036854775807",
    );
    let sizes = (
        options.batch_size,
        options.buffer_memory,
        options.request_size_max,
    );
    assert_eq!(
        (sizes, options.linger),
        ((1, 7, 8), Duration::from_millis(9))
    );
    assert_eq!(
        (options.compression.codec, options.compression.level),
        (Codec::Zstd, Some(-1))
    );
    assert_eq!(options.delivery_timeout.as_secs() / 86_400, 3650);
    let gzip = producer("compression.codec=gzip\ncompression.gzip.level=-1").compression;
    assert_eq!((gzip.codec, gzip.level), (Codec::Gzip, None));
    let lz4 = producer("compression.type=lz4\ncompression.lz4.level=17").compression;
    assert_eq!((lz4.codec, lz4.level), (Codec::Lz4, Some(17)));
}

#[test]
fn java_classes_are_reported_as_having_no_effect() {
    let properties =
        from_file("partitioner.class=com.example.P\ninterceptor.classes=com.example.I");
    let warnings = properties.check().unwrap();
    assert!(warnings[0].ends_with(": interceptor.classes, partitioner.class"));
}

#[test]
fn weaker_acks_disable_idempotence_unless_it_is_requested() {
    assert!(producer("acks=-1").is_idempotent);
    assert!(!producer("acks=1").is_idempotent);
    assert!(producer("acks=1\nenable.idempotence=true").is_idempotent);
}

#[test]
fn carriage_returns_end_a_comment() {
    assert_eq!(producer("# comment\racks=1\r").acks, Acks::Leader);
}

#[test]
fn consumer_properties_apply() {
    let properties = from_file(
        "fetch.min.bytes=1\nfetch.max.bytes=2\nmax.partition.fetch.bytes=3\nfetch.max.wait.ms=4\n\
         check.crcs=false\nisolation.level=read_committed\nauto.offset.reset=by_duration:PT1M",
    );
    let options = properties.fetch_options(FetchOptions::default()).unwrap();
    assert_eq!(
        (
            options.min_bytes,
            options.max_bytes,
            options.partition_max_bytes
        ),
        (1, 2, 3)
    );
    assert_eq!(
        (options.max_wait.as_millis(), options.check_crcs),
        (4, false)
    );
    assert_eq!(options.isolation, Isolation::ReadCommitted);
    assert_eq!(options.reset, OffsetReset::Nearest);
    assert_eq!(
        properties.start_offset(61_000),
        Some(StartOffset::Timestamp(1000))
    );
}

#[test]
fn group_properties_reach_the_consumer_options() {
    use crate::client::{Assignor, AutoOffsetReset, GroupProtocol};

    let properties = from_file(
        "group.id=g\ngroup.instance.id=i\ngroup.protocol=CONSUMER\ngroup.remote.assignor=range\n\
         session.timeout.ms=1\nheartbeat.interval.ms=2\nmax.poll.interval.ms=3\n\
         auto.commit.interval.ms=4\nmax.poll.records=5\nfetch.min.bytes=6\n\
         enable.auto.commit=false\nexclude.internal.topics=false\n\
         auto.offset.reset=by_duration:PT1M\npartition.assignment.strategy=sticky, \
         org.apache.kafka.clients.consumer.RoundRobinAssignor",
    );
    assert!(properties.check().unwrap().is_empty());
    let options = properties.consumer_options(ConsumerOptions::default());
    let options = options.unwrap();
    let names = [
        options.group_id,
        options.group_instance_id,
        options.remote_assignor,
    ];
    assert_eq!(names.map(Option::unwrap), ["g", "i", "range"]);
    let times = [
        options.session_timeout,
        options.heartbeat_interval,
        options.max_poll_interval,
        options.auto_commit_interval,
    ];
    assert_eq!(times.map(|time| time.as_millis()), [1, 2, 3, 4]);
    assert_eq!((options.max_poll_records, options.fetch.min_bytes), (5, 6));
    assert!(!options.enable_auto_commit && !options.exclude_internal_topics);
    assert_eq!(options.group_protocol, GroupProtocol::Consumer);
    assert_eq!(options.assignors, [Assignor::Sticky, Assignor::RoundRobin]);
    let minute = std::time::Duration::from_secs(60);
    assert_eq!(
        options.auto_offset_reset,
        AutoOffsetReset::ByDuration(minute)
    );
}

#[test]
fn a_custom_assignor_is_an_error_only_for_a_consumer() {
    let properties = from_file("partition.assignment.strategy=com.example.Custom");
    assert!(properties.check().is_ok());
    let options = properties.consumer_options(ConsumerOptions::default());
    let message = options.unwrap_err().to_string();
    assert!(message.contains("Custom: expected range,"), "{message}");
}

#[test]
fn a_secure_protocol_never_falls_back_to_plaintext() {
    for protocol in ["SSL", "sasl_ssl", "SASL_PLAINTEXT"] {
        let mut properties = from_file(&format!("security.protocol={protocol}"));
        assert_eq!(properties.check().unwrap(), [""; 0]);
        let options = properties.client_options(ClientRole::Admin, ClientOptions::default());
        assert!(options.is_err());
        properties
            .add_assignment("-X", "security.protocol=plaintext")
            .unwrap();
        assert_eq!(properties.check().unwrap(), [""; 0]);
    }
    for key in [
        "security.protocl",
        "SECURITY_PROTOCOL",
        "producer.security.protocol",
    ] {
        let properties = from_file(&format!("{key}=SSL"));
        assert!(properties.security().is_err());
        let message = error(&properties);
        assert!(
            message.ends_with("did you mean `security.protocol`?"),
            "{message}"
        );
    }
}

#[test]
fn security_properties_that_the_protocol_does_not_use_are_reported() {
    let mut properties = from_file(
        "security.protocol=sasl_plaintext\nsasl.mechanisms=PLAIN\nsasl.username=alice\n\
         sasl.password=secret\nsasl.pasword=secret\nssl.ca.location=ca.pem",
    );
    let warning = "these client properties have no effect in this client: sasl.pasword, \
                   ssl.ca.location";
    assert_eq!(properties.check().unwrap(), [warning]);
    assert_eq!(properties.security().unwrap().mechanism(), Some("PLAIN"));
    let original = properties.clone();
    properties.set("-X", "sasl.mechanism", "SCRAM-SHA-256");
    let options = properties.connection_options(ClientRole::Admin, ClientOptions::default());
    assert_eq!(options.unwrap().1.mechanism(), Some("SCRAM-SHA-256"));
    assert_eq!(original.security().unwrap().mechanism(), Some("PLAIN"));
}

#[test]
fn producer_options_do_not_silently_drop_a_transactional_id() {
    let properties = from_file("transactional.id=t");
    assert!(properties.check().is_ok());
    assert!(
        properties
            .producer_options(ProducerOptions::default())
            .is_err()
    );
}

#[test]
fn unknown_keys_warn_in_files_and_fail_on_the_command_line() {
    let mut properties = from_file("lingr.ms=5\nclient.rack=r\nssl.key.password=secret");
    let warnings = [
        "c.properties:1: unknown client property `lingr.ms` is ignored; did you mean `linger.ms`?",
        "these client properties have no effect in this client: client.rack, ssl.key.password",
    ];
    assert_eq!(properties.check().unwrap(), warnings);
    assert!(!format!("{properties:?}").contains("secret"));
    assert!(properties.add_assignment("-X", "acks").is_err());
    properties.add_assignment("-X", "ack=1").unwrap();
    assert_eq!(
        error(&properties),
        "-X: unknown client property `ack`; did you mean `acks`?"
    );
}

#[test]
fn warnings_hide_the_lines_of_a_private_key_without_backslashes() {
    let properties = from_file(
        "security.protocol=SSL\nssl.keystore.key=-----BEGIN PRIVATE KEY-----\nMIGH+hunter2/AgEA\n\
         hunter2==\n-----END PRIVATE KEY-----\nsome.other.key=1",
    );
    let warnings = properties.check().unwrap().join("\n");
    assert!(!warnings.contains("hunter2"), "{warnings}");
    assert!(warnings.contains("c.properties:3: "), "{warnings}");
    assert!(warnings.contains("`some.other.key`"), "{warnings}");
}

#[test]
fn a_secure_looking_address_prefix_is_reported() {
    let warnings = from_file("bootstrap.servers=SASL_SSL://a:1")
        .check()
        .unwrap();
    assert!(
        warnings[0].ends_with("the connection is plaintext"),
        "{warnings:?}"
    );
    assert!(
        from_file("bootstrap.servers=PLAINTEXT://a:1")
            .check()
            .unwrap()
            .is_empty()
    );
}

#[test]
fn librdkafkas_values_apply() {
    let options =
        producer("enable.idempotence=0\nqueue.buffering.max.ms=0.5\nmessage.timeout.ms=0");
    assert!(!options.is_idempotent);
    assert_eq!(options.linger, Duration::from_micros(500));
    assert!(options.delivery_timeout > Duration::from_secs(365 * 86_400));
    for (word, expected) in [
        ("smallest", OffsetReset::Earliest),
        ("END", OffsetReset::Latest),
        ("error", OffsetReset::Error),
    ] {
        let properties = from_file(&format!("topic.auto.offset.reset={word}"));
        let options = properties.consumer_options(ConsumerOptions::default());
        assert_eq!(options.unwrap().fetch.reset, expected);
    }
}

#[test]
fn references_resolve_whenever_their_provider_is_listed() {
    let mut secrets = tempfile::NamedTempFile::new().unwrap();
    std::io::Write::write_all(&mut secrets, b"password=hunter2\n").unwrap();
    let reference = format!("${{file:{}:password}}", secrets.path().display());
    let mut properties = from_file(&format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=x${{a:b}}\n\
         sasl.password={reference}\nssl.key.password=${{env:RINGLOG_TEST_UNSET}}"
    ));
    let message = properties.security().unwrap_err().to_string();
    assert!(
        message.contains("add it to `config.providers`"),
        "{message}"
    );
    (properties.add_assignment("-X", "config.providers=env,file")).unwrap();
    assert!(properties.security().is_ok());
    assert_eq!(properties.get("sasl.password"), Some("hunter2"));
    assert_eq!(properties.get("sasl.username"), Some("x${a:b}"));
    assert!(properties.check().unwrap()[1].contains("literally"));
    properties.set("--client-id", "client.id", &reference);
    assert_eq!(properties.get("client.id"), Some(&*reference));
    for (value, expected) in [
        (&*reference, &*reference),
        ("${env:RINGLOG_TEST_UNSET}", "is not set"),
    ] {
        (properties.add_assignment("-X", &format!("acks={value}"))).unwrap();
        let message = error(&properties);
        assert!(message.contains(expected) && !message.contains("hunter2"));
    }
}

#[test]
fn the_jaas_file_supplies_only_a_missing_login() {
    let login = |text: &str, file: &str| {
        let option = "-Djava.security.auth.login.config=/jaas.conf";
        let mut properties = from_file(&format!("sasl.mechanism=PLAIN\n{text}"));
        let added = properties.add_jaas_login_from(ringlog_config::Host {
            variables: &[("KAFKA_OPTS".to_owned(), option.into())].into(),
            variables_are_settings: false,
            read_file: &|_| Ok(file.into()),
        });
        let entry = properties.get("sasl.jaas.config").map(str::to_owned);
        added.map(|()| entry).map_err(|error| error.to_string())
    };
    let module = ringlog_config::jaas::LoginModule::Plain.class();
    let file = format!("KafkaClient {{ {module} required username=a password=b; }};");
    let sasl = "security.protocol=SASL_SSL";
    assert!(
        login(sasl, &file)
            .unwrap()
            .unwrap()
            .contains(r#""password"="b""#)
    );
    assert!(login(sasl, "").unwrap_err().contains("no KafkaClient"));
    assert_eq!(login("", "invalid"), Ok(None));
    let own = format!("{sasl}\nsasl.jaas.config=own");
    assert_eq!(login(&own, "invalid"), Ok(Some("own".to_owned())));
    let own = format!("{sasl}\nsasl.username=c\nsasl.password=d");
    assert_eq!(login(&own, "invalid"), Ok(None));
}
