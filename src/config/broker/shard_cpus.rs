//! `shard.cpus`: the CPUs that shards are pinned to.

use crate::error::ConfigErrors;
use crate::settings::Settings;

const KEY: &str = "shard.cpus";

/// The highest CPU number that fits a `cpu_set_t`.
const CPU_MAX: usize = 1023;

/// A value of `shard.cpus`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShardCpus {
    /// Pin only if there is exactly one shard for each CPU in the affinity mask.
    Auto,
    /// Never pin.
    Unpinned,
    /// Pin the shards to these CPUs, in order. Not empty, and without duplicates.
    List(Vec<usize>),
}

impl Settings {
    /// Parses `shard.cpus`.
    #[doc(hidden)]
    pub fn shard_cpus(&self) -> Result<ShardCpus, ConfigErrors> {
        let advice = "use `auto`, `none` or a list such as `2-5,8`";
        parse(self.text(KEY)).map_err(|reason| self.mistake(KEY, reason, advice))
    }
}

/// The error does not quote `text`, which may come from a config provider.
fn parse(text: &str) -> Result<ShardCpus, String> {
    if text.is_empty() || text.eq_ignore_ascii_case("auto") {
        return Ok(ShardCpus::Auto);
    }
    if text.eq_ignore_ascii_case("none") {
        return Ok(ShardCpus::Unpinned);
    }
    let mut cpus = Vec::new();
    for entry in text.split(',').map(str::trim) {
        let (first, last) = entry.split_once('-').unwrap_or((entry, entry));
        let range = match (first.trim().parse::<usize>(), last.trim().parse::<usize>()) {
            (Ok(first), Ok(last)) if first <= last && last <= CPU_MAX => first..=last,
            _ => {
                return Err(format!(
                    "each entry must be a CPU number or an ascending range from 0 to {CPU_MAX}"
                ));
            }
        };
        for cpu in range {
            if cpus.contains(&cpu) {
                return Err(format!("CPU {cpu} is listed twice"));
            }
            cpus.push(cpu);
        }
    }
    Ok(ShardCpus::List(cpus))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BrokerConfig;

    #[test]
    fn words_and_lists_are_parsed() {
        for (text, cpus) in [
            ("", ShardCpus::Auto),
            ("auto", ShardCpus::Auto),
            ("None", ShardCpus::Unpinned),
            ("0", ShardCpus::List(vec![0])),
            ("8, 2 - 4,1023", ShardCpus::List(vec![8, 2, 3, 4, 1023])),
        ] {
            assert_eq!(parse(text), Ok(cpus), "{text}");
        }
    }

    #[test]
    fn invalid_lists_are_rejected_when_the_configuration_is_loaded() {
        for text in ["off", "1,", "-1", "3-1", "1024", "0-99999999999", "0-2,1"] {
            let error = BrokerConfig::load(None, &[format!("{KEY}={text}")]).unwrap_err();
            assert!(error.to_string().contains(KEY), "{text}: {error}");
        }
    }
}
