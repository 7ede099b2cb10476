//! Finds the host name of an address, which `std` cannot.

use std::ffi::CStr;
use std::net::SocketAddr;
use std::ptr::null_mut;

use nix::libc;
use nix::sys::socket::{SockaddrLike, SockaddrStorage};

/// Returns the name that DNS or the hosts file has for `address`. It blocks.
pub(super) fn name_of(address: SocketAddr) -> Option<String> {
    let address = SockaddrStorage::from(address);
    let mut name = [0_u8; libc::NI_MAXHOST as usize];
    // SAFETY: the address and the buffer have these sizes, and the service is optional.
    let code = unsafe {
        libc::getnameinfo(
            address.as_ptr(),
            address.len(),
            name.as_mut_ptr().cast(),
            libc::NI_MAXHOST,
            null_mut(),
            0,
            libc::NI_NAMEREQD,
        )
    };
    let name = CStr::from_bytes_until_nul(&name).ok()?.to_str().ok()?;
    (code == 0).then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use std::net::ToSocketAddrs;

    #[test]
    fn the_name_of_loopback_resolves_to_it() {
        let address = ([127, 0, 0, 1], 1).into();
        let name = super::name_of(address).unwrap();
        assert!(name.parse::<std::net::IpAddr>().is_err(), "{name}");
        let mut addresses = (name, 1).to_socket_addrs().unwrap();
        assert!(addresses.any(|it| it == address));
    }
}
