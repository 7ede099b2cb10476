//! The hash table behind a rewritten `GROUP BY`, as SQL functions that only such a query can call.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, Result};

use super::meter::Meter;
use super::outcome::SqlError;

/// `FOLD(id, roles, values...)` adds a row to its group, and returns whether the group is new.
/// `id` distinguishes the folds of a query, and `roles` has a [`Role::symbol`] for each value.
pub(super) const FOLD: &str = "ringlog_fold";
/// `GROUP()` returns the index of the first partial result of the row that was folded last.
pub(super) const GROUP: &str = "ringlog_group";
/// `PARTIAL(index)` returns a partial result.
pub(super) const PARTIAL: &str = "ringlog_partial";

const MEMORY_MAX: usize = 32 << 20;

/// What the allocator adds to a key, approximately.
const KEY_OVERHEAD_BYTES: usize = 16;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Role {
    Key,
    Sum,
    Min,
    Max,
}

impl Role {
    pub(super) fn symbol(self) -> char {
        match self {
            Role::Key => '=',
            Role::Sum => '+',
            Role::Min => '<',
            Role::Max => '>',
        }
    }

    fn from_symbol(symbol: u8) -> Role {
        match symbol {
            b'+' => Role::Sum,
            b'<' => Role::Min,
            b'>' => Role::Max,
            _ => Role::Key,
        }
    }
}

enum Partial {
    Null,
    Integer(i64),
    /// `error` is what rounding has lost from a sum.
    Real {
        value: f64,
        error: f64,
    },
    Text(Box<[u8]>),
    Blob(Box<[u8]>),
}

impl Partial {
    fn new(value: ValueRef<'_>) -> Partial {
        match value {
            ValueRef::Null => Partial::Null,
            ValueRef::Integer(value) => Partial::Integer(value),
            ValueRef::Real(value) => Partial::Real { value, error: 0.0 },
            ValueRef::Text(bytes) => Partial::Text(bytes.into()),
            ValueRef::Blob(bytes) => Partial::Blob(bytes.into()),
        }
    }

    fn get(&self) -> ValueRef<'_> {
        match self {
            Partial::Null => ValueRef::Null,
            Partial::Integer(value) => ValueRef::Integer(*value),
            Partial::Real { value, error } if error.is_finite() => ValueRef::Real(value + error),
            Partial::Real { value, .. } => ValueRef::Real(*value),
            Partial::Text(bytes) => ValueRef::Text(bytes),
            Partial::Blob(bytes) => ValueRef::Blob(bytes),
        }
    }

    fn heap_size(&self) -> usize {
        match self {
            Partial::Text(bytes) | Partial::Blob(bytes) => bytes.len(),
            _ => 0,
        }
    }

    fn update(&mut self, role: Role, value: ValueRef<'_>) {
        let is_replaced = match (role, self.get(), value) {
            (_, _, ValueRef::Null) | (Role::Key, ..) => false,
            (_, ValueRef::Null, _) => true,
            (Role::Min, current, _) => compare(value, current).is_lt(),
            (Role::Max, current, _) => compare(value, current).is_gt(),
            (Role::Sum, ..) => return self.add(value),
        };
        if is_replaced {
            *self = Partial::new(value);
        }
    }

    /// Adds integers exactly while they fit, and otherwise with Neumaier's compensation, as SQLite.
    fn add(&mut self, term: ValueRef<'_>) {
        if let (Partial::Integer(sum), ValueRef::Integer(term)) = (&mut *self, term)
            && let Some(exact) = sum.checked_add(term)
        {
            *sum = exact;
            return;
        }
        let (sum, error) = match *self {
            Partial::Real { value, error } => (value, error),
            _ => (real(self.get()), 0.0),
        };
        let term = real(term);
        let value = sum + term;
        let lost = if sum.abs() > term.abs() {
            (sum - value) + term
        } else {
            (term - value) + sum
        };
        let error = error + lost;
        *self = Partial::Real { value, error };
    }
}

fn real(value: ValueRef<'_>) -> f64 {
    match value {
        ValueRef::Integer(value) => value as f64,
        ValueRef::Real(value) => value,
        _ => 0.0,
    }
}

