//! Parses the rate limits of `METASTORE_RATE_LIMITS`: `Put=5000/10000,client:read=64MiB`. Also
//! parses the clients that are exempt from them.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use metastore_messages::rpcs::{Class, RPCS, Rpc};

use super::list::each;
use crate::finding::ConfigError;
use crate::table::Field;
use crate::value::parse::{self, Parsed, refusal};

/// The highest rates. The limiter measures the interval between calls in nanoseconds, which would
/// be too imprecise above these.
const CALLS_MAX: u64 = 10_000_000;
const BYTES_MAX: u64 = 10 << 30;
/// The lowest byte rate is 1 KiB, because core's limiter counts bytes in units of 1 KiB.
const BYTES_MIN: u64 = 1 << 10;
/// A list has at most 64 rules, because each call is checked against every rule that matches it.
const RULES_MAX: usize = 64;
/// The prefix of a per-client rule.
const PER_CLIENT: &str = "client";
/// The word that selects [`Limited::All`].
const ALL: &str = "all";
/// If a rule gives no burst, the burst is what the rate allows in this many seconds.
const DEFAULT_BURST_SECONDS: u64 = 2;

/// One limit: `[client:]WHAT=RATE[/BURST]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RateRule {
    /// The limit applies to each client separately, not to all clients together.
    pub per_client: bool,
    pub what: Limited,
    pub unit: Unit,
    /// Units in each second.
    pub rate: u64,
    /// The number of units that may be used at once after an idle period.
    pub burst: u64,
}

/// The calls to which a rule applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limited {
    Rpc(&'static Rpc),
    /// A class of calls, such as `read` or `write`.
    Class(Class),
    All,
}

/// What a rule counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Calls,
    /// Bytes of requests and responses.
    Bytes,
}

/// Calls to which no rate limit applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exempt {
    /// `user:NAME`: the calls of this user, whether a token or a certificate identifies the user.
    User(String),
    /// `cn:NAME`: calls that carry no token, and use a certificate with this CommonName.
    Certificate(String),
    /// All calls from these addresses, also those with a user or a certificate.
    Network(IpNet),
}

impl Limited {
    /// Whether the rule covers only new watches.
    fn is_watch(self) -> bool {
        match self {
            Self::Rpc(rpc) => rpc.class == Class::Watch,
            Self::Class(class) => class == Class::Watch,
            Self::All => false,
        }
    }
}

impl RateRule {
    /// Whether the rule applies to calls of this RPC and class. `class` differs from `rpc.class`
    /// for a transaction that only reads. Calls of the class `Free` are never limited. The rule
    /// `all` does not cover new watches: they may wait without a time limit, and would delay all
    /// other calls.
    pub fn applies_to(&self, rpc: &Rpc, class: Class) -> bool {
        class != Class::Free
            && match self.what {
                Limited::Rpc(named) => named == rpc,
                Limited::Class(named) => named == class,
                Limited::All => class != Class::Watch,
            }
    }

    /// Whether two rules limit the same calls in the same unit.
    fn limits_same_calls(&self, other: &Self) -> bool {
        let about = |it: &Self| (it.per_client, it.what, it.unit);
        about(self) == about(other)
    }
}

/// Prints the rule in its canonical form, which identifies it in metrics, in logs and on the status
/// page.
impl fmt::Display for RateRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.per_client {
            write!(f, "{PER_CLIENT}:")?;
        }
        f.write_str(match self.what {
            Limited::Rpc(rpc) => rpc.method,
            Limited::Class(class) => class.name(),
            Limited::All => ALL,
        })?;
        let amount = |amount: u64| match self.unit {
            Unit::Calls => amount.to_string(),
            Unit::Bytes => parse::shown_bytes(amount),
        };
        write!(f, "={}/{}", amount(self.rate), amount(self.burst))
    }
}

