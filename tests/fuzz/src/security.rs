//! SASL messages, JAAS settings, tokens, key stores and principal mapping rules.
//!
//! Input: an even byte for the SASL parsers or an odd one for the TLS parsers, then the content.

pub fn run(data: &[u8]) {
    match data.split_first() {
        Some((choice, rest)) if choice % 2 == 0 => ringlog_config::security::fuzzing::sasl(rest),
        Some((_, rest)) => ringlog_config::security::fuzzing::tls(rest),
        None => {}
    }
}