/// Orders values as SQLite does: numbers, then text, then blobs.
fn compare(a: ValueRef<'_>, b: ValueRef<'_>) -> Ordering {
    match (a, b) {
        (ValueRef::Integer(a), ValueRef::Integer(b)) => a.cmp(&b),
        (ValueRef::Text(a), ValueRef::Text(b)) | (ValueRef::Blob(a), ValueRef::Blob(b)) => a.cmp(b),
        (ValueRef::Blob(_), _) => Ordering::Greater,
        (_, ValueRef::Blob(_)) => Ordering::Less,
        (ValueRef::Text(_), _) => Ordering::Greater,
        (_, ValueRef::Text(_)) => Ordering::Less,
        _ => real(a).partial_cmp(&real(b)).unwrap_or(Ordering::Equal),
    }
}

/// Appends bytes that no other value, and no sequence of values, begins with.
fn encode(value: ValueRef<'_>, key: &mut Vec<u8>) {
    let (tag, bytes): (u8, &[u8]) = match value {
        ValueRef::Null => (0, &[]),
        ValueRef::Integer(value) => (1, &value.to_le_bytes()),
        ValueRef::Real(value) => (2, &value.to_le_bytes()),
        ValueRef::Text(bytes) => (3, bytes),
        ValueRef::Blob(bytes) => (4, bytes),
    };
    key.push(tag);
    key.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    key.extend_from_slice(bytes);
}

#[derive(Default)]
struct Groups {
    /// The index of each group's first partial result.
    indexes: HashMap<Box<[u8]>, usize>,
    key_bytes: usize,
    partials: Vec<Partial>,
    partial_bytes: usize,
    /// Of the row that was folded last.
    key: Vec<u8>,
    index: usize,
}

impl Groups {
    fn fold(&mut self, call: &Context<'_>) -> bool {
        let roles = call.get_raw(1).as_bytes().unwrap_or_default().iter();
        let roles = roles.map(|symbol| Role::from_symbol(*symbol));
        let values = roles.zip((2..call.len()).map(|index| call.get_raw(index)));
        self.key.clear();
        encode(call.get_raw(0), &mut self.key);
        for (_, value) in values.clone().filter(|it| it.0 == Role::Key) {
            encode(value, &mut self.key);
        }
        let values = values.filter(|it| it.0 != Role::Key);
        let found = self.indexes.get(&self.key[..]).copied();
        self.index = found.unwrap_or(self.partials.len());
        if found.is_none() {
            self.indexes.insert(self.key[..].into(), self.index);
            self.key_bytes += self.key.len() + KEY_OVERHEAD_BYTES;
            self.partials.extend(values.clone().map(|_| Partial::Null));
        }
        for (partial, (role, value)) in self.partials[self.index..].iter_mut().zip(values) {
            self.partial_bytes -= partial.heap_size();
            partial.update(role, value);
            self.partial_bytes += partial.heap_size();
        }
        found.is_none()
    }

    /// Also forgets the keys, so that a fold which SQLite runs again starts new groups. One that
    /// is still running then has finer groups, which the query merges.
    fn read(&mut self, index: usize) -> Value {
        self.indexes = HashMap::new();
        self.key_bytes = 0;
        match self
            .partials
            .get(index)
            .map_or(ValueRef::Null, Partial::get)
        {
            ValueRef::Null => Value::Null,
            ValueRef::Integer(value) => Value::Integer(value),
            ValueRef::Real(value) => Value::Real(value),
            ValueRef::Text(bytes) => Value::Text(String::from_utf8_lossy(bytes).into_owned()),
            ValueRef::Blob(bytes) => Value::Blob(bytes.to_vec()),
        }
    }

    fn size(&self) -> usize {
        let table = self.indexes.capacity() * size_of::<(Box<[u8]>, usize)>();
        let partials = self.partials.capacity() * size_of::<Partial>();
        table + self.key_bytes + partials + self.partial_bytes
    }
}

fn lock(groups: &Mutex<Groups>) -> MutexGuard<'_, Groups> {
    groups.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn register(db: &Connection, meter: &Arc<Meter>) -> Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8;
    let shared = Arc::new(Mutex::new(Groups::default()));
    let groups = Arc::clone(&shared);
    let meter = Arc::clone(meter);
    db.create_scalar_function(FOLD, -1, flags, move |call| {
        let mut groups = lock(&groups);
        let is_new = groups.fold(call);
        if groups.size() > MEMORY_MAX {
            return Err(meter.fail(SqlError::TooManyGroups));
        }
        Ok(is_new)
    })?;
    let groups = Arc::clone(&shared);
    db.create_scalar_function(GROUP, 0, flags, move |_| Ok(lock(&groups).index as i64))?;
    db.create_scalar_function(PARTIAL, 1, flags, move |call| {
        Ok(lock(&shared).read(call.get::<i64>(0)? as usize))
    })
}
