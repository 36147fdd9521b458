//! The description of one environment variable: a row in the table of all settings.

/// One environment variable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Variable {
    /// The full name, including the prefix `METASTORE_`.
    pub name: &'static str,
    pub process: Process,
    pub kind: Kind,
    /// The default value, as an operator would write it. If it is empty, `sentence` explains the
    /// default.
    pub default: &'static str,
    /// What it means, for the documentation.
    pub sentence: &'static str,
}

impl Variable {
    /// Whether its value must never be printed.
    pub fn is_secret(&self) -> bool {
        self.kind == Kind::Secret
    }
}

/// The program that reads a variable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Process {
    Core,
    Sidecar,
    Both,
}

impl Process {
    /// Whether `reader` reads a variable that is declared for `self`. `Both` matches any process.
    pub fn concerns(self, reader: Self) -> bool {
        self == reader || self == Self::Both || reader == Self::Both
    }
}

/// How a value is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Text,
    /// Text that is never printed, and whose spaces are significant.
    Secret,
    Path,
    /// A comma-separated list of `http://host:port`.
    Urls,
    /// A comma-separated list of `name=http://host:port`.
    Members,
    /// An IP address and a port.
    Address,
    /// `host:port`, with or without a scheme.
    Endpoint,
    /// A comma-separated list of `[client:]WHAT=RATE[/BURST]`.
    Rates,
    /// A comma-separated list of `PREFIX=LIMIT[/LIMIT]`.
    Quotas,
    /// A comma-separated list of `user:NAME`, `cn:NAME`, IP addresses and networks.
    Clients,
    /// A number, or a comma-separated list of `name=number`.
    Priorities,
    /// A ratio, written as parts per million, as a percentage, or as a fraction.
    Ratio,
    /// `64MiB`, `2GB`, or a plain number.
    Bytes,
    /// A share of a volume: `10%`, or a size.
    Share,
    /// `500ms`, `10s`, `1h30m`, `0.5h`.
    Duration,
    /// A duration where a number without a unit means milliseconds, as in etcd.
    Milliseconds,
    /// A duration where a number without a unit means seconds, as in etcd.
    Seconds,
    /// A whole number. The text names what is counted, such as `revisions`.
    Count(&'static str),
    Bool,
    /// A boolean, where `true` means 1, or a higher number.
    BoolOrCount,
    Choice(&'static [&'static str]),
}

impl Kind {
    /// Whether the value may be `true`, so that a flag needs no value.
    pub(crate) fn is_switch(self) -> bool {
        matches!(self, Self::Bool | Self::BoolOrCount)
    }

    /// How a value is written, in a few words.
    pub(crate) fn words(self) -> String {
        match self {
            Self::Text => "text".to_owned(),
            Self::Secret => "secret text".to_owned(),
            Self::Path => "path".to_owned(),
            Self::Urls => "URLs, separated by commas".to_owned(),
            Self::Members => "name=URL pairs, separated by commas".to_owned(),
            Self::Address => "IP address:port".to_owned(),
            Self::Endpoint => "host:port, or URL".to_owned(),
            Self::Rates => "limits, separated by commas".to_owned(),
            Self::Quotas => "quotas, separated by commas".to_owned(),
            Self::Clients => {
                "users, certificates, IP addresses and networks, separated by commas".to_owned()
            }
            Self::Priorities => "number, or name=number pairs separated by commas".to_owned(),
            Self::Ratio => "number in a million, percentage or fraction".to_owned(),
            Self::Bytes => "size".to_owned(),
            Self::Share => "percentage or size".to_owned(),
            Self::Duration => "duration".to_owned(),
            Self::Milliseconds => "duration, or milliseconds".to_owned(),
            Self::Seconds => "duration, or seconds".to_owned(),
            Self::Count(what) => format!("number of {what}"),
            Self::Bool => "true or false".to_owned(),
            Self::BoolOrCount => "true, false or a number".to_owned(),
            Self::Choice(names) => names.join(", "),
        }
    }
}
