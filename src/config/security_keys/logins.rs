//! Takes the SASL users and logins of a broker from a JAAS file.
//!
//! As in Kafka, `listener.name.<listener>.<mechanism>.sasl.jaas.config` overrides the section
//! `<listener>.KafkaServer`, which overrides `KafkaServer`. A `sasl.jaas.config` without a
//! mechanism, which Kafka ignores, comes last.

use std::collections::BTreeSet;

use super::{enabled_mechanisms, properties_of, protocol_of, used_listeners};
use crate::cluster::ClusterConfig;
use crate::jaas::{self, JaasFile, JavaOptions, LoginModule};
use crate::{Host, Secret, SecurityProtocol, Settings};

pub(crate) const INTER_BROKER_MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";
pub(crate) const CONTROLLER_MECHANISM: &str = "sasl.mechanism.controller.protocol";

/// The part of a JAAS file for one mechanism of one listener.
#[derive(Clone, Debug)]
pub(crate) struct FileLogin {
    pub(crate) listener: String,
    /// `<mechanism>.sasl.jaas.config`
    pub(crate) key: String,
    pub(crate) entry: Secret,
    /// The section and its file, for messages.
    pub(crate) section: String,
}

/// A mechanism of a listener that has no `sasl.jaas.config` of its own.
struct Need {
    listener: String,
    key: String,
    module: LoginModule,
    /// GSSAPI on the controller listener may be only the default of a node that does not use it. So
    /// a fault of the file is a warning, and a node that does use it fails for lack of a keytab.
    may_be_unused: bool,
}

/// Adds the entries of `bitnami_file`, or else of the file in `KAFKA_OPTS`. That file is read only
/// if a mechanism needs it.
pub(crate) fn add_from_file(
    settings: &mut Settings,
    host: Host<'_>,
    bitnami_file: Option<JaasFile>,
) -> Result<(), String> {
    let needs = needs(settings);
    let is_replaced = needs.is_empty() || bitnami_file.is_some();
    if is_replaced
        && host.variables_are_settings
        && JavaOptions::of(host.variables).names_jaas_file()
    {
        settings.warn(format!(
            "environment variable {} has no effect: no listener takes its SASL settings from the \
             JAAS file that it names",
            jaas::VARIABLE
        ));
    }
    let file = if is_replaced {
        bitnami_file
    } else {
        match JaasFile::from_java_options(host) {
            Err(reason) if needs.iter().all(|need| need.may_be_unused) => {
                settings.warn(reason);
                None
            }
            file => file?,
        }
    };
    let Some(file) = file else {
        return Ok(());
    };
    let mut warnings = BTreeSet::new();
    warnings.extend(file.misspelled_sections().map(|section| {
        let name = &file.name;
        format!("{name}: section {section} has no effect; write the listener in lowercase")
    }));
    let mut logins = Vec::new();
    for need in needs {
        let section = match file.server_section(&need.listener, need.module) {
            Err(reason) if need.may_be_unused => {
                warnings.insert(reason);
                continue;
            }
            section => section?,
        };
        let Some(section) = section else {
            let (name, listener) = (&file.name, &need.listener);
            warnings.insert(format!(
                "{name} has no KafkaServer section for listener {listener}"
            ));
            continue;
        };
        logins.push(FileLogin {
            listener: need.listener,
            key: need.key,
            entry: Secret::new(section.entry(need.module)),
            section: section.name,
        });
    }
    settings.set_file_logins(logins);
    warnings.into_iter().for_each(|text| settings.warn(text));
    Ok(())
}

fn needs(settings: &Settings) -> Vec<Need> {
    let controller = ClusterConfig::of(settings).controller_listener_name;
    let mut needs = Vec::new();
    for listener in used_listeners(settings) {
        if !protocol_of(settings, &listener).is_some_and(SecurityProtocol::has_sasl) {
            continue;
        }
        let mut mechanisms = enabled_mechanisms(settings, &listener);
        // A broker logs in to the controllers without opening their listener.
        let is_controller = listener.eq_ignore_ascii_case(&controller);
        if is_controller {
            mechanisms.push(settings.text(CONTROLLER_MECHANISM).to_owned());
        }
        let properties = properties_of(settings, &listener);
        let mechanisms = mechanisms.iter().map(|it| it.to_ascii_lowercase());
        for mechanism in mechanisms.collect::<BTreeSet<_>>() {
            let key = format!("{mechanism}.{}", jaas::KEY);
            if let Some(module) = LoginModule::of_mechanism(&mechanism)
                && properties.get(&key).is_none()
            {
                let listener = listener.clone();
                needs.push(Need {
                    listener,
                    key,
                    module,
                    may_be_unused: is_controller && module == LoginModule::Kerberos,
                });
            }
        }
    }
    needs
}
