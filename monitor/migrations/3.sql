-- The formats that users have chosen for topics, such as `int64` or `protobuf:shop.Order`.
CREATE TABLE IF NOT EXISTS monitor_topic_formats (
    cluster VARCHAR(64) NOT NULL,
    topic VARCHAR(255) NOT NULL,
    key_format $TEXT NOT NULL,
    value_format $TEXT NOT NULL,
    PRIMARY KEY (cluster, topic)
) $OPTIONS;
