//! Safe wrappers of the GSS-API (RFC 2744), for the Kerberos mechanism only. All calls block.

use std::ffi::{CStr, c_int};
use std::ops::Range;
use std::ptr::{null, null_mut};

use super::error::{KerberosError, c_string};
use super::library::{Buffer, Handle, Library, Oid, OidSet, Store};

/// 1.2.840.113554.1.2.2 (RFC 1964)
const MECHANISM: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
/// 1.2.840.113554.1.2.2.1
const PRINCIPAL_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";

/// The bits of a major status for calling and routine errors.
const ERROR_MASK: u32 = 0xffff_0000;
const FAILURE: u32 = 13 << 16;
const COMPLETE: u32 = 0;

/// The library replaces a mechanism's minor status of 0 with one of these.
const RENUMBERED: Range<u32> = 100_000..200_000;

/// Kinds of status.
const GSS_CODE: c_int = 1;
const MECHANISM_CODE: c_int = 2;

/// Uses of a credential.
const INITIATE: c_int = 1;
const ACCEPT: c_int = 2;

/// Flags of a context.
const MUTUAL: u32 = 2;
const SEQUENCE: u32 = 8;
const INTEGRITY: u32 = 32;

fn oid(bytes: &'static [u8]) -> Oid {
    Oid {
        length: bytes.len() as u32,
        elements: bytes.as_ptr(),
    }
}

/// Describes bytes that the library only reads.
fn input(bytes: &[u8]) -> Buffer {
    Buffer {
        length: bytes.len(),
        value: bytes.as_ptr().cast_mut().cast(),
    }
}

