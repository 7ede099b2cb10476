"""What only an Active Directory domain shows."""

from kerberised import gss, keytabs, logins, samba
from kerberised.cluster import SERVICE
from kerberised.failures import expect_token_rejection
from kerberised.site import ALICE, Site


def rc4(site: Site) -> None:
    """Only Ringlog accepts a ticket with RC4. It warns of that, and krb5.conf prevents it."""
    site.expect_audit("accepts tickets encrypted with RC4")
    site.kdc.set_encryption(SERVICE, samba.RC4)
    first, second = site.context(ALICE), site.context(ALICE)
    site.kdc.set_encryption(SERVICE, samba.RC4 | samba.AES)
    if site.is_kafka:
        expect_token_rejection(site, first.first, "RC4")
        return
    with gss.Connection(site.address) as connection:
        connection.log_in(first)
    original = site.kdc.configuration.read_text()
    site.kdc.configuration.write_text(f"{original}[libdefaults]\npermitted_enctypes = aes\n")
    try:
        expect_token_rejection(site, second.first, "RC4 that is not permitted")
    finally:
        site.kdc.configuration.write_text(original)


ALL = (logins.clients, logins.exchanges, keytabs.key_version, keytabs.wrong_key, rc4)