/// The rules of a list, without those that are invalid. Each error is reported.
pub(crate) fn rules(field: &Field, errors: &mut Vec<ConfigError>) -> Vec<RateRule> {
    let mut rules: Vec<RateRule> = Vec::new();
    each(field, errors, |text| {
        let rule = parse_rule(text)?;
        if rules.iter().any(|other| other.limits_same_calls(&rule)) {
            let reason = "another rule limits the same calls in the same unit";
            return Err(refusal(reason, "remove one of them"));
        }
        if rules.len() == RULES_MAX {
            return Err(refusal("one rule too many", format!("write at most {RULES_MAX} rules")));
        }
        rules.push(rule);
        Ok(())
    });
    rules
}

fn parse_rule(text: &str) -> Parsed<RateRule> {
    let example = "write for example Put=5000/10000 or client:read=64MiB";
    let (calls, amounts) =
        text.split_once('=').ok_or_else(|| refusal("it has no rate", example))?;
    let (per_client, what) = match calls.split_once(':') {
        None => (false, calls),
        Some((PER_CLIENT, what)) => (true, what),
        Some(_) => {
            return Err(refusal("only `client:` may precede the calls", example));
        }
    };
    let what = parse_limited(what.trim())?;

    let (rate, burst) = match amounts.split_once('/') {
        Some((rate, burst)) => (rate.trim(), Some(burst.trim())),
        None => (amounts.trim(), None),
    };
    refuse_ambiguous_unit(rate)?;
    if let Some(burst) = burst {
        refuse_ambiguous_unit(burst)?;
    }

    let unit = if parse::is_whole_number(rate) { Unit::Calls } else { Unit::Bytes };
    let rate = parse_amount(rate, unit)?;
    if unit == Unit::Bytes && what.is_watch() {
        let remedy = "write new watches a second, as in watch=1000";
        return Err(refusal("the bytes of watches are never limited", remedy));
    }
    let burst = match burst {
        Some(burst) if parse::is_whole_number(burst) != (unit == Unit::Calls) => {
            let remedy = "write both as calls, or both as sizes, as in 64MiB/128MiB";
            return Err(refusal("rate and burst have different units", remedy));
        }
        Some(burst) => parse_amount(burst, unit)?,
        None => rate * DEFAULT_BURST_SECONDS,
    };
    Ok(RateRule { per_client, what, unit, rate, burst })
}

/// Refuses an amount such as `5k` or `5Mi`, which may mean calls or bytes.
fn refuse_ambiguous_unit(amount: &str) -> Parsed<()> {
    let Some(letter) = missing_byte_suffix(amount) else { return Ok(()) };
    let number = parse::bytes(amount)?;
    let reason = format!("{amount:?} may mean calls or bytes");
    let remedy = format!("write {number} for calls, or {amount}{letter} for bytes");
    Err(refusal(reason, remedy))
}

/// If `text` ends in a bare multiplier such as `k` or `Mi`, returns the letter that would make it
/// bytes: `b` after a lower-case multiplier, otherwise `B`.
fn missing_byte_suffix(text: &str) -> Option<char> {
    let (_, after_number) = parse::split_after_number(text);
    let suffix = after_number.trim_start();
    let is_bare_multiplier = !suffix.is_empty() && !suffix.ends_with(['b', 'B']);
    if !is_bare_multiplier || parse::bytes(text).is_err() {
        return None;
    }
    let is_lower_case = suffix.starts_with(|letter: char| letter.is_ascii_lowercase());
    Some(if is_lower_case { 'b' } else { 'B' })
}

fn parse_amount(text: &str, unit: Unit) -> Parsed<u64> {
    let (least, most) = match unit {
        Unit::Calls => (1, CALLS_MAX),
        Unit::Bytes => (BYTES_MIN, BYTES_MAX),
    };
    let example = "write calls a second, as in 500, or bytes a second, as in 64MiB";
    // A number of calls parses as a size without a suffix.
    match parse::bytes(text) {
        Ok(0) => Err(refusal("0 would let no call pass", "write at least 1, or remove the rule")),
        Ok(amount) if amount < least => Err(refusal("too small", "write at least 1KiB")),
        Ok(amount) if amount > most => {
            Err(refusal("too large", "write at most 10000000 calls or 10GiB, or remove the rule"))
        }
        Ok(amount) => Ok(amount),
        Err(_) => Err(refusal(format!("{text:?} is no rate"), example)),
    }
}

