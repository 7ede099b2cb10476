//! Reads the keys of one principal from a keytab of any type. All calls block.

use std::ptr::null_mut;
use std::sync::atomic::{AtomicU64, Ordering};

use aws_lc_rs::digest::{Context, SHA256};

use super::error::{KEYTAB_END, KEYTAB_ENTRY_MISSING, KerberosError};
use super::krb5::{Krb5, Owned};
use super::library::{Handle, KeytabEntry};

/// The encryption types that Java rejects by default, and that the library still has.
const WEAK_TYPES: [(i32, &str); 2] = [(16, "3DES"), (23, "RC4")];

/// Identifies a principal with its keys, and does not reveal them.
pub(super) type Fingerprint = [u8; 32];

/// An entry that the library has filled.
struct Entry<'a>(&'a Krb5, KeytabEntry);

impl Entry<'_> {
    fn key(&self) -> &[u8] {
        let key = &self.1.key;
        if key.contents.is_null() {
            return &[];
        }
        // SAFETY: the library has allocated that many bytes, which live until `drop`.
        unsafe { std::slice::from_raw_parts(key.contents, key.length as usize) }
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let Krb5 { library, context } = *self.0;
        // SAFETY: this value owns the contents, which are live or null.
        unsafe { (library.krb5_free_keytab_entry_contents)(context, &mut self.1) };
    }
}

/// A position in a keytab, which keeps its file open.
struct Cursor<'a, 'k> {
    krb5: &'a Krb5,
    keytab: &'k Owned<'a>,
    position: Handle,
}

impl<'a, 'k> Cursor<'a, 'k> {
    fn new(krb5: &'a Krb5, keytab: &'k Owned<'a>) -> Result<Cursor<'a, 'k>, KerberosError> {
        let (start, mut position) = (krb5.library.krb5_kt_start_seq_get, null_mut());
        // SAFETY: the context and the keytab are live.
        krb5.check(unsafe { start(krb5.context, keytab.handle, &mut position) })?;
        Ok(Cursor {
            krb5,
            keytab,
            position,
        })
    }

    fn next(&mut self) -> Result<Option<Entry<'a>>, KerberosError> {
        let Krb5 { library, context } = *self.krb5;
        let (keytab, mut entry) = (self.keytab.handle, KeytabEntry::EMPTY);
        // SAFETY: the context, the keytab and the position are live.
        match unsafe {
            (library.krb5_kt_next_entry)(context, keytab, &mut entry, &mut self.position)
        } {
            KEYTAB_END => Ok(None),
            code => (self.krb5.check(code)).map(|()| Some(Entry(self.krb5, entry))),
        }
    }
}

impl Drop for Cursor<'_, '_> {
    fn drop(&mut self) {
        let Krb5 { library, context } = *self.krb5;
        // SAFETY: this value owns a live position in that keytab.
        unsafe { (library.krb5_kt_end_seq_get)(context, self.keytab.handle, &mut self.position) };
    }
}

/// At least one key of one principal.
pub(super) struct Keys<'a> {
    krb5: &'a Krb5,
    principal: String,
    entries: Vec<Entry<'a>>,
}

/// A keytab in this process's memory, which exists until the last user has closed it.
pub(super) struct MemoryKeytab<'a> {
    pub(super) name: String,
    _keytab: Owned<'a>,
}

impl<'a> Keys<'a> {
    /// Reads the keytab with this name, or else the default one.
    pub(super) fn read(
        krb5: &'a Krb5,
        principal: &str,
        keytab: Option<&str>,
    ) -> Result<Keys<'a>, KerberosError> {
        let (wanted, keytab) = (krb5.parse(principal)?, krb5.keytab(keytab)?);
        let compare = krb5.library.krb5_principal_compare;
        let mut cursor = Cursor::new(krb5, &keytab)?;
        let mut entries = Vec::new();
        while let Some(entry) = cursor.next()? {
            // SAFETY: the context and both principals are live.
            if unsafe { compare(krb5.context, wanted.handle, entry.1.principal) } != 0 {
                entries.push(entry);
            }
        }
        if entries.is_empty() {
            return Err(KerberosError {
                code: KEYTAB_ENTRY_MISSING,
                text: format!("the keytab has no key of {principal}"),
            });
        }
        Ok(Keys {
            krb5,
            principal: principal.to_owned(),
            entries,
        })
    }

    /// Returns a value that stays the same if the file is only written again.
    pub(super) fn fingerprint(&self) -> Fingerprint {
        let mut hash = Context::new(&SHA256);
        hash.update(self.principal.as_bytes());
        for entry in &self.entries {
            hash.update(&entry.1.version.to_be_bytes());
            hash.update(&entry.1.key.encryption_type.to_be_bytes());
            hash.update(entry.key());
        }
        let hash = hash.finish();
        hash.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    /// Returns the weak encryption types that have a key here, and that krb5.conf permits.
    pub(super) fn weak_types(&self) -> Result<Vec<&'static str>, KerberosError> {
        let permitted = self.permitted_types()?;
        let has_key = |id| self.entries.iter().any(|it| it.1.key.encryption_type == id);
        let weak = WEAK_TYPES.into_iter();
        let usable = weak.filter(|(id, _)| permitted.contains(id) && has_key(*id));
        Ok(usable.map(|(_, name)| name).collect())
    }

    fn permitted_types(&self) -> Result<Vec<i32>, KerberosError> {
        let Krb5 { library, context } = *self.krb5;
        let mut list = null_mut();
        // SAFETY: the context is live, and the pointer is valid.
        (self.krb5).check(unsafe { (library.krb5_get_permitted_enctypes)(context, &mut list) })?;
        // SAFETY: the list ends with 0, and is copied before it is freed.
        unsafe {
            let types = (0..).map(|index| *list.add(index));
            let types = types.take_while(|it| *it != 0).collect();
            (library.krb5_free_enctypes)(context, list);
            Ok(types)
        }
    }

    pub(super) fn copy_to_memory(&self) -> Result<MemoryKeytab<'a>, KerberosError> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let Krb5 { library, context } = *self.krb5;
        let name = format!("MEMORY:ringlog-{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let keytab = self.krb5.keytab(Some(&name))?;
        for entry in &self.entries {
            // SAFETY: the objects are live, and the keytab copies the entry.
            let code = unsafe { (library.krb5_kt_add_entry)(context, keytab.handle, &entry.1) };
            self.krb5.check(code)?;
        }
        Ok(MemoryKeytab {
            name,
            _keytab: keytab,
        })
    }
}
