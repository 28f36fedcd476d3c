//! Parsers and formatters for setting values.
//!
//! Each parser sees one string. Checks that involve the machine or other settings run after all are parsed.

use std::fmt::Display;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;

use sunstar_cli::{byte_size, seconds, with_default_host};

use super::cluster::{self, parse_address};
use super::{cpu_list, log_filter};
use crate::base::limits::{LONG_CALL_MAX, LONG_VALUE_MAX, VALUE_MAX};
use crate::base::{ClusterVersion, Micros, NodeId};
use crate::io::CrossGroupMode::{self, Atomic, Refuse, Split};
use crate::io::InitialState::{self, Auto, Existing, New};
use crate::io::TlsMode::{self, Allow, Prefer, Require};
use crate::io::{IoBackend, LoggedCommandId, PortKind};
use crate::placement::{NodeInfo, REPLICA_COUNTS, check_zone};
use crate::wal::SEGMENT_BYTES_MIN;

/// A parser and formatter for setting values of type `T`.
pub(super) trait SettingType<T> {
    fn kind(&self) -> TomlType;
    /// Parses a value. The error says what is wrong and how to fix it.
    fn parse(&self, text: &str) -> Result<T, String>;
    /// Formats `value` so that `parse` reads it back unchanged.
    fn print(&self, value: &T) -> String;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TomlType {
    /// A quoted string.
    Text,
    /// An array of quoted strings, which is comma-separated on the command line.
    List,
    /// An unquoted integer.
    Integer,
    /// `true` or `false`; as a flag its presence alone means true.
    Boolean,
}

/// An integer setting, with its inclusive minimum and maximum.
pub(super) struct IntRange(pub(super) u64, pub(super) u64);

impl<T: TryFrom<u64> + Display> SettingType<T> for IntRange {
    fn kind(&self) -> TomlType {
        TomlType::Integer
    }

    fn parse(&self, text: &str) -> Result<T, String> {
        let Self(min, max) = *self;
        let number = text.parse().ok().filter(|number| (min..=max).contains(number));
        let number = number.and_then(|number: u64| T::try_from(number).ok());
        number.ok_or_else(|| format!("write a whole number from {min} to {max}"))
    }

    fn print(&self, value: &T) -> String {
        value.to_string()
    }
}

/// A duration setting in milliseconds, with its inclusive minimum and maximum.
pub(super) struct Millis(pub(super) u64, pub(super) u64);

impl SettingType<Micros> for Millis {
    fn kind(&self) -> TomlType {
        TomlType::Integer
    }

    fn parse(&self, text: &str) -> Result<Micros, String> {
        IntRange(self.0, self.1).parse(text).map(Micros::from_millis)
    }

