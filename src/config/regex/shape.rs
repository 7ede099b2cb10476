//! Bounds the time to match a name against a pattern, from the pattern's structure.
//!
//! `regex_lite` visits each state of its automaton at most once for each position in the text. A
//! state that follows only parts of a fixed length is reached at one position, so a list of names
//! costs no more than its own length. After `.*`, a state can be reached at every position.

/// The positions in a name. A topic's name has at most 249 characters.
const POSITION_COUNT: u64 = 256;

/// A summary of a part of a pattern. All numbers saturate.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    length_min: u64,
    length_max: u64,
    state_count: u64,
    /// The most visits of its states, if the part begins at one position.
    pub(super) step_count: u64,
}

impl Shape {
    pub(super) const EMPTY: Shape = Shape::fixed(0, 0);
    pub(super) const ANCHOR: Shape = Shape::fixed(0, 1);
    pub(super) const CHARACTER: Shape = Shape::fixed(1, 1);

    const fn fixed(length: u64, state_count: u64) -> Shape {
        Shape {
            length_min: length,
            length_max: length,
            state_count,
            step_count: state_count,
        }
    }

    /// Returns whether the part can match without consuming a character.
    pub(super) fn may_be_empty(self) -> bool {
        self.length_min == 0
    }

    /// Returns at how many positions the part can end.
    fn end_count(self) -> u64 {
        let spread = self.length_max.saturating_sub(self.length_min);
        spread.min(POSITION_COUNT - 1) + 1
    }

    /// Returns the shape of this part followed by another.
    pub(super) fn then(self, next: Shape) -> Shape {
        let for_later_starts = next.state_count.saturating_mul(self.end_count() - 1);
        let next_steps = next.step_count.saturating_add(for_later_starts);
        let next_steps = next_steps.min(next.state_count.saturating_mul(POSITION_COUNT));
        Shape {
            length_min: self.length_min.saturating_add(next.length_min),
            length_max: self.length_max.saturating_add(next.length_max),
            state_count: self.state_count.saturating_add(next.state_count),
            step_count: self.step_count.saturating_add(next_steps),
        }
    }

    /// Returns the shape of a choice between two parts, which takes one more state.
    pub(super) fn or(self, other: Shape) -> Shape {
        let sum = |one: u64, other: u64| one.saturating_add(other).saturating_add(1);
        Shape {
            length_min: self.length_min.min(other.length_min),
            length_max: self.length_max.max(other.length_max),
            state_count: sum(self.state_count, other.state_count),
            step_count: sum(self.step_count, other.step_count),
        }
    }

    /// Returns the shape of a repetition, which has a copy of the part for each count.
    pub(super) fn repeated(self, least: u32, greatest: Option<u32>) -> Shape {
        let greatest = greatest.map(u64::from);
        let copy_count = greatest.unwrap_or(u64::from(least) + 1);
        let mut repeated = Shape {
            length_min: self.length_min.saturating_mul(least.into()),
            length_max: self.length_max.saturating_mul(greatest.unwrap_or(u64::MAX)),
            state_count: self
                .state_count
                .saturating_add(1)
                .saturating_mul(copy_count),
            step_count: self.step_count.saturating_add(1),
        };
        if greatest != Some(1) {
            repeated.step_count = repeated.state_count.saturating_mul(repeated.end_count());
        }
        repeated
    }
}