/// A buffer that the library fills.
struct Output(&'static Library, Buffer);

impl Output {
    fn new(library: &'static Library) -> Output {
        let (length, value) = (0, null_mut());
        Output(library, Buffer { length, value })
    }

    fn bytes(&self) -> &[u8] {
        if self.1.value.is_null() {
            return &[];
        }
        // SAFETY: the library has allocated that many bytes, which live until `drop`.
        unsafe { std::slice::from_raw_parts(self.1.value.cast(), self.1.length) }
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        // SAFETY: the buffer is empty, or the library has allocated it.
        unsafe { (self.0.gss_release_buffer)(&mut 0, &mut self.1) };
    }
}

/// Makes a call that takes the minor status and returns the major one.
fn checked(
    library: &'static Library,
    call: impl FnOnce(&mut u32) -> u32,
) -> Result<u32, KerberosError> {
    let mut minor = 0;
    let major = call(&mut minor);
    if major & ERROR_MASK == 0 {
        return Ok(major);
    }
    // The library keeps the details of a minor status for the thread that failed.
    let has_details = minor != 0 && !RENUMBERED.contains(&minor);
    let has_details = has_details || major & ERROR_MASK == FAILURE;
    let (status, kind) = if has_details {
        (minor, MECHANISM_CODE)
    } else {
        (major, GSS_CODE)
    };
    let mut text = Output::new(library);
    // SAFETY: the pointers are valid, and the mechanism is optional.
    unsafe { (library.gss_display_status)(&mut 0, status, kind, null(), &mut 0, &mut text.1) };
    Err(KerberosError {
        code: minor.cast_signed(),
        text: String::from_utf8_lossy(text.bytes()).into_owned(),
    })
}

struct Name(&'static Library, Handle);

impl Name {
    fn of(library: &'static Library, principal: &str) -> Result<Name, KerberosError> {
        let mut name = Name(library, null_mut());
        let (text, kind) = (input(principal.as_bytes()), oid(PRINCIPAL_NAME));
        // SAFETY: the pointers are valid during the call, which copies the text.
        checked(library, |minor| unsafe {
            (library.gss_import_name)(minor, &text, &kind, &mut name.1)
        })?;
        Ok(name)
    }

    fn text(&self) -> Result<String, KerberosError> {
        let mut text = Output::new(self.0);
        // SAFETY: the name is live, and its type is an optional output.
        checked(self.0, |minor| unsafe {
            (self.0.gss_display_name)(minor, self.1, &mut text.1, null_mut())
        })?;
        let text = String::from_utf8(text.bytes().to_vec());
        text.map_err(|_| KerberosError::other("the principal is not valid UTF-8"))
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        // SAFETY: the name is null, or this value owns it.
        unsafe { (self.0.gss_release_name)(&mut 0, &mut self.1) };
    }
}

/// Keys or tickets. It stays on the thread that has acquired it.
pub(super) struct Credential {
    library: &'static Library,
    handle: Handle,
    /// The remaining time of its ticket-granting ticket.
    pub(super) lifetime_seconds: u32,
}

impl Credential {
    /// Accepts tickets for every key in a keytab. The caller must detect replays.
    pub(super) fn of_keytab(
        library: &'static Library,
        keytab: &str,
    ) -> Result<Credential, KerberosError> {
        // The library's replay cache is a file, without which it accepts nothing.
        let keytab = c_string(keytab)?;
        let store = [[c"keytab", &keytab], [c"rcache", c"none:"]];
        Credential::acquire(library, ACCEPT, &store)
    }

    pub(super) fn of_cache(
        library: &'static Library,
        cache: &str,
    ) -> Result<Credential, KerberosError> {
        // In a ticket's last 30 seconds the library tries to log in with its client keytab. Only an
        // empty one keeps it from contacting the KDC; a missing one does not.
        let cache = c_string(cache)?;
        let store = [
            [c"ccache", &cache],
            [c"client_keytab", c"MEMORY:ringlog-empty"],
        ];
        Credential::acquire(library, INITIATE, &store)
    }

    fn acquire(
        library: &'static Library,
        usage: c_int,
        locations: &[[&CStr; 2]],
    ) -> Result<Credential, KerberosError> {
        let elements: Vec<_> = locations.iter().map(|it| it.map(CStr::as_ptr)).collect();
        let store = Store {
            count: elements.len() as u32,
            elements: elements.as_ptr(),
        };
        let mechanism = oid(MECHANISM);
        let mechanisms = OidSet {
            count: 1,
            elements: &mechanism,
        };
        let mut credential = Credential {
            library,
            handle: null_mut(),
            lifetime_seconds: 0,
        };
        // SAFETY: each pointer is valid during the call, or null where that is allowed.
        checked(library, |minor| unsafe {
            (library.gss_acquire_cred_from)(
                minor,
                null_mut(),
                u32::MAX,
                &mechanisms,
                usage,
                &store,
                &mut credential.handle,
                null_mut(),
                &mut credential.lifetime_seconds,
            )
        })?;
        Ok(credential)
    }
}

impl Drop for Credential {
    fn drop(&mut self) {
        // SAFETY: the credential is null, or this value owns it.
        unsafe { (self.library.gss_release_cred)(&mut 0, &mut self.handle) };
    }
}

struct ContextHandle(Handle);

// SAFETY: a context belongs to no thread, and `&mut` gives it to one at a time.
unsafe impl Send for ContextHandle {}

impl ContextHandle {
    fn delete(mut self, library: &Library) {
        // SAFETY: the context is null, or this value owns it.
        unsafe { (library.gss_delete_sec_context)(&mut 0, &mut self.0, null_mut()) };
    }
}

/// One side of a security context.
pub(super) struct Context {
    library: &'static Library,
    handle: ContextHandle,
}

/// The result of a step of the initiator.
pub(super) struct Initiated {
    pub(super) token: Vec<u8>,
    /// The acceptor has proved that it has the service's key.
    pub(super) is_verified: bool,
    /// The remaining time of the service ticket.
    pub(super) lifetime_seconds: u32,
}

impl Context {
    pub(super) fn new(library: &'static Library) -> Context {
        library.release_dropped();
        let handle = ContextHandle(null_mut());
        Context { library, handle }
    }

    /// Verifies a client's first token. Returns its principal, and the token that proves the
    /// acceptor's identity if the client asks for one.
    pub(super) fn accept(
        &mut self,
        keys: &Credential,
        token: &[u8],
    ) -> Result<(String, Vec<u8>), KerberosError> {
        let library = self.library;
        let mut client = Name(library, null_mut());
        let mut response = Output::new(library);
        // SAFETY: each pointer is valid during the call, or null where that is allowed.
        let status = checked(library, |minor| unsafe {
            (library.gss_accept_sec_context)(
                minor,
                &mut self.handle.0,
                keys.handle,
                &input(token),
                null_mut(),
                &mut client.1,
                null_mut(),
                &mut response.1,
                null_mut(),
                null_mut(),
                null_mut(),
            )
        })?;
        if status != COMPLETE {
            return Err(KerberosError::other("the token is not a Kerberos request"));
        }
        Ok((client.text()?, response.bytes().to_vec()))
    }

    /// Takes the first step with `tickets` and an empty token, or the second with the acceptor's
    /// token. The first contacts the KDC if `tickets` has none for `service`.
    pub(super) fn initiate(
        &mut self,
        tickets: Option<&Credential>,
        service: &str,
        token: &[u8],
    ) -> Result<Initiated, KerberosError> {
        let library = self.library;
        let service = Name::of(library, service)?;
        let mut output = Output::new(library);
        let (mut flags, mut lifetime_seconds) = (0, 0);
        // SAFETY: each pointer is valid during the call, or null where that is allowed.
        let status = checked(library, |minor| unsafe {
            (library.gss_init_sec_context)(
                minor,
                tickets.map_or(null_mut(), |it| it.handle),
                &mut self.handle.0,
                service.1,
                &oid(MECHANISM),
                MUTUAL | SEQUENCE | INTEGRITY,
                0,
                null_mut(),
                &input(token),
                null_mut(),
                &mut output.1,
                &mut flags,
                &mut lifetime_seconds,
            )
        })?;
        Ok(Initiated {
            token: output.bytes().to_vec(),
            is_verified: status == COMPLETE && flags & MUTUAL != 0,
            lifetime_seconds,
        })
    }

    /// Signs a message.
    pub(super) fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, KerberosError> {
        let (library, context) = (self.library, self.handle.0);
        let (message, mut token) = (input(message), Output::new(library));
        // SAFETY: each pointer is valid during the call, or null where that is allowed.
        checked(library, |minor| unsafe {
            (library.gss_wrap)(minor, context, 0, 0, &message, null_mut(), &mut token.1)
        })?;
        Ok(token.bytes().to_vec())
    }

    /// Verifies a token of the peer and returns its message.
    pub(super) fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, KerberosError> {
        let (library, context) = (self.library, self.handle.0);
        let (token, mut plain) = (input(token), Output::new(library));
        // SAFETY: each pointer is valid during the call, or null where that is allowed.
        checked(library, |minor| unsafe {
            (library.gss_unwrap)(minor, context, &token, &mut plain.1, null_mut(), null_mut())
        })?;
        Ok(plain.bytes().to_vec())
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        let handle = ContextHandle(self.handle.0);
        Library::release_later(move |library| handle.delete(library));
    }
}
