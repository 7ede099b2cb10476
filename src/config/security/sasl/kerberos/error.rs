//! Errors of the Kerberos library, with their remedies.

use std::ffi::{CString, NulError};
use std::fmt;

/// The library's code for error 0 of RFC 4120, section 7.5.9.
const PROTOCOL: i32 = -1_765_328_384;

const CLIENT_UNKNOWN: i32 = PROTOCOL + 6;
const SERVICE_UNKNOWN: i32 = PROTOCOL + 7;
pub(super) const PREAUTHENTICATION_FAILED: i32 = PROTOCOL + 24;
const KDC_UNAVAILABLE: i32 = PROTOCOL + 29;
const BAD_INTEGRITY: i32 = PROTOCOL + 31;
const TICKET_EXPIRED: i32 = PROTOCOL + 32;
const TICKET_NOT_YET_VALID: i32 = PROTOCOL + 33;
const NOT_US: i32 = PROTOCOL + 35;
const CLOCK_SKEW: i32 = PROTOCOL + 37;
const BAD_KEY_VERSION: i32 = PROTOCOL + 44;
const NO_KEY: i32 = PROTOCOL + 45;
const WRONG_REALM: i32 = PROTOCOL + 68;

// Codes of the library itself.
const KDC_REPLY_SKEW: i32 = -1_765_328_236;
const REALM_UNKNOWN: i32 = -1_765_328_230;
const KDC_UNREACHABLE: i32 = -1_765_328_228;
pub(super) const KEYTAB_ENTRY_MISSING: i32 = -1_765_328_203;
pub(super) const KEYTAB_END: i32 = -1_765_328_202;
const NO_PREAUTHENTICATION_WORKED: i32 = -1_765_328_174;
const KDC_UNRESOLVED: i32 = -1_765_328_164;
const NO_DEFAULT_REALM: i32 = -1_765_328_160;

/// The values of `errno` for a lack of memory or file descriptors: ENOMEM, ENFILE and EMFILE.
const EXHAUSTED: [i32; 3] = [12, 23, 24];

/// A failed call. Its text names principals and files, but never a key.
#[derive(Clone, Debug)]
pub(super) struct KerberosError {
    /// A `krb5_error_code`, or 0.
    pub(super) code: i32,
    pub(super) text: String,
}

impl KerberosError {
    pub(super) fn other(text: impl Into<String>) -> KerberosError {
        let text = text.into();
        KerberosError { code: 0, text }
    }

    /// Returns whether the KDC was unavailable, as opposed to rejecting the request.
    pub(super) fn is_retriable(&self) -> bool {
        matches!(
            self.code,
            KDC_UNREACHABLE | KDC_UNRESOLVED | KDC_UNAVAILABLE
        )
    }

    pub(super) fn is_unknown_service(&self) -> bool {
        self.code == SERVICE_UNKNOWN
    }

    /// Returns whether a failed login may count towards locking the account.
    pub(super) fn is_wrong_key(&self) -> bool {
        matches!(
            self.code,
            PREAUTHENTICATION_FAILED | BAD_INTEGRITY | NO_PREAUTHENTICATION_WORKED
        )
    }

    /// Returns whether this process lacks a resource.
    pub(super) fn is_exhaustion(&self) -> bool {
        EXHAUSTED.contains(&self.code)
    }

    fn remedy(&self) -> Option<&'static str> {
        Some(match self.code {
            CLIENT_UNKNOWN => "check the principal and its realm",
            SERVICE_UNKNOWN => {
                "check sasl.kerberos.service.name, and that the broker's principal has the host \
                 name with which it is addressed"
            }
            PREAUTHENTICATION_FAILED | BAD_INTEGRITY | BAD_KEY_VERSION => {
                "the keytab's key differs from the KDC's; compare `klist -k` with `kvno`"
            }
            KEYTAB_ENTRY_MISSING | NO_KEY | NOT_US => {
                "compare the principal with those that `klist -k` lists for the keytab"
            }
            TICKET_EXPIRED => "get a new ticket with kinit, or check the clocks",
            CLOCK_SKEW | TICKET_NOT_YET_VALID | KDC_REPLY_SKEW => {
                "synchronize the clocks of the client, the broker and the KDC"
            }
            REALM_UNKNOWN | WRONG_REALM => "check the realm, and its entry in krb5.conf",
            KDC_UNREACHABLE | KDC_UNRESOLVED => "check the realm's `kdc` in krb5.conf",
            NO_DEFAULT_REALM => "add the realm to the principal, or default_realm to krb5.conf",
            _ => return None,
        })
    }
}

impl fmt::Display for KerberosError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)?;
        self.remedy().map_or(Ok(()), |it| write!(f, "; {it}"))
    }
}

pub(super) fn c_string(text: &str) -> Result<CString, KerberosError> {
    CString::new(text).map_err(|_: NulError| KerberosError::other("a name contains a NUL byte"))
}
