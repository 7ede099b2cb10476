//! Safe wrappers of the calls that GSS-API lacks: names, initial tickets and caches. All block.

use std::ffi::{CStr, c_char};
use std::ptr::{null, null_mut};
use std::sync::atomic::{AtomicU64, Ordering};

use super::error::{KerberosError, c_string};
use super::library::{Creds, Handle, Library, Principal};

/// With this name type the library takes a host name as it is.
const NAME_TYPE_UNKNOWN: i32 = 0;
/// Likewise, and a KDC refers a client to the realm of the host.
const NAME_TYPE_INSTANCE: i32 = 2;
/// With this one the library also looks for the host's canonical name.
const NAME_TYPE_HOST: i32 = 3;

/// The library's default for `clockskew`.
const CLOCK_SKEW_DEFAULT_SECONDS: i32 = 300;

/// How a broker's principal is derived from its host.
#[derive(Clone, Copy)]
pub(super) enum Naming {
    /// The host as it is given, in the realm that krb5.conf or a referral names.
    AsGiven,
    /// As librdkafka does: the canonical name, with the DNS lookups that krb5.conf allows.
    Canonical,
    /// As Java does if krb5.conf names no realm for the host.
    InDefaultRealm,
}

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
pub(super) struct Owned<'a> {
    krb5: &'a Krb5,
    pub(super) handle: Handle,
    kind: Kind,
}

enum Kind {
    Principal,
    Keytab,
    Cache,
    Profile,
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
                Kind::Profile => (library.profile_release)(self.handle),
            }
        }
    }
}

/// A `krb5_context`, which has read krb5.conf. It stays on the thread that has created it.
pub(super) struct Krb5 {
    pub(super) library: &'static Library,
    pub(super) context: Handle,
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

    pub(super) fn check(&self, code: i32) -> Result<(), KerberosError> {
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

    pub(super) fn parse(&self, name: &str) -> Result<Owned<'_>, KerberosError> {
        let name = c_string(name)?;
        // SAFETY: the context is live, and the pointers are valid.
        self.create(Kind::Principal, |principal| unsafe {
            (self.library.krb5_parse_name)(self.context, name.as_ptr(), principal)
        })
    }

    /// Returns the name of a live principal.
    fn unparse(&self, principal: Handle) -> Result<String, KerberosError> {
        // SAFETY: the context and the principal are live.
        self.text(self.library.krb5_free_unparsed_name, |name| unsafe {
            (self.library.krb5_unparse_name)(self.context, principal, name)
        })
    }

    /// Adds the default realm to a principal that has none.
    pub(super) fn full_name(&self, principal: &str) -> Result<String, KerberosError> {
        self.unparse(self.parse(principal)?.handle)
    }

    /// Returns how far an authenticator's date may differ from this machine's clock.
    pub(super) fn clock_skew_seconds(&self) -> Result<i64, KerberosError> {
        // SAFETY: the context is live, and the pointer is valid.
        let profile = self.create(Kind::Profile, |profile| unsafe {
            (self.library.krb5_get_profile)(self.context, profile)
        })?;
        let (section, name) = (c"libdefaults".as_ptr(), c"clockskew".as_ptr());
        let get = self.library.profile_get_integer;
        let mut seconds = CLOCK_SKEW_DEFAULT_SECONDS;
        // SAFETY: the profile is live. For an invalid value the library too uses the default.
        unsafe { get(profile.handle, section, name, null(), seconds, &mut seconds) };
        Ok(i64::from(seconds).max(0))
    }

    fn service_principal(
        &self,
        service: &str,
        host: &str,
        naming: Naming,
    ) -> Result<Owned<'_>, KerberosError> {
        let (service, host) = (c_string(service)?, c_string(host)?);
        // SAFETY: the context is live, and the pointers are valid.
        let derive = |name_type| {
            self.create(Kind::Principal, |principal| unsafe {
                let derive = self.library.krb5_sname_to_principal;
                let (host, service) = (host.as_ptr(), service.as_ptr());
                derive(self.context, host, service, name_type, principal)
            })
        };
        let principal = match naming {
            Naming::Canonical => return derive(NAME_TYPE_HOST),
            Naming::AsGiven => derive(NAME_TYPE_UNKNOWN)?,
            Naming::InDefaultRealm => {
                // The name ends with `@` if it has no realm, and parsing adds the default one.
                let name = self.unparse(derive(NAME_TYPE_UNKNOWN)?.handle)?;
                self.parse(name.strip_suffix('@').unwrap_or(&name))?
            }
        };
        // SAFETY: the principal is live, and this field of it is public.
        unsafe { (*principal.handle.cast::<Principal>()).name_type = NAME_TYPE_INSTANCE };
        Ok(principal)
    }

    /// Gets a ticket for `service` on `host` into `cache`, unless that has one. Returns the
    /// principal under which the cache has it, whose realm is empty after a referral.
    pub(super) fn request_service_ticket(
        &self,
        cache: &MemoryCache,
        service: &str,
        host: &str,
        naming: Naming,
    ) -> Result<String, KerberosError> {
        let (library, context) = (self.library, self.context);
        let cache = self.open(Some(&cache.name))?;
        let client = self.owner(&cache)?;
        let server = self.service_principal(service, host, naming)?;
        let mut wanted = Creds::EMPTY;
        (wanted.client, wanted.server) = (client.handle, server.handle);
        let (request, mut ticket) = (library.krb5_get_credentials, null_mut());
        // SAFETY: the objects are live, and the call copies them.
        self.check(unsafe { request(context, 0, cache.handle, &mut wanted, &mut ticket) })?;
        // SAFETY: the call has allocated `ticket`, whose name is copied before it is freed.
        unsafe {
            let name = self.unparse((*ticket).server);
            (library.krb5_free_creds)(context, ticket);
            name
        }
    }

    /// Opens the keytab with this name, or else the default one.
    pub(super) fn keytab(&self, name: Option<&str>) -> Result<Owned<'_>, KerberosError> {
        let name = name.map(c_string).transpose()?;
        // SAFETY: the context is live, and the pointers are valid.
        self.create(Kind::Keytab, |keytab| unsafe {
            match &name {
                Some(name) => (self.library.krb5_kt_resolve)(self.context, name.as_ptr(), keytab),
                None => (self.library.krb5_kt_default)(self.context, keytab),
            }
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
        self.unparse(self.owner(&self.open(Some(&cache.name))?)?.handle)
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
        let mut ticket = Creds::EMPTY;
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
        let (principal, keytab) = (self.parse(principal)?, self.keytab(keytab)?);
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