    fn print(&self, value: &Micros) -> String {
        (value.0 / 1_000).to_string()
    }
}

/// A setting whose value is one of several case-insensitive keywords.
pub(super) struct EnumSettingType<T: 'static>(pub(super) &'static [(&'static str, T)]);

impl<T: Copy + PartialEq> SettingType<T> for EnumSettingType<T> {
    fn kind(&self) -> TomlType {
        TomlType::Text
    }

    fn parse(&self, text: &str) -> Result<T, String> {
        let found = self.0.iter().find(|(word, _)| word.eq_ignore_ascii_case(text));
        found.map(|&(_, value)| value).ok_or_else(|| {
            let words: Vec<&str> = self.0.iter().map(|&(word, _)| word).collect();
            let (last, others) = words.split_last().expect("there is a choice");
            format!("write {} or {last}", others.join(", "))
        })
    }

    fn print(&self, value: &T) -> String {
        self.0.iter().find(|(_, it)| it == value).expect("it was parsed").0.to_owned()
    }
}

/// Wraps the parser `P` so that an empty string parses as `None`.
pub(super) struct Optional<P>(pub(super) P);

impl<T, P: SettingType<T>> SettingType<Option<T>> for Optional<P> {
    fn kind(&self) -> TomlType {
        self.0.kind()
    }

    fn parse(&self, text: &str) -> Result<Option<T>, String> {
        (!text.is_empty()).then(|| self.0.parse(text)).transpose()
    }

    fn print(&self, value: &Option<T>) -> String {
        value.as_ref().map_or_default(|value| self.0.print(value))
    }
}

/// Wraps the parser `P` so that an empty string parses as the type's default: zero or an empty list.
pub(super) struct OrDefault<P>(pub(super) P);

impl<T: Default, P: SettingType<T>> SettingType<T> for OrDefault<P> {
    fn kind(&self) -> TomlType {
        self.0.kind()
    }

    fn parse(&self, text: &str) -> Result<T, String> {
        if text.is_empty() { Ok(T::default()) } else { self.0.parse(text) }
    }

    fn print(&self, value: &T) -> String {
        self.0.print(value)
    }
}

/// A setting type defined by a parse function and a print function.
pub(super) struct CustomSettingType<T> {
    toml_type: TomlType,
    parse: fn(&str) -> Result<T, String>,
    print: fn(&T) -> String,
}

impl<T> CustomSettingType<T> {
    /// Defines a setting type that is written as a TOML string.
    const fn new_text_type(parse: fn(&str) -> Result<T, String>, print: fn(&T) -> String) -> Self {
        Self { toml_type: TomlType::Text, parse, print }
    }
}

impl<T> SettingType<T> for CustomSettingType<T> {
    fn kind(&self) -> TomlType {
        self.toml_type
    }

    fn parse(&self, text: &str) -> Result<T, String> {
        (self.parse)(text)
    }

    fn print(&self, value: &T) -> String {
        (self.print)(value)
    }
}

fn parse_id<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    text.parse::<T>().map_err(|error| error.to_string())
}

fn join_with_commas(items: impl IntoIterator<Item: Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(",")
}

pub(super) const BOOLEAN: CustomSettingType<bool> = CustomSettingType {
    toml_type: TomlType::Boolean,
    parse: |text| match text {
        "true" | "1" | "yes" | "on" => Ok(true),
        "false" | "0" | "no" | "off" => Ok(false),
        _ => Err("write true or false".to_owned()),
    },
    print: bool::to_string,
};

pub(super) const PLAIN_TEXT: CustomSettingType<String> =
    CustomSettingType::new_text_type(|text| Ok(text.to_owned()), String::clone);

pub(super) const ZONE_NAME: CustomSettingType<String> =
    CustomSettingType { parse: |text| check_zone(text).map(|()| text.to_owned()), ..PLAIN_TEXT };

/// A zone name, or `any`, which is stored as the empty string.
pub(super) const ZONE_OR_ANY: CustomSettingType<String> = CustomSettingType::new_text_type(
    |text| if text == "any" { Ok(String::new()) } else { ZONE_NAME.parse(text) },
    |zone| if zone.is_empty() { "any" } else { zone }.to_owned(),
);

pub(super) const REPLICA_COUNT: CustomSettingType<u8> = CustomSettingType {
    toml_type: TomlType::Integer,
    parse: |text| {
        let count = text.parse().ok().filter(|count| REPLICA_COUNTS.contains(count));
        let wrong = "write 1, 3, 5 or 7: an even number survives no more than one less";
        count.ok_or_else(|| wrong.to_owned())
    },
    print: u8::to_string,
};

pub(super) const SECONDS: CustomSettingType<u32> =
    CustomSettingType::new_text_type(seconds::parse_setting, |&it| seconds::format(it));

pub(super) const PATH: CustomSettingType<PathBuf> =
    CustomSettingType::new_text_type(|text| Ok(text.into()), |path| path.display().to_string());

pub(super) const NODE_ID: CustomSettingType<NodeId> =
    CustomSettingType::new_text_type(parse_id, NodeId::to_string);

pub(super) const LISTEN_ADDRESS: CustomSettingType<SocketAddr> = CustomSettingType {
    toml_type: TomlType::Text,
    parse: |text| {
        let wrong = "write the IP address and port to listen on, such as 0.0.0.0:7400";
        let address = with_default_host(text).replace("localhost:", "127.0.0.1:");
        address.parse().map_err(|_| wrong.to_owned())
    },
    print: SocketAddr::to_string,
};

pub(super) const LISTEN_ADDRESS_OR_NONE: CustomSettingType<Option<SocketAddr>> =
    CustomSettingType::new_text_type(
        |text| (text != "none").then(|| LISTEN_ADDRESS.parse(text)).transpose(),
        |address| address.map_or("none".to_owned(), |address| address.to_string()),
    );

pub(super) const LISTEN_ADDRESSES: CustomSettingType<Vec<SocketAddr>> = CustomSettingType {
    toml_type: TomlType::Text,
    parse: |text| {
        let wrong =
            "write IP addresses and ports to listen on, such as 0.0.0.0:6379, commas between";
        let addresses = text.split(',').map(|part| LISTEN_ADDRESS.parse(part.trim()));
        match addresses.collect::<Result<Vec<_>, _>>() {
            Ok(addresses) if addresses.len() <= LISTENERS_MAX => Ok(addresses),
            Ok(_) => Err(format!("at most {LISTENERS_MAX} addresses are possible")),
            Err(_) if text == "none" => Ok(Vec::new()),
            Err(_) => Err(wrong.to_owned()),
        }
    },
    print: |addresses| match addresses.as_slice() {
        [] => "none".to_owned(),
        _ => join_with_commas(addresses),
    },
};

/// A comma-separated list of advertised `host:port` addresses.
pub(super) const ADDRESS_LIST: CustomSettingType<Vec<String>> = CustomSettingType::new_text_type(
    |text| text.split(',').map(|part| parse_address(part.trim())).collect(),
    |addresses| addresses.join(","),
);

pub(super) const ADMIN_ADDRESS: CustomSettingType<String> = CustomSettingType {
    parse: |text| {
        let remedy = "write the administration address of a node that runs";
        parse_address(text).map_err(|cause| format!("{cause}; {remedy}"))
    },
    ..PLAIN_TEXT
};

pub(super) const PEER_AND_CLIENT_ADDRESSES: CustomSettingType<(String, String)> =
    CustomSettingType::new_text_type(cluster::parse_peer_and_client, |(peer, client)| {
        format!("{peer}/{client}")
    });

pub(super) const NODE_LIST: CustomSettingType<Vec<NodeInfo>> = CustomSettingType {
    toml_type: TomlType::List,
    parse: cluster::parse_initial_nodes,
    print: |nodes| cluster::format_nodes(nodes),
};

/// A cluster version. The empty string means the newest.
pub(super) const CLUSTER_VERSION: CustomSettingType<ClusterVersion> = CustomSettingType {
    toml_type: TomlType::Integer,
    parse: |text| {
        let known =
            IntRange(ClusterVersion::OLDEST_SERVED.0.into(), ClusterVersion::NEWEST.0.into());
        Ok(Optional(known).parse(text)?.map_or(ClusterVersion::NEWEST, ClusterVersion))
    },
    print: ClusterVersion::to_string,
};

pub(super) const COMMAND_ID_LIST: CustomSettingType<Vec<LoggedCommandId>> = CustomSettingType {
    toml_type: TomlType::List,
    parse: |text| text.split(',').map(parse_id).collect(),
    print: |ids| join_with_commas(ids),
};

pub(super) const CPU_LIST: CustomSettingType<Vec<usize>> =
    CustomSettingType::new_text_type(cpu_list::parse, |cpus| cpu_list::format(cpus));

pub(super) const BYTE_SIZE: CustomSettingType<u64> =
    CustomSettingType::new_text_type(byte_size::parse, |&bytes| byte_size::format(bytes));

pub(super) const MEMORY_SIZE: CustomSettingType<u64> = CustomSettingType {
    parse: |text| match BYTE_SIZE.parse(text)? {
        ..MEMORY_MIN => Err(format!("at least {} is needed", BYTE_SIZE.print(&MEMORY_MIN))),
        bytes => Ok(bytes),
    },
    ..BYTE_SIZE
};

pub(super) const GROUP_BYTE_SIZE: CustomSettingType<u64> = CustomSettingType {
    parse: |text| match BYTE_SIZE.parse(text)? {
        ..GROUP_BYTES_MIN => {
            Err(format!("at least {}, such as 8GiB", BYTE_SIZE.print(&GROUP_BYTES_MIN)))
        }
        bytes => Ok(bytes),
    },
    ..BYTE_SIZE
};

pub(super) const ARGUMENT_SIZE: CustomSettingType<u64> =
    CustomSettingType { parse: |text| parse_request_size(text, LONG_VALUE_MAX), ..BYTE_SIZE };

pub(super) const COMMAND_SIZE: CustomSettingType<u64> =
    CustomSettingType { parse: |text| parse_request_size(text, LONG_CALL_MAX), ..BYTE_SIZE };

fn parse_request_size(text: &str, max: usize) -> Result<u64, String> {
    let [min, max] = [VALUE_MAX as u64, max as u64];
    match BYTE_SIZE.parse(text)? {
        bytes if (min..=max).contains(&bytes) => Ok(bytes),
        _ => Err(format!("from {} to {}", byte_size::format(min), byte_size::format(max))),
    }
}

pub(super) const SEGMENT_SIZE: CustomSettingType<u64> = CustomSettingType {
    parse: |text| match BYTE_SIZE.parse(text)? {
        bytes @ SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX if bytes % 4096 == 0 => Ok(bytes),
        _ => {
            let [min, max] = [SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX].map(byte_size::format);
            Err(format!("a multiple of 4KiB from {min} to {max}"))
        }
    },
    ..BYTE_SIZE
};

pub(super) const IO_BACKEND: EnumSettingType<IoBackend> = EnumSettingType(&[
    ("auto", IoBackend::Auto),
    ("io_uring", IoBackend::IoUring),
    ("io_uring-basic", IoBackend::IoUringBasic),
    ("glommio", IoBackend::Glommio),
    ("epoll", IoBackend::Epoll),
]);

/// The values of `reactor.backend`. Each only refines `reactor.io_backend`, and none keeps a node from starting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PreferredBackend {
    #[default]
    IoUring,
    IoUringBasic,
    Glommio,
}

pub(super) const REACTOR_BACKEND: CustomSettingType<PreferredBackend> = CustomSettingType {
    toml_type: TomlType::Text,
    parse: |text| match text.replace('-', "_").as_str() {
        "io_uring" | "ring" => Ok(PreferredBackend::IoUring),
        "io_uring_basic" => Ok(PreferredBackend::IoUringBasic),
        "glommio" => Ok(PreferredBackend::Glommio),
        _ => Err(
            "write io_uring, io_uring-basic or glommio; --io-backend chooses among all backends"
                .to_owned(),
        ),
    },
    print: |backend| match backend {
        PreferredBackend::IoUring => "io_uring".to_owned(),
        PreferredBackend::IoUringBasic => "io_uring-basic".to_owned(),
        PreferredBackend::Glommio => "glommio".to_owned(),
    },
};

pub(super) const CROSS_GROUP_MODE: EnumSettingType<CrossGroupMode> =
    EnumSettingType(&[("atomic", Atomic), ("split", Split), ("refuse", Refuse)]);

pub(super) const INITIAL_STATE: EnumSettingType<InitialState> =
    EnumSettingType(&[("auto", Auto), ("new", New), ("existing", Existing)]);

pub(super) const TLS_MODE: EnumSettingType<TlsMode> =
    EnumSettingType(&[("allow", Allow), ("prefer", Prefer), ("require", Require)]);

const PORT_KIND: EnumSettingType<PortKind> = EnumSettingType(&[
    ("client", PortKind::Client),
    ("resp", PortKind::Resp),
    ("admin", PortKind::Admin),
]);

pub(super) const PORT_KIND_LIST: CustomSettingType<Vec<PortKind>> = CustomSettingType {
    toml_type: TomlType::List,
    parse: |text| {
        let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
        let ports: Result<_, _> = names.map(|name| PORT_KIND.parse(name)).collect();
        ports.map_err(|_| "list any of client, resp and admin".to_owned())
    },
    print: |ports| join_with_commas(ports.iter().map(|it| PORT_KIND.print(it))),
};

pub(super) const LOG_FILTER: CustomSettingType<String> = CustomSettingType {
    parse: |text| log_filter::parse_filter(text).map(|_| text.to_owned()),
    ..PLAIN_TEXT
};

/// The maximum number of Redis listen addresses, all of which are sent to other nodes in the handshake.
const LISTENERS_MAX: usize = 8;

/// The smallest allowed `--memory`. With less, not even a core's fixed-size tables fit.
const MEMORY_MIN: u64 = 32 << 20;

const GROUP_BYTES_MIN: u64 = 1 << 20;

const SEGMENT_BYTES_MAX: u64 = 16 << 30;