/// A method (`Put`, `KV/Put`, `/etcdserverpb.KV/Put`), a class, or `all`.
fn parse_limited(text: &str) -> Parsed<Limited> {
    if text == ALL {
        return Ok(Limited::All);
    }
    if let Some(class) = Class::LIMITED.into_iter().find(|class| class.name() == text) {
        return Ok(Limited::Class(class));
    }
    let is_named = |rpc: &&Rpc| {
        let (service, method) = text.trim_start_matches('/').split_once('/').unwrap_or(("", text));
        let has_service = rpc.service.ends_with(&format!(".{service}")) || rpc.service == service;
        rpc.method == method && (service.is_empty() || has_service)
    };
    match RPCS.iter().find(is_named) {
        Some(rpc) if rpc.class == Class::Free => {
            Err(refusal(format!("{} is never limited", rpc.method), "remove the rule"))
        }
        Some(rpc) => Ok(Limited::Rpc(rpc)),
        None => Err(refusal(format!("there is no call {text:?}"), suggest_name(text))),
    }
}

/// Returns the remedy for an unknown call: the most similar name, or a list of examples.
fn suggest_name(text: &str) -> String {
    let method = text.rsplit('/').next().unwrap_or(text).to_lowercase();
    let methods = RPCS.iter().filter(|rpc| rpc.class != Class::Free).map(|rpc| rpc.method);
    let names = methods.chain(Class::LIMITED.map(Class::name)).chain([ALL]);
    let distances =
        names.map(|name| (strsim::damerau_levenshtein(&method, &name.to_lowercase()), name));
    // A name counts as similar with one edit for every three letters.
    let edits_max = (method.len() / 3).max(1);
    match distances.min().filter(|(distance, _)| *distance <= edits_max) {
        Some((_, name)) => format!("did you mean {name}?"),
        None => "write a method such as Put, read, write, watch, lease, auth, or all".to_owned(),
    }
}

/// The exempt clients of a list, without those that are invalid. Each error is reported.
pub(crate) fn exempt(field: &Field, errors: &mut Vec<ConfigError>) -> Vec<Exempt> {
    let mut clients = Vec::new();
    each(field, errors, |text| {
        clients.push(exempt_client(text)?);
        Ok(())
    });
    clients
}

fn exempt_client(text: &str) -> Parsed<Exempt> {
    match text.split_once(':').map(|(kind, name)| (kind, name.trim())) {
        Some((kind @ ("user" | "cn"), "")) => {
            Err(refusal("it has no name", format!("write the name, as in {kind}:backup")))
        }
        Some(("user", name)) => Ok(Exempt::User(name.to_owned())),
        Some(("cn", name)) => Ok(Exempt::Certificate(name.to_owned())),
        Some(_) | None => network(text).map(Exempt::Network),
    }
}

fn network(text: &str) -> Parsed<IpNet> {
    let address = text.parse::<IpAddr>().map(IpNet::from);
    text.parse().or(address).map_err(|_| {
        // `CN=backup` is how openssl prints a subject.
        let meant = text.split_once([':', '=']).and_then(|(kind, name)| {
            let kind = kind.trim().to_lowercase();
            matches!(kind.as_str(), "user" | "cn").then(|| format!("{kind}:{}", name.trim()))
        });
        let remedy = match meant {
            Some(meant) => format!("did you mean {meant:?}?"),
            None => "write for example user:backup,cn:apiserver,10.0.0.0/8,127.0.0.1".to_owned(),
        };
        refusal("not a user, a certificate, an address or a network", remedy)
    })
}

#[cfg(test)]
#[path = "rates_tests.rs"]
mod tests;
