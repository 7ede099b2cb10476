//! Safe wrappers of the calls that GSS-API lacks: names, initial tickets and caches. All block.

use std::ffi::{CStr, c_char};
use std::ptr::{null, null_mut};
use std::sync::atomic::{AtomicU64, Ordering};

use super::error::{KerberosError, c_string};
use super::library::{Creds, Handle, Library};

/// With this name type the library takes a host name as it is.
const NAME_TYPE_UNKNOWN: i32 = 0;

/// A ticket cache in this process's memory.
pub(super) struct MemoryCache {
    pub(super) name: String,
}

impl Drop for MemoryCache {
    fn drop(&mut self) {
        let name = std::mem::take(&mut self.name);
        Library::release_later(move |library| {
            if let Err(error) = Krb5::new(library).and_then(|krb5| krb5.destroy(&name)) {
                logging::warn!("cannot free a Kerberos ticket: {error}");
            }
        });
    }
}

/// An object of the library, and the call that frees it.
struct Owned<'a> {
    krb5: &'a Krb5,
    handle: Handle,
    kind: Kind,
}

enum Kind {
    Principal,
    Keytab,
    Cache,
}

impl Drop for Owned<'_> {
    fn drop(&mut self) {
        let Krb5 { library, context } = *self.krb5;
        // SAFETY: this value owns a live object of that kind.
        unsafe {
            match self.kind {
                Kind::Principal => (library.krb5_free_principal)(context, self.handle),
                Kind::Keytab => _ = (library.krb5_kt_close)(context, self.handle),
                Kind::Cache => _ = (library.krb5_cc_close)(context, self.handle),
            }
        }
    }
}

/// A `krb5_context`, which has read krb5.conf. It stays on the thread that has created it.
pub(super) struct Krb5 {
    library: &'static Library,
    context: Handle,
}

impl Drop for Krb5 {
    fn drop(&mut self) {
        // SAFETY: the context is null, or this value owns it. Its objects borrow this value.
        unsafe { (self.library.krb5_free_context)(self.context) };
    }
}

impl Krb5 {
    pub(super) fn new(library: &'static Library) -> Result<Krb5, KerberosError> {
        let context = null_mut();
        let mut krb5 = Krb5 { library, context };
        // SAFETY: the pointer is valid.
        let code = unsafe { (library.krb5_init_context)(&mut krb5.context) };
        krb5.check(code)?;
        Ok(krb5)
    }

    fn check(&self, code: i32) -> Result<(), KerberosError> {
        if code == 0 {
            return Ok(());
        }
        // SAFETY: both calls accept a null context, and the message is always a C string.
        let text = unsafe {
            let message = (self.library.krb5_get_error_message)(self.context, code);
            let text = CStr::from_ptr(message).to_string_lossy().into_owned();
            (self.library.krb5_free_error_message)(self.context, message);
            text
        };
        Err(KerberosError { code, text })
    }

