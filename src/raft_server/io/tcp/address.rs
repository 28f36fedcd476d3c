//! The form of an address that TCP can dial.

use std::net::{IpAddr, SocketAddr};

/// The length limit of a DNS name. Source: RFC 1035, section 2.3.4.
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// Checks that `address` is `host:port`, without resolving it. The error says what is wrong, and gives the expected form.
pub(super) fn check_syntax(address: &str) -> Result<(), String> {
    check_host_and_port(address).map_err(|problem| {
        format!("{problem}: it must be a host and a port, such as db1:7000, 10.0.0.1:7000 or [fd00::1]:7000")
    })
}

fn check_host_and_port(address: &str) -> Result<(), &'static str> {
    if address.contains(char::is_whitespace) {
        return Err("it has white space");
    }
    if address.contains('/') {
        return Err("it has a scheme or a path");
    }
    let (host, port) =
        address.rsplit_once(':').filter(|_| !address.ends_with(']')).ok_or("it has no port")?;
    if !is_number(port) || !matches!(port.parse::<u16>(), Ok(1..)) {
        return Err("its port is not a number from 1 to 65535");
    }
    match address.parse::<SocketAddr>() {
        Ok(address) => check_ip(address.ip().to_canonical()),
        Err(_) if host.contains([':', '[', ']']) => Err("its host is no IPv6 address in brackets"),
        Err(_) => check_name(host.strip_suffix('.').unwrap_or(host)),
    }
}

/// Rejects multicast and broadcast addresses. Allows `0.0.0.0`, which Linux dials as the local machine.
fn check_ip(ip: IpAddr) -> Result<(), &'static str> {
    if ip.is_multicast() || matches!(ip, IpAddr::V4(ip) if ip.is_broadcast()) {
        return Err("its IP address is not that of one machine");
    }
    Ok(())
}

fn check_name(name: &str) -> Result<(), &'static str> {
    // Allow underscores, which occur in container names.
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    if name.len() > NAME_BYTES_MAX || !name.split('.').all(is_label) {
        return Err("its host is no valid name");
    }
    // Reject dotted numbers, since the resolver reads `10.0.1` as 10.0.0.1. Plain digits may be a container ID.
    if name.contains('.') && name.split('.').all(is_number) {
        return Err("its host is no valid IPv4 address");
    }
    Ok(())
}

fn is_number(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use crate::io::TcpTransport;
    use crate::parts::Transport;

    #[test]
    fn names_and_ip_addresses_with_a_port_pass() {
        let all =
            "db1:1 DB-1.example.:65535 app_db_1:7 123456789012:7 10.0.0.1:7 [::1]:7 [fe80::1%2]:7";
        for address in all.split(' ') {
            assert_eq!(TcpTransport::check_address(&address.into()), Ok(()), "{address}");
        }
    }

    #[test]
    fn each_refusal_names_the_flaw() {
        for (problem, addresses) in [
            ("no port", "|db1|7000|[::1]"),
            ("1 to 65535", "db1:|db1:0|db1:65536|db1:+7|db1:http|db1:7,"),
            ("white space", " db1:7|db1:7\n|db 1:7"),
            ("scheme", "tcp://db1:7|db1:7/"),
            ("brackets", "::1|::1:7|[db1]:7|db1:7:7|[::1:7"),
            ("valid name", ":7|a..b:7|me@db1:7|1=db1:7|*:7"),
            ("IPv4", "10.0.0.256:7|10.0.1:7|010.0.0.1:7"),
            ("one machine", "224.0.0.1:7|255.255.255.255:7|[ff02::1]:7"),
        ] {
            for address in addresses.split('|') {
                let error = TcpTransport::check_address(&address.into()).unwrap_err();
                assert!(error.contains(problem), "{address:?}: {error}");
            }
        }
    }
}
