//! Derives the coordinators' default memory limits from the node's memory.

use crate::{Settings, Value};

/// Each key, and the divisor of the node's memory that gives its default. With these, 8 GiB hold
/// 100,000 groups of 50 offsets and a million transactional IDs outside the reserves.
const DIVISORS: [(&str, u64); 2] = [
    ("group.coordinator.memory.bytes", 6),
    ("transaction.coordinator.memory.bytes", 12),
];

/// Raises the limits that are not set to their share of `memory_bytes`. It never lowers one.
pub(crate) fn scale_defaults(settings: &mut Settings, memory_bytes: u64) {
    for (name, divisor) in DIVISORS {
        let share = (memory_bytes / divisor) as i64;
        if !settings.is_set(name) && share > settings.number(name) {
            let mut setting = settings.get(name).expect("the key is in the table").clone();
            setting.value = Some(Value::Number(share));
            settings.put(setting);
        }
    }
}
