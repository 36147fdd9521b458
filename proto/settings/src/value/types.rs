//! The types of settings that are neither numbers nor plain text: listen URLs, members, shares of a
//! volume, and choices from a fixed list.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use super::parse::{self, Parsed, refusal};

/// An address to listen on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenUrl {
    /// Normalised: `http://host:port` or `unix://path`, or with `https` or `unixs`.
    pub text: String,
    pub host: ListenHost,
    /// 0: the system chooses.
    pub port: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenHost {
    /// Both loopback addresses, as far as the machine has them.
    Localhost,
    Ip(IpAddr),
    /// A Unix socket. It has no port.
    Unix,
}

impl ListenUrl {
    /// Whether TLS is asked for.
    pub fn has_tls(&self) -> bool {
        self.text.starts_with("https://") || self.text.starts_with("unixs://")
    }

    /// Whether other hosts can connect.
    pub(crate) fn is_public(&self) -> bool {
        matches!(self.host, ListenHost::Ip(ip) if !ip.is_loopback())
    }

    /// The file of a Unix socket. As in etcd, `unix://name:1` is the file `name:1` in the working
    /// directory.
    pub fn socket_path(&self) -> Option<&Path> {
        let (_scheme, path) = self.text.split_once("://")?;
        (self.host == ListenHost::Unix).then(|| Path::new(path))
    }

    /// Returns the addresses to bind, IPv4 first. `localhost` has two, and the machine may lack one
    /// of them.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        let hosts = match self.host {
            ListenHost::Localhost => vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
            ListenHost::Ip(ip) => vec![ip],
            ListenHost::Unix => Vec::new(),
        };
        hosts.into_iter().map(|host| SocketAddr::new(host, self.port)).collect()
    }
}

/// Whether a socket at `wide` receives all connections to `narrow`. Port 0 is a different free port
/// for each socket.
pub fn covers(wide: SocketAddr, narrow: SocketAddr) -> bool {
    // The IPv6 wildcard also receives IPv4 connections, but not the other way round.
    let is_wildcard = wide.ip().is_unspecified() && (wide.is_ipv6() || narrow.is_ipv4());
    wide.port() != 0 && wide.port() == narrow.port() && (is_wildcard || wide.ip() == narrow.ip())
}

/// A member that METASTORE_INITIAL_CLUSTER lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedMember {
    pub name: String,
    /// Normalised, sorted, at least one.
    pub peer_urls: Vec<String>,
}

/// 100 %, in the unit of [`Share::Part`].
const WHOLE: u16 = 10_000;

/// A part of a volume, as a percentage or as a size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Share {
    /// In hundredths of a percent: 10 % are 1000.
    Part(u16),
    Bytes(u64),
}

impl Share {
    /// Applies the percentage to `total`, which may count bytes or inodes. Returns `None` if the
    /// share is a size, because a size cannot be applied to inodes.
    pub fn of(self, total: u64) -> Option<u64> {
        match self {
            Self::Part(part) => {
                let units = u128::from(total) * u128::from(part) / u128::from(WHOLE);
                Some(u64::try_from(units).unwrap_or(u64::MAX))
            }
            Self::Bytes(_) => None,
        }
    }

    /// Bytes of a volume of `total` bytes.
    pub fn bytes_of(self, total: u64) -> u64 {
        match self {
            Self::Part(_) => self.of(total).unwrap_or_default(),
            Self::Bytes(bytes) => bytes,
        }
    }

