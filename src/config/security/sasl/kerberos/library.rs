//! The functions of MIT's `libgssapi_krb5` and `libkrb5`, as their headers declare them.

use std::ffi::{c_char, c_int, c_long, c_void};
use std::ptr::null_mut;
use std::sync::{Mutex, OnceLock, PoisonError};

/// It depends on `libkrb5`, whose symbols are found through it.
const FILE_NAME: &str = "libgssapi_krb5.so.2";

/// A pointer to an opaque object of the library.
pub(super) type Handle = *mut c_void;

/// `gss_buffer_desc`
#[repr(C)]
pub(super) struct Buffer {
    pub(super) length: usize,
    pub(super) value: *mut c_void,
}

/// `gss_OID_desc`
#[repr(C)]
pub(super) struct Oid {
    pub(super) length: u32,
    pub(super) elements: *const u8,
}

/// `gss_OID_set_desc`
#[repr(C)]
pub(super) struct OidSet {
    pub(super) count: usize,
    pub(super) elements: *const Oid,
}

/// `gss_key_value_set_desc`, whose elements are a key and a value.
#[repr(C)]
pub(super) struct Store {
    pub(super) count: u32,
    pub(super) elements: *const [*const c_char; 2],
}

/// `krb5_creds`
#[repr(C)]
pub(super) struct Creds {
    magic: i32,
    pub(super) client: Handle,
    pub(super) server: Handle,
    /// Space for the other fields, which take 96 bytes on 64-bit targets.
    others: [u64; 32],
}

impl Creds {
    pub(super) const EMPTY: Creds = Creds {
        magic: 0,
        client: null_mut(),
        server: null_mut(),
        others: [0; 32],
    };
}

/// `krb5_data`
#[repr(C)]
struct Data {
    magic: i32,
    length: u32,
    data: *mut c_char,
}

/// `krb5_principal_data`
#[repr(C)]
pub(super) struct Principal {
    magic: i32,
    realm: Data,
    components: *mut Data,
    component_count: i32,
    pub(super) name_type: i32,
}

/// `krb5_keyblock`
#[repr(C)]
pub(super) struct Key {
    magic: i32,
    pub(super) encryption_type: i32,
    pub(super) length: u32,
    pub(super) contents: *mut u8,
}

/// `krb5_keytab_entry`
#[repr(C)]
pub(super) struct KeytabEntry {
    magic: i32,
    pub(super) principal: Handle,
    timestamp: i32,
    pub(super) version: u32,
    pub(super) key: Key,
}

impl KeytabEntry {
    pub(super) const EMPTY: KeytabEntry = KeytabEntry {
        magic: 0,
        principal: null_mut(),
        timestamp: 0,
        version: 0,
        key: Key {
            magic: 0,
            encryption_type: 0,
            length: 0,
            contents: null_mut(),
        },
    };
}

