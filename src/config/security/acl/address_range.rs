//! The host of an ACL as a range in CIDR notation (KIP-1276).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const TEXT_SIZE_MAX: usize = 128;

/// The addresses that share their first bits with a network.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct AddressRange {
    /// The bits after the prefix are ignored.
    network: IpAddr,
    prefix_length: u8,
}

impl AddressRange {
    /// Parses an ACL's host as Kafka does. A host without `/` is no range, and gives `None`.
    pub fn parse(host: &str) -> Option<Result<AddressRange, &'static str>> {
        let (network, length) = host.split_once('/')?;
        Some(if host.len() > TEXT_SIZE_MAX {
            Err("it is too long")
        } else if host.contains(':') {
            AddressRange::parse_v6(network, length)
        } else {
            AddressRange::parse_v4(network, length)
        })
    }

    /// Unlike `Ipv4Addr`, Kafka accepts leading zeros. The numbers are decimal.
    fn parse_v4(network: &str, length: &str) -> Result<AddressRange, &'static str> {
        let number = |text: &str, digit_count_max: usize| {
            let is_valid = text.len() <= digit_count_max && !text.starts_with('+');
            text.parse::<u8>().ok().filter(|_| is_valid)
        };
        let octets: Option<Vec<u8>> = network.split('.').map(|it| number(it, 3)).collect();
        let octets = octets.and_then(|octets| <[u8; 4]>::try_from(octets).ok());
        let octets = octets.ok_or("expected an IP address before the `/`, as in 192.0.2.0/24")?;
        let length = number(length, 2).filter(|length| *length <= 32);
        Ok(AddressRange {
            network: Ipv4Addr::from(octets).into(),
            prefix_length: length.ok_or("the prefix length must be between 0 and 32")?,
        })
    }

    /// As in Kafka, brackets and a zone are allowed and have no meaning.
    fn parse_v6(network: &str, length: &str) -> Result<AddressRange, &'static str> {
        let bracketed = network
            .strip_prefix('[')
            .and_then(|it| it.strip_suffix(']'));
        let network = bracketed.unwrap_or(network);
        let zoned = network.split_once('%').filter(|(_, zone)| !zone.is_empty());
        let network: Ipv6Addr = (zoned.map_or(network, |(address, _)| address).parse())
            .map_err(|_| "expected an IP address before the `/`, as in 2001:db8::/32")?;
        if network.to_ipv4_mapped().is_some() {
            return Err("write an IPv4-mapped range in IPv4 notation, as in 192.0.2.0/24");
        }
        let length = length.parse().ok().filter(|length| *length <= 128);
        Ok(AddressRange {
            network: network.into(),
            prefix_length: length.ok_or("the prefix length must be between 0 and 128")?,
        })
    }

    /// `ip` must be canonical. As in Kafka, no IPv6 range contains an IPv4 client, not even `::/0`.
    pub(super) fn contains(self, ip: IpAddr) -> bool {
        let shared_bit_count = match (self.network, ip) {
            (IpAddr::V4(own), IpAddr::V4(ip)) => (own.to_bits() ^ ip.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(ip)) => (own.to_bits() ^ ip.to_bits()).leading_zeros(),
            _ => return false,
        };
        shared_bit_count >= u32::from(self.prefix_length)
    }
}