    /// Parses a percentage with at most two decimals, or a size. Sizes from 1 to 100 bytes are
    /// refused, because they are almost certainly percentages that lack the `%`.
    pub(crate) fn parse(text: &str) -> Parsed<Self> {
        let refused =
            || refusal("neither a percentage nor a size", "write for example 10% or 2GiB");
        let Some(number) = text.strip_suffix('%') else {
            return match parse::bytes(text) {
                Ok(1..=100) | Err(_) => Err(refused()),
                Ok(bytes) => Ok(Self::Bytes(bytes)),
            };
        };
        let number = number.trim_end();
        let (whole, decimals) = number.split_once('.').unwrap_or((number, "0"));
        let are_numbers = parse::is_whole_number(whole) && parse::is_whole_number(decimals);
        if !are_numbers || decimals.len() > 2 {
            return Err(refused());
        }
        // With the decimals padded to two digits, the digits count hundredths: 1.5 becomes 150.
        let part = format!("{whole}{decimals:0<2}").parse().ok().filter(|part| *part <= WHOLE);
        part.map(Self::Part).ok_or_else(|| refusal("more than the whole", "write at most 100%"))
    }
}

/// Defines an enum with a name for each variant, and its parser. Names after `|` are aliases.
macro_rules! choice {
    ($(#[$about:meta])* $name:ident { $( $variant:ident $text:literal $(| $other:literal)* )+ }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name { $( $variant, )+ }

        impl $name {
            /// The words for the variants, in their order.
            pub const NAMES: &[&str] = &[$( $text, )+];

            /// The name of the variant, as an operator writes it.
            pub fn as_str(self) -> &'static str {
                match self { $( Self::$variant => $text, )+ }
            }

            pub(crate) fn parse(text: &str) -> Parsed<Self> {
                match text.to_ascii_lowercase().as_str() {
                    $( $text $(| $other)* => Ok(Self::$variant), )+
                    _ => {
                        let remedy = format!("write one of {}", Self::NAMES.join(", "));
                        Err(refusal("unknown value", remedy))
                    }
                }
            }
        }
    };
}

choice! {
    /// The least severe messages that are logged.
    LogLevel {
        Error "error" | "dpanic" | "panic" | "fatal"
        Warn "warn" | "warning"
        Info "info"
        Debug "debug"
        Trace "trace"
    }
}
choice! {
    /// How a log line is written.
    LogFormat { Text "text" | "console" Json "json" }
}
choice! {
    /// Whether a member without data may bootstrap a new cluster (`New`), or must join one.
    ClusterState { New "new" Existing "existing" }
}
choice! {
    /// Whether a member needs a leader to be ready.
    ReadinessMode { Quorum "quorum" Local "local" }
}
choice! {
    /// Whether etcd's `--auto-compaction-retention` is a time or a number of revisions.
    CompactionMode { Periodic "periodic" Revision "revision" }
}
choice! {
    /// How much is measured.
    MetricsDetail { Basic "basic" Extensive "extensive" }
}

choice! {
    /// Whether large entries are compressed in the files of the raft log.
    RaftLogCompression { Auto "auto" Lz4 "lz4" Off "none" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_a_percentage_or_a_size() {
        assert_eq!(Share::parse("10%"), Ok(Share::Part(1000)));
        assert_eq!(Share::parse("0.05 %"), Ok(Share::Part(5)));
        assert_eq!(Share::parse("100%"), Ok(Share::Part(10_000)));
        assert_eq!(Share::parse("2GiB"), Ok(Share::Bytes(2 << 30)));
        assert_eq!(Share::parse("0"), Ok(Share::Bytes(0)));
        for text in ["", "%", "1.%", "1.234%", "-1%", "1 apple", "0x1%", "10", "100"] {
            let refused = Share::parse(text).unwrap_err();
            assert!(refused.reason.starts_with("neither a percentage"), "{text}");
        }
        assert_eq!(Share::parse("100.01%").unwrap_err().remedy, "write at most 100%");
    }

    #[test]
    fn words_of_etcd_are_understood() {
        for (text, level) in
            [("PANIC", LogLevel::Error), ("fatal", LogLevel::Error), ("warning", LogLevel::Warn)]
        {
            assert_eq!(LogLevel::parse(text), Ok(level));
        }
        assert_eq!(LogFormat::parse("console"), Ok(LogFormat::Text));
        assert!(LogLevel::parse("loud").unwrap_err().remedy.ends_with("info, debug, trace"));
    }
}