    /// Makes a call that creates an object of `kind`.
    fn create(
        &self,
        kind: Kind,
        call: impl FnOnce(&mut Handle) -> i32,
    ) -> Result<Owned<'_>, KerberosError> {
        let mut handle = null_mut();
        self.check(call(&mut handle))?;
        let krb5 = self;
        Ok(Owned { krb5, handle, kind })
    }

    /// Makes a call that allocates a C string, which `free` frees.
    fn text(
        &self,
        free: unsafe extern "C" fn(Handle, *mut c_char),
        call: impl FnOnce(&mut *mut c_char) -> i32,
    ) -> Result<String, KerberosError> {
        let mut pointer = null_mut();
        self.check(call(&mut pointer))?;
        // SAFETY: the call has succeeded, and the string is copied before it is freed.
        unsafe {
            let text = CStr::from_ptr(pointer).to_string_lossy().into_owned();
            free(self.context, pointer);
            Ok(text)
        }
    }

    pub(super) fn default_realm(&self) -> Result<String, KerberosError> {
        // SAFETY: the context is live, and the pointer is valid.
        self.text(self.library.krb5_free_default_realm, |realm| unsafe {
            (self.library.krb5_get_default_realm)(self.context, realm)
        })
    }

    fn parse(&self, name: &str) -> Result<Owned<'_>, KerberosError> {
        let name = c_string(name)?;
        // SAFETY: the context is live, and the pointers are valid.
        self.create(Kind::Principal, |principal| unsafe {
            (self.library.krb5_parse_name)(self.context, name.as_ptr(), principal)
        })
    }

    fn unparse(&self, principal: &Owned<'_>) -> Result<String, KerberosError> {
        // SAFETY: the context and the principal are live.
        self.text(self.library.krb5_free_unparsed_name, |name| unsafe {
            (self.library.krb5_unparse_name)(self.context, principal.handle, name)
        })
    }

    /// Adds the default realm to a principal that has none.
    pub(super) fn full_name(&self, principal: &str) -> Result<String, KerberosError> {
        self.unparse(&self.parse(principal)?)
    }

    /// Returns `service/host@REALM`. The realm is empty unless krb5.conf has one for the host.
    pub(super) fn service_name(&self, service: &str, host: &str) -> Result<String, KerberosError> {
        let (service, host) = (c_string(service)?, c_string(host)?);
        // SAFETY: the context is live, and the pointers are valid.
        let principal = self.create(Kind::Principal, |principal| unsafe {
            (self.library.krb5_sname_to_principal)(
                self.context,
                host.as_ptr(),
                service.as_ptr(),
                NAME_TYPE_UNKNOWN,
                principal,
            )
        })?;
        self.unparse(&principal)
    }

    /// Returns the host's canonical name, with the DNS lookups that krb5.conf allows.
    pub(super) fn canonical_host(&self, host: &str) -> Result<String, KerberosError> {
        let host = c_string(host)?;
        // SAFETY: the context is live, and the pointers are valid.
        self.text(self.library.krb5_free_string, |name| unsafe {
            (self.library.krb5_expand_hostname)(self.context, host.as_ptr(), name)
        })
    }

    /// Opens the cache with this name, or else the default one.
    fn open(&self, name: Option<&str>) -> Result<Owned<'_>, KerberosError> {
        let name = name.map(c_string).transpose()?;
        // SAFETY: the context is live, and the pointers are valid.
        self.create(Kind::Cache, |cache| unsafe {
            match &name {
                Some(name) => (self.library.krb5_cc_resolve)(self.context, name.as_ptr(), cache),
                None => (self.library.krb5_cc_default)(self.context, cache),
            }
        })
    }

    fn destroy(&self, name: &str) -> Result<(), KerberosError> {
        let cache = std::mem::ManuallyDrop::new(self.open(Some(name))?);
        // SAFETY: the cache is live, and this call closes it.
        self.check(unsafe { (self.library.krb5_cc_destroy)(self.context, cache.handle) })
    }

    fn owner(&self, cache: &Owned<'_>) -> Result<Owned<'_>, KerberosError> {
        // SAFETY: the context and the cache are live.
        self.create(Kind::Principal, |principal| unsafe {
            (self.library.krb5_cc_get_principal)(self.context, cache.handle, principal)
        })
    }

    /// Returns the principal whose tickets are in a cache.
    pub(super) fn principal_of(&self, cache: &MemoryCache) -> Result<String, KerberosError> {
        self.unparse(&self.owner(&self.open(Some(&cache.name))?)?)
    }

    /// Creates a cache for the live principal `owner`, and passes its handle to `fill`.
    fn new_cache(
        &self,
        owner: Handle,
        fill: impl FnOnce(Handle) -> i32,
    ) -> Result<MemoryCache, KerberosError> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        self.library.release_dropped();
        let name = format!("MEMORY:ringlog-{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let memory = MemoryCache { name };
        let cache = self.open(Some(&memory.name))?;
        let initialize = self.library.krb5_cc_initialize;
        // SAFETY: the context, the cache and the principal are live.
        self.check(unsafe { initialize(self.context, cache.handle, owner) })?;
        self.check(fill(cache.handle))?;
        Ok(memory)
    }

    /// Copies the cache with this name, or else the default one.
    pub(super) fn copy(&self, name: Option<&str>) -> Result<MemoryCache, KerberosError> {
        let source = self.open(name)?;
        let owner = self.owner(&source)?;
        // SAFETY: the context and both caches are live.
        self.new_cache(owner.handle, |target| unsafe {
            (self.library.krb5_cc_copy_creds)(self.context, source.handle, target)
        })
    }

    /// Returns a cache with the ticket that `request` gets.
    fn store(&self, request: impl FnOnce(&mut Creds) -> i32) -> Result<MemoryCache, KerberosError> {
        let mut ticket = Creds {
            magic: 0,
            client: null_mut(),
            others: [0; 32],
        };
        self.check(request(&mut ticket))?;
        // SAFETY: the request has filled `ticket`, which the cache copies before it is freed.
        unsafe {
            let cache = self.new_cache(ticket.client, |cache| {
                (self.library.krb5_cc_store_cred)(self.context, cache, &mut ticket)
            });
            (self.library.krb5_free_cred_contents)(self.context, &mut ticket);
            cache
        }
    }

    /// Asks the KDC for a ticket-granting ticket, with a keytab or else the default one.
    pub(super) fn log_in(
        &self,
        principal: &str,
        keytab: Option<&str>,
    ) -> Result<MemoryCache, KerberosError> {
        let (library, context) = (self.library, self.context);
        let (principal, name) = (self.parse(principal)?, keytab.map(c_string).transpose()?);
        // SAFETY: the context is live, and the pointers are valid.
        let keytab = self.create(Kind::Keytab, |keytab| unsafe {
            match &name {
                Some(name) => (library.krb5_kt_resolve)(context, name.as_ptr(), keytab),
                None => (library.krb5_kt_default)(context, keytab),
            }
        })?;
        let (client, keys) = (principal.handle, keytab.handle);
        let request = library.krb5_get_init_creds_keytab;
        // SAFETY: the objects are live. The service and the options are optional.
        self.store(|ticket| unsafe {
            request(context, ticket, client, keys, 0, null(), null_mut())
        })
    }

    /// Asks the KDC to renew the ticket-granting ticket in `cache`.
    pub(super) fn renew(&self, cache: &MemoryCache) -> Result<MemoryCache, KerberosError> {
        let cache = self.open(Some(&cache.name))?;
        let owner = self.owner(&cache)?;
        let request = self.library.krb5_get_renewed_creds;
        // SAFETY: the objects are live. The service is optional.
        self.store(|ticket| unsafe {
            request(self.context, ticket, owner.handle, cache.handle, null())
        })
    }
}
