//! Shows the values that the replication settings have while they are not set. They depend on the
//! cluster, so the table of keys cannot give them.

use ringlog_config::{Described, Settings};
use ringlog_state::metadata::{DEFAULT_FACTOR_KEY, MIN_ISR_KEY, MetadataImage};

/// Corrects the description of a topic with this replication factor.
pub(super) fn show_for_topic(image: &MetadataImage, factor: usize, described: &mut [Described]) {
    replace_default(described, MIN_ISR_KEY, image.min_isr_unless_set(factor));
}

/// Corrects the description of a broker to what a new topic would get.
pub(super) fn show_for_broker(
    image: &MetadataImage,
    settings: &Settings,
    described: &mut [Described],
) {
    let factor = image.factor_in(settings, DEFAULT_FACTOR_KEY, 0);
    replace_default(described, DEFAULT_FACTOR_KEY, factor);
    show_for_topic(image, factor, described);
}

fn replace_default(described: &mut [Described], name: &str, value: usize) {
    if let Some(one) = described.iter_mut().find(|it| it.key.name == name) {
        one.replace_default(&value.to_string());
    }
}
