//! Copies the plain state of a struct that cannot leave its shard.

/// Defines a struct with the values of the listed `Cell` fields. The fields after `and` are created
/// again. A field that is in neither list is a compile error, so new state cannot be forgotten.
macro_rules! copied_cells {
    ($name:ident of $owner:ident {
        $($field:ident: $type:ty,)*
    } and {
        $($other:ident: $value:expr,)*
    }) => {
        struct $name {
            $($field: $type,)*
        }

        impl $name {
            fn of(owner: &$owner) -> $name {
                $name { $($field: owner.$field.get(),)* }
            }

            fn restore(self) -> $owner {
                $owner { $($field: self.$field.into(),)* $($other: $value,)* }
            }
        }
    };
}

pub(super) use copied_cells;
