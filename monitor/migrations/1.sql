-- Statements end with a semicolon and must be repeatable, because MySQL cannot roll back DDL.
-- $TEXT and $OPTIONS depend on the database. Times are milliseconds since the Unix epoch.

CREATE TABLE IF NOT EXISTS monitor_users (
    name VARCHAR(64) NOT NULL PRIMARY KEY,
    role VARCHAR(16) NOT NULL,
    password_hash VARCHAR(255) NOT NULL,
    created_ms BIGINT NOT NULL,
    last_login_ms BIGINT NOT NULL
) $OPTIONS;

CREATE TABLE IF NOT EXISTS monitor_sessions (
    token_hash VARCHAR(64) NOT NULL PRIMARY KEY,
    user_name VARCHAR(64) NOT NULL,
    expires_ms BIGINT NOT NULL
) $OPTIONS;

CREATE TABLE IF NOT EXISTS monitor_audit (
    id BIGINT NOT NULL PRIMARY KEY,
    time_ms BIGINT NOT NULL,
    user_name VARCHAR(64) NOT NULL,
    address VARCHAR(64) NOT NULL,
    cluster VARCHAR(64) NOT NULL,
    action VARCHAR(64) NOT NULL,
    target $TEXT NOT NULL,
    detail $TEXT NOT NULL,
    outcome VARCHAR(16) NOT NULL,
    error $TEXT NOT NULL
) $OPTIONS;

CREATE TABLE IF NOT EXISTS monitor_queries (
    user_name VARCHAR(64) NOT NULL,
    id BIGINT NOT NULL,
    time_ms BIGINT NOT NULL,
    cluster VARCHAR(64) NOT NULL,
    statement $TEXT NOT NULL,
    row_count BIGINT NOT NULL,
    duration_ms BIGINT NOT NULL,
    error $TEXT NOT NULL,
    PRIMARY KEY (user_name, id)
) $OPTIONS;

-- A row summarises `samples` values of one series from `time_s` on. `step_s` is 0 for a single
-- value, or the length of a roll-up. `series` is a hash of the cluster, the metric and the subject.
-- Charts read by the primary key. The UNIQUE constraint is the index for roll-ups and retention.
CREATE TABLE IF NOT EXISTS monitor_samples (
    step_s BIGINT NOT NULL,
    series BIGINT NOT NULL,
    time_s BIGINT NOT NULL,
    total DOUBLE PRECISION NOT NULL,
    peak DOUBLE PRECISION NOT NULL,
    samples DOUBLE PRECISION NOT NULL,
    PRIMARY KEY (step_s, series, time_s),
    UNIQUE (step_s, time_s, series)
) $OPTIONS;

-- Channels, rules and silences, with `definition` in JSON.
CREATE TABLE IF NOT EXISTS monitor_alert_settings (
    id BIGINT NOT NULL PRIMARY KEY,
    kind VARCHAR(16) NOT NULL,
    definition $TEXT NOT NULL
) $OPTIONS;

-- `resolved_ms` is 0 while the alert fires. `is_open` is 1 until its last notification has ended.
CREATE TABLE IF NOT EXISTS monitor_alerts (
    id BIGINT NOT NULL PRIMARY KEY,
    resolved_ms BIGINT NOT NULL,
    is_open BIGINT NOT NULL,
    search_text $TEXT NOT NULL,
    definition $TEXT NOT NULL
) $OPTIONS;
