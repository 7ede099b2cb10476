//! What each parameter of a database URL means to the monitor.

use crate::store::connection::Dialect;

#[derive(Clone, Copy)]
pub(super) enum Meaning {
    User,
    Password,
    Tls(TlsSetting),
    /// sqlx supports it under this name.
    Native(&'static str),
    /// It tunes a driver, and changes neither the target nor the security of a connection.
    NoEffect,
    /// It has no effect with one of these values, and is rejected with another.
    Only(&'static [&'static str]),
    /// It is rejected with this remedy.
    Unsupported(&'static str),
}

/// The parameters that together select the TLS mode.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TlsSetting {
    Mode,
    Use,
    Require,
    Verify,
    TrustAnyCertificate,
    TrustAnyHost,
    Factory,
    Protocols,
}

const MYSQL_NO_EFFECT: &str = "allowMultiQueries autoReconnect autoReconnectForPools \
    cachePrepStmts cacheResultSetMetadata cacheServerConfiguration characterEncoding \
    characterSetResults connectionCollation connectionTimeZone connectTimeout \
    createDatabaseIfNotExist defaultFetchSize elideSetAutoCommits failOverReadOnly \
    forceConnectionTimeZoneToSession initialTimeout maintainTimeStats maxReconnects \
    noAccessToProcedureBodies nullCatalogMeansCurrent nullDatabaseMeansCurrent \
    nullNamePatternMatchesAll permitMysqlScheme prepStmtCacheSize prepStmtCacheSqlLimit \
    rewriteBatchedStatements serverTimezone socketTimeout tcpKeepAlive tcpNoDelay tinyInt1isBit \
    transformedBitIsBoolean useAffectedRows useCompression useCursorFetch useInformationSchema \
    useJDBCCompliantTimezoneShift useLegacyDatetimeCode useLocalSessionState \
    useOldAliasMetadataBehavior useServerPrepStmts useTimezone useUnicode zeroDateTimeBehavior";

const POSTGRES_NO_EFFECT: &str = "assumeMinServerVersion binaryTransfer characterEncoding \
    client_encoding connectTimeout defaultRowFetchSize keepalives keepalives_count keepalives_idle \
    keepalives_interval loggerLevel loginTimeout preferQueryMode preparedStatementCacheQueries \
    prepareThreshold reWriteBatchedInserts serverTimezone socketTimeout stringtype \
    target_session_attrs targetServerType tcpKeepAlive tcpNoDelay useUnicode";

const SQLITE_NO_EFFECT: &str = "busy_timeout cache cache_size date_class date_precision \
    date_string_format foreign_keys journal_mode shared_cache synchronous temp_store \
    transaction_mode";

/// Looks up a name, in any case and with or without `-` and `_`.
pub(super) fn meaning(dialect: Dialect, name: &str) -> Option<Meaning> {
    let name = normalized(name);
    let (own, no_effect) = match dialect {
        Dialect::Sqlite => (sqlite(&name), SQLITE_NO_EFFECT),
        Dialect::MySql => (mysql(&name).or(server(&name)), MYSQL_NO_EFFECT),
        Dialect::Postgres => (postgres(&name).or(server(&name)), POSTGRES_NO_EFFECT),
    };
    let is_listed = || no_effect.split(' ').any(|it| normalized(it) == name);
    own.or_else(|| is_listed().then_some(Meaning::NoEffect))
}

pub(super) fn normalized(name: &str) -> String {
    name.replace(['-', '_'], "").to_ascii_lowercase()
}

fn sqlite(name: &str) -> Option<Meaning> {
    Some(match name {
        "mode" => Meaning::Only(&["rwc", "rw"]),
        "password" | "key" => Meaning::Unsupported("SQLite files are not encrypted"),
        _ => return None,
    })
}

fn server(name: &str) -> Option<Meaning> {
    Some(match name {
        "user" | "username" => Meaning::User,
        "password" => Meaning::Password,
        "sslmode" => Meaning::Tls(TlsSetting::Mode),
        "ssl" | "usessl" => Meaning::Tls(TlsSetting::Use),
        "sslca" | "sslrootcert" => Meaning::Native("ssl-ca"),
        "sslcert" => Meaning::Native("ssl-cert"),
        "sslkey" => Meaning::Native("ssl-key"),
        "statementcachecapacity" => Meaning::Native("statement-cache-capacity"),
        _ => return None,
    })
}

/// Covers MySQL Connector/J and MariaDB Connector/J.
fn mysql(name: &str) -> Option<Meaning> {
    Some(match name {
        "requiressl" => Meaning::Tls(TlsSetting::Require),
        "verifyservercertificate" => Meaning::Tls(TlsSetting::Verify),
        "trustservercertificate" => Meaning::Tls(TlsSetting::TrustAnyCertificate),
        "disablesslhostnameverification" => Meaning::Tls(TlsSetting::TrustAnyHost),
        "enabledtlsprotocols" | "tlsversions" | "enabledsslprotocolsuites" => {
            Meaning::Tls(TlsSetting::Protocols)
        }
        "serversslcert" => Meaning::Native("ssl-ca"),
        "charset" => Meaning::Native("charset"),
        "collation" => Meaning::Native("collation"),
        "socket" | "localsocket" => Meaning::Native("socket"),
        "timezone" => Meaning::Native("timezone"),
        "tlssniservername" => Meaning::Native("tls-sni-servername"),
        // Without TLS, sqlx always asks the server for its key.
        "allowpublickeyretrieval" => Meaning::Only(&["true"]),
        "allowloadlocalinfile" | "allowurlinlocalinfile" | "autodeserialize" => {
            Meaning::Only(&["false"])
        }
        _ if name.starts_with("trustcertificatekeystore") || name.starts_with("truststore") => {
            Meaning::Unsupported("export the CA with `keytool -exportcert -rfc`; set ssl-ca=FILE")
        }
        _ if name.starts_with("clientcertificatekeystore") || name.starts_with("keystore") => {
            Meaning::Unsupported("set ssl-cert=FILE and ssl-key=FILE to PEM files")
        }
        _ => return None,
    })
}

/// Covers libpq and the PostgreSQL JDBC driver.
fn postgres(name: &str) -> Option<Meaning> {
    Some(match name {
        "sslfactory" => Meaning::Tls(TlsSetting::Factory),
        "host" => Meaning::Native("host"),
        "hostaddr" => Meaning::Native("hostaddr"),
        "port" => Meaning::Native("port"),
        "dbname" => Meaning::Native("dbname"),
        "options" => Meaning::Native("options"),
        "applicationname" => Meaning::Native("application_name"),
        "currentschema" => Meaning::Native("options[search_path]"),
        "channelbinding" | "gssencmode" => Meaning::Only(&["disable", "prefer"]),
        "sslpassword" => Meaning::Unsupported("set sslkey=FILE to an unencrypted PEM key"),
        _ => return None,
    })
}
