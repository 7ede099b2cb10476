//! The two defaults that differ inside the container image: the working directory, and the log
//! directory of a volume that an earlier image wrote.

use std::path::Path;

use anyhow::{Result, ensure};
use ringlog_config::{BrokerConfig, Place, Source};

/// The image's volume. `packaging/image/install` creates these three paths.
pub const VOLUME: &str = "/var/lib/ringlog";
const CONFIG_FILE: &str = "/etc/ringlog/server.properties";
const DEFAULT_COMMAND: &str = "/usr/lib/ringlog/run";

fn is_in_image() -> bool {
    Path::new(DEFAULT_COMMAND).exists()
}

/// Changes from the image's working directory to its volume.
///
/// The working directory is `/`, as in Kafka's image. Ringlog's programs cannot write there, and
/// existing volumes hold the files that have relative paths, such as the monitor's database.
pub fn enter_image_volume() {
    if std::env::current_dir().is_ok_and(|it| it == Path::new("/")) && is_in_image() {
        // A user who cannot enter the volume can still run the commands that need no file.
        let _ = std::env::set_current_dir(VOLUME);
    }
}

/// Returns a warning if the broker must stay in [`VOLUME`] although `log.dir` names another
/// directory. Up to release 0.6.0, the image's file overrode `KAFKA_LOG_DIR`.
///
/// # Errors
/// Both directories hold data, so either may be the current one.
pub(super) fn reason_to_keep_volume(
    file: Option<&Path>,
    config: &BrokerConfig,
) -> Result<Option<String>> {
    let source = |key| config.settings.get(key).map(|it| &it.source);
    let Some(Source::Broker(place @ (Place::Override | Place::Environment(_)))) = source("log.dir")
    else {
        return Ok(None);
    };
    let volume = Path::new(VOLUME);
    let has_data = |path: &Path| path.join("meta.properties").exists();
    let is_volume = |path: &Path| path.canonicalize().is_ok_and(|it| it == volume);
    let applies = file == Some(Path::new(CONFIG_FILE))
        && source("log.dirs") == Some(&Source::Default)
        && is_in_image()
        && has_data(volume)
        && !config.log_dirs.iter().any(|it| is_volume(it));
    if !applies {
        return Ok(None);
    }
    let named = config.settings.list("log.dir").join(",");
    ensure!(
        !config.log_dirs.iter().any(|it| has_data(it)),
        "{place} names {named}, but {VOLUME} also holds a broker's data; set KAFKA_LOG_DIRS to the \
         one to use. The image of release 0.6.0 used {VOLUME}"
    );
    Ok(Some(format!(
        "{place} names {named}, which has no data, so the broker keeps using {VOLUME}; to change \
         that, stop the broker and move its files"
    )))
}
