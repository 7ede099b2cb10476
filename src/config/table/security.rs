//! TLS, SASL, authorization and quotas. A node without secured listeners and without an authorizer
//! ignores an invalid value of these keys.

use super::super::key::{Key, Kind, Support, Valid};

const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const NO_CLASSES: &str = "it cannot load Java classes";

const fn text(name: &'static str) -> Key {
    Key::broker(name, Kind::String)
}

const fn password(name: &'static str) -> Key {
    Key::broker(name, Kind::Password)
}

const fn at_least(name: &'static str, kind: Kind, default: &'static str, low: i64) -> Key {
    Key::broker(name, kind)
        .default(default)
        .valid(Valid::AtLeast(low))
}

const fn class(name: &'static str, built_in: &'static [&'static str]) -> Key {
    text(name).support(Support::Only(built_in, NO_CLASSES))
}

pub(crate) const TLS_KEYS: &[Key] = &[
    text("ssl.keystore.location")
        .doc("The JKS, PKCS#12 or PEM file that holds the private key and its certificate chain."),
    text("ssl.keystore.type")
        .default("JKS")
        .doc("`PEM`, `PKCS12` or `JKS`. Ringlog detects the format from the file's content."),
    password("ssl.keystore.password").doc("The password of the key store."),
    password("ssl.key.password").doc("The private key's password, if it has its own."),
    password("ssl.keystore.key").doc("The private key as PEM text, instead of a key store file."),
    password("ssl.keystore.certificate.chain")
        .doc("The certificate chain of `ssl.keystore.key` as PEM text."),
    text("ssl.truststore.location").doc(
        "The JKS, PKCS#12 or PEM file that holds the trusted certificates. Without a trust store, \
         other nodes are verified against the system's CA certificates.",
    ),
    text("ssl.truststore.type")
        .default("JKS")
        .doc("`PEM`, `PKCS12` or `JKS`. Ringlog detects the format from the file's content."),
    password("ssl.truststore.password").doc("The password of the trust store; optional for JKS."),
    password("ssl.truststore.certificates")
        .doc("The trusted certificates as PEM text, instead of a trust store file."),
    text("ssl.client.auth")
        .default("none")
        .valid(Valid::OneOf(&["required", "requested", "none"]))
        .doc(
            "Whether clients present a certificate. This needs a trust store. As in Kafka, a \
             SASL_SSL listener uses only the form with its own prefix.",
        ),
    text("ssl.principal.mapping.rules").default("DEFAULT").doc(
        "The rules that map the subject of a client certificate to a user name: a list of \
         `RULE:pattern/replacement/[LU]` and `DEFAULT`. The first match applies.",
    ),
    text("ssl.endpoint.identification.algorithm")
        .default("https")
        .doc(
            "`https` verifies the host name in the certificates of other nodes. An empty value \
             disables this check.",
        ),
    Key::broker("ssl.enabled.protocols", Kind::List)
        .default("TLSv1.2,TLSv1.3")
        .doc("The TLS versions to accept. Versions before TLSv1.2 are never accepted."),
    Key::broker("ssl.cipher.suites", Kind::List)
        .default("")
        .doc("The cipher suites to accept, by their IANA names. If empty, all supported ones."),
    at_least("ssl.reload.interval.ms", Kind::Long, "5000", 10)
        .own()
        .doc("How often the key store and trust store files are checked for changes."),
];

pub(crate) const SASL_KEYS: &[Key] = &[
    Key::broker("sasl.enabled.mechanisms", Kind::List)
        .default("GSSAPI")
        .doc(
            "The mechanisms of SASL listeners: `GSSAPI`, `PLAIN`, `SCRAM-SHA-256`, \
             `SCRAM-SHA-512` or `OAUTHBEARER`.",
        ),
    password("sasl.jaas.config").doc(
        "The login module entry of a mechanism, with the prefix \
         `listener.name.<listener>.<mechanism>.`. It holds the users of PLAIN, the keytab of \
         GSSAPI and the credentials with which this node connects to others.",
    ),
    text("sasl.mechanism.inter.broker.protocol")
        .default("GSSAPI")
        .doc("The mechanism with which brokers connect to an inter-broker listener with SASL."),
    text("sasl.mechanism.controller.protocol")
        .default("GSSAPI")
        .doc("The mechanism with which nodes connect to a controller listener with SASL."),
    at_least("sasl.server.max.receive.size", Kind::Int, "524288", 1)
        .doc("The maximum size of a request before authentication."),
    Key::broker("connections.max.reauth.ms", Kind::Long)
        .default("0")
        .doc(
            "The time after which a SASL connection must authenticate again. 0 disables this \
             limit.",
        ),
    text("sasl.kerberos.service.name").doc(
        "The first component of the Kerberos principals of other nodes. If not set, it is the JAAS \
         option `serviceName`, or else `kafka`.",
    ),
    Key::broker("sasl.kerberos.principal.to.local.rules", Kind::List)
        .default("DEFAULT")
        .doc(
            "The rules that map a Kerberos principal to a user name: a list of \
             `RULE:[count:format](filter)s/pattern/replacement/[g][/L or /U]` and `DEFAULT`. The \
             first match applies.",
        ),
    text("sasl.oauthbearer.jwks.endpoint.url")
        .doc("The URL of the JSON Web Key Set with which tokens are verified."),
    at_least(
        "sasl.oauthbearer.jwks.endpoint.refresh.ms",
        Kind::Long,
        "3600000",
        1,
    )
    .doc("How often the JSON Web Key Set is fetched."),
    text("sasl.oauthbearer.expected.issuer")
        .doc("The `iss` claim that a token must have. Required for OAUTHBEARER."),
    Key::broker("sasl.oauthbearer.expected.audience", Kind::List)
        .doc("The `aud` claims of which a token must have one. Required for OAUTHBEARER."),
    text("sasl.oauthbearer.sub.claim.name")
        .default("sub")
        .doc("The claim that holds the user name."),
    at_least("sasl.oauthbearer.clock.skew.seconds", Kind::Int, "30", 0)
        .doc("The tolerated difference between the clocks of the token issuer and the broker."),
    text("sasl.oauthbearer.token.endpoint.url")
        .doc("The URL from which this node gets its own token to connect to other nodes."),
    text("sasl.oauthbearer.client.credentials.client.id")
        .doc("The client ID that this node sends to the token endpoint."),
    password("sasl.oauthbearer.client.credentials.client.secret")
        .doc("The client secret that this node sends to the token endpoint."),
    text("sasl.oauthbearer.scope").doc("The scope that this node requests for its own token."),
    class(
        "sasl.oauthbearer.jwt.validator.class",
        &[
            "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
            "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
        ],
    )
    .doc("Optional, because tokens are always verified."),
    class(
        "sasl.server.callback.handler.class",
        &[
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
            "org.apache.kafka.common.security.oauthbearer.secured.\
             OAuthBearerValidatorCallbackHandler",
        ],
    )
    .doc("Optional, because tokens are always verified."),
    class(
        "sasl.login.callback.handler.class",
        &[
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
            "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler",
        ],
    )
    .doc("Optional, because this node always gets its token from the token endpoint."),
];

pub(crate) const TOKEN_KEYS: &[Key] = &[
    password("delegation.token.secret.key").doc(
        "Enables delegation tokens, whose secrets derive from it. Use the same long, random value \
         on every node. A change invalidates the secrets that clients hold.",
    ),
    at_least(
        "delegation.token.max.lifetime.ms",
        Kind::Long,
        "604800000",
        1,
    )
    .doc("The time after its creation beyond which a token cannot be renewed."),
    at_least("delegation.token.expiry.time.ms", Kind::Long, "86400000", 1)
        .doc("The time for which a new or renewed token is valid."),
    at_least(
        "delegation.token.expiry.check.interval.ms",
        Kind::Long,
        "3600000",
        1,
    )
    .doc("How often expired tokens are removed."),
];

pub(crate) const AUTHENTICATION_KEYS: &[Key] = &[
    text("security.inter.broker.protocol")
        .default("PLAINTEXT")
        .doc(
            "Selects the listener named after this protocol as the inter-broker listener. Use \
             either this key or `inter.broker.listener.name`.",
        ),
    at_least("authentication.timeout.ms", Kind::Long, "10000", 1)
        .own()
        .doc("The time in which a new connection must complete its TLS and SASL handshakes."),
    at_least("shard.handshakes.max", Kind::Int, "2048", 1)
        .own()
        .doc(
            "The maximum number of incomplete TLS and SASL handshakes on each shard. A further \
         connection closes the one that has gone longest without progress.",
        ),
    at_least(
        "connection.failed.authentication.delay.ms",
        Kind::Int,
        "100",
        0,
    )
    .doc("The delay before the broker reports a failed authentication and closes the connection."),
    class(
        "principal.builder.class",
        &["org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"],
    )
    .doc("Optional, because principals are always built as by Kafka's default class."),
];

pub(crate) const AUTHORIZATION_KEYS: &[Key] = &[
    class("authorizer.class.name", &[STANDARD_AUTHORIZER]).doc(
        "Enables ACLs. If not set, every client has full access, or none if the metadata has ACLs. \
         An empty value ignores them.",
    ),
    text("super.users").doc(
        "The principals that may do everything, separated by semicolons: \
         `User:admin;User:CN=broker,O=example`.",
    ),
    Key::broker("allow.everyone.if.no.acl.found", Kind::Boolean)
        .default("false")
        .doc("Whether everyone may use a resource that no ACL matches."),
    text("audit.log.file").own().doc(
        "The file to which denials and administrative changes are appended as JSON lines. If not \
         set, they go to the broker's log.",
    ),
    at_least("quota.window.num", Kind::Int, "11", 1)
        .doc("The number of windows over which a client's rate is measured for quotas."),
    at_least("quota.window.size.seconds", Kind::Int, "1", 1)
        .doc("The length of each quota window."),
];

/// Returns the keys in this file.
pub(crate) fn security_keys() -> impl Iterator<Item = &'static Key> {
    [
        TLS_KEYS,
        SASL_KEYS,
        TOKEN_KEYS,
        AUTHENTICATION_KEYS,
        AUTHORIZATION_KEYS,
    ]
    .into_iter()
    .flatten()
}

/// Returns whether `name` is one of the keys in this file.
pub(crate) fn is_security_key(name: &str) -> bool {
    security_keys().any(|key| key.name == name)
}
