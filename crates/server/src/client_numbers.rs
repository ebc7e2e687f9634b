//! Gives each client a number. A busy shard uses it to share its capacity fairly among clients, and to tell operators
//! which clients cause its load.
//!
//! A Redis connection has its `CLIENT ID`. The calls of one gRPC or HTTP connection share a number that is made of its
//! address, so that a leader on another node can name it too.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The ids of Redis connections are lower.
const CALLER: u64 = 1 << 63;
/// Marks an IPv6 address, of which only a hash fits.
const HASHED: u64 = 1 << 48;

pub(crate) fn of_caller(address: SocketAddr) -> u64 {
    let host = match address.ip().to_canonical() {
        IpAddr::V4(ip) => u64::from(ip.to_bits()) << 16,
        IpAddr::V6(ip) => HASHED | BuildHasherDefault::<DefaultHasher>::default().hash_one(ip) >> 32 << 16,
    };
    CALLER | host | u64::from(address.port())
}

/// A Redis connection as `id=17`, and a caller as `addr=10.0.0.5:4321`, like the fields of `CLIENT LIST`.
pub(crate) fn name(number: u64) -> String {
    match number {
        id if id & CALLER == 0 => format!("id={id}"),
        number if number & HASHED == 0 => {
            format!(
                "addr={}:{}",
                Ipv4Addr::from_bits((number >> 16) as u32),
                number as u16
            )
        }
        number => format!("addr=[IPv6]:{}", number as u16),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_names_its_client() {
        let of = |address: &str| of_caller(address.parse().unwrap());
        assert_eq!(name(17), "id=17");
        assert_eq!(name(of("[::ffff:250.0.0.5]:65000")), "addr=250.0.0.5:65000");
        assert_eq!(name(of("[fd00::1]:80")), "addr=[IPv6]:80");
        assert_ne!(of("[fd00::1]:80"), of("[fd00::2]:80"));
    }
}