macro_rules! functions {
    ($($name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        pub(super) struct Library {
            $(pub(super) $name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
            _file: libloading::Library,
        }

        impl Library {
            fn open() -> Result<Library, libloading::Error> {
                // SAFETY: the library's initializers have no preconditions. Each symbol has the
                // type that its header declares, and `_file` keeps it mapped.
                unsafe {
                    let file = libloading::Library::new(FILE_NAME)?;
                    Ok(Library { $($name: *file.get(stringify!($name))?,)* _file: file })
                }
            }
        }
    };
}

functions! {
    gss_accept_sec_context(
        *mut u32, *mut Handle, Handle, *const Buffer, Handle, *mut Handle, *mut *const Oid,
        *mut Buffer, *mut u32, *mut u32, *mut Handle
    ) -> u32;
    gss_acquire_cred_from(
        *mut u32, Handle, u32, *const OidSet, c_int, *const Store, *mut Handle, *mut *mut OidSet,
        *mut u32
    ) -> u32;
    gss_delete_sec_context(*mut u32, *mut Handle, *mut Buffer) -> u32;
    gss_display_name(*mut u32, Handle, *mut Buffer, *mut *const Oid) -> u32;
    gss_display_status(*mut u32, u32, c_int, *const Oid, *mut u32, *mut Buffer) -> u32;
    gss_import_name(*mut u32, *const Buffer, *const Oid, *mut Handle) -> u32;
    gss_init_sec_context(
        *mut u32, Handle, *mut Handle, Handle, *const Oid, u32, u32, Handle, *const Buffer,
        *mut *const Oid, *mut Buffer, *mut u32, *mut u32
    ) -> u32;
    gss_release_buffer(*mut u32, *mut Buffer) -> u32;
    gss_release_cred(*mut u32, *mut Handle) -> u32;
    gss_release_name(*mut u32, *mut Handle) -> u32;
    gss_unwrap(*mut u32, Handle, *const Buffer, *mut Buffer, *mut c_int, *mut u32) -> u32;
    gss_wrap(*mut u32, Handle, c_int, u32, *const Buffer, *mut c_int, *mut Buffer) -> u32;

    krb5_cc_close(Handle, Handle) -> i32;
    krb5_cc_copy_creds(Handle, Handle, Handle) -> i32;
    krb5_cc_default(Handle, *mut Handle) -> i32;
    krb5_cc_destroy(Handle, Handle) -> i32;
    krb5_cc_get_principal(Handle, Handle, *mut Handle) -> i32;
    krb5_cc_initialize(Handle, Handle, Handle) -> i32;
    krb5_cc_resolve(Handle, *const c_char, *mut Handle) -> i32;
    krb5_cc_store_cred(Handle, Handle, *mut Creds) -> i32;
    krb5_free_context(Handle);
    krb5_free_cred_contents(Handle, *mut Creds);
    krb5_free_creds(Handle, *mut Creds);
    krb5_free_default_realm(Handle, *mut c_char);
    krb5_free_enctypes(Handle, *mut i32);
    krb5_free_error_message(Handle, *const c_char);
    krb5_free_keytab_entry_contents(Handle, *mut KeytabEntry) -> i32;
    krb5_free_principal(Handle, Handle);
    krb5_free_unparsed_name(Handle, *mut c_char);
    krb5_get_credentials(Handle, i32, Handle, *mut Creds, *mut *mut Creds) -> i32;
    krb5_get_default_realm(Handle, *mut *mut c_char) -> i32;
    krb5_get_error_message(Handle, i32) -> *const c_char;
    krb5_get_init_creds_keytab(
        Handle, *mut Creds, Handle, Handle, i32, *const c_char, Handle
    ) -> i32;
    krb5_get_permitted_enctypes(Handle, *mut *mut i32) -> i32;
    krb5_get_profile(Handle, *mut Handle) -> i32;
    krb5_get_renewed_creds(Handle, *mut Creds, Handle, Handle, *const c_char) -> i32;
    krb5_init_context(*mut Handle) -> i32;
    krb5_kt_add_entry(Handle, Handle, *const KeytabEntry) -> i32;
    krb5_kt_close(Handle, Handle) -> i32;
    krb5_kt_default(Handle, *mut Handle) -> i32;
    krb5_kt_end_seq_get(Handle, Handle, *mut Handle) -> i32;
    krb5_kt_next_entry(Handle, Handle, *mut KeytabEntry, *mut Handle) -> i32;
    krb5_kt_resolve(Handle, *const c_char, *mut Handle) -> i32;
    krb5_kt_start_seq_get(Handle, Handle, *mut Handle) -> i32;
    krb5_parse_name(Handle, *const c_char, *mut Handle) -> i32;
    krb5_principal_compare(Handle, Handle, Handle) -> u32;
    krb5_sname_to_principal(Handle, *const c_char, *const c_char, i32, *mut Handle) -> i32;
    krb5_unparse_name(Handle, Handle, *mut *mut c_char) -> i32;

    profile_get_integer(
        Handle, *const c_char, *const c_char, *const c_char, c_int, *mut c_int
    ) -> c_long;
    profile_release(Handle);
}

type Release = Box<dyn FnOnce(&'static Library) + Send>;

/// The releases of objects that were dropped since the last use of the library.
static RELEASES: Mutex<Vec<Release>> = Mutex::new(Vec::new());

impl Library {
    /// Loads the library once. It stays loaded until the process ends.
    pub(super) fn get() -> Result<&'static Library, String> {
        static LIBRARY: OnceLock<Result<Library, String>> = OnceLock::new();
        let loaded = LIBRARY.get_or_init(|| {
            Library::open().map_err(|error| {
                let source = std::error::Error::source(&error);
                let cause = source.map_or_else(|| error.to_string(), ToString::to_string);
                format!(
                    "cannot load {FILE_NAME}: {cause}; install MIT Kerberos 1.15 or later, which \
                     is the package libgssapi-krb5-2 or krb5-libs"
                )
            })
        });
        loaded.as_ref().map_err(String::clone)
    }

    /// Leaves `release` to the next [`Library::release_dropped`], as the caller may be a shard.
    pub(super) fn release_later(release: impl FnOnce(&'static Library) + Send + 'static) {
        let mut releases = RELEASES.lock().unwrap_or_else(PoisonError::into_inner);
        releases.push(Box::new(release));
    }

    /// Releases the dropped objects. Whatever creates such an object calls this first, so no more
    /// are pending than have existed at one time.
    pub(super) fn release_dropped(&'static self) {
        let mut releases = RELEASES.lock().unwrap_or_else(PoisonError::into_inner);
        let pending = std::mem::take(&mut *releases);
        drop(releases);
        pending.into_iter().for_each(|release| release(self));
    }
}
