//! The sum or maximum of a figure over partitions, of which some may not have reported it.

/// A total that says whether it lacks a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Total<T> {
    /// `None` if no part is known.
    pub value: Option<T>,
    /// Whether a part is unknown, which makes `value` a lower bound.
    pub is_partial: bool,
}

impl<T> Total<T> {
    /// The total of parts that are all unknown.
    pub const UNKNOWN: Total<T> = Total {
        value: None,
        is_partial: true,
    };

    /// Combines the known parts. `combine` must not return less than either argument.
    pub fn of(parts: impl Iterator<Item = Option<T>>, combine: impl Fn(T, T) -> T) -> Total<T> {
        let mut is_partial = false;
        let parts = parts.inspect(|part| is_partial |= part.is_none());
        let value = parts.flatten().reduce(combine);
        Total { value, is_partial }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_total_says_whether_it_lacks_a_part() {
        for (parts, value, is_partial) in [
            (&[][..], None, false),
            (&[None], None, true),
            (&[Some(1), Some(2)], Some(3), false),
            (&[Some(1), None, Some(2)], Some(3), true),
            (&[Some(0), None], Some(0), true),
        ] {
            let total = Total::of(parts.iter().copied(), u64::saturating_add);
            assert_eq!(total, Total { value, is_partial }, "{parts:?}");
        }
    }
}
