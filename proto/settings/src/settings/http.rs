//! The settings for plain HTTP on the client port: the JSON gateway, and the allowed origins and
//! hosts. The names are the same as in etcd.

use metastore_messages::web_pages::{Page, without_port};
use url::Url;

use crate::finding::ConfigError;
use crate::table::Fields;
use crate::value::parse::{self, Parsed, refusal};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpSettings {
    pub enable_grpc_gateway: bool,
    /// Origins as browsers write them: in lower case, and without the ports 80 and 443.
    pub cors: Allowed,
    /// The names and addresses that the `Host` header may contain, without ports and brackets.
    pub host_whitelist: Allowed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Allowed {
    Any,
    Only(Vec<String>),
}

impl Allowed {
    /// Whether `name` is allowed. The comparison ignores case.
    pub fn has(&self, name: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Only(names) => names.iter().any(|it| it.eq_ignore_ascii_case(name)),
        }
    }

    /// The listed names. `*` lists none.
    fn names(&self) -> &[String] {
        match self {
            Self::Any => &[],
            Self::Only(names) => names,
        }
    }

    /// Parses a comma-separated list, in which a `*` allows everything.
    fn parse(text: &str, parse_item: fn(&str) -> Parsed<String>) -> Parsed<Self> {
        let listed = || text.split(',').map(str::trim).filter(|it| !it.is_empty());
        if listed().any(|it| it == "*") {
            return Ok(Self::Any);
        }
        listed().map(parse_item).collect::<Parsed<_>>().map(Self::Only)
    }
}

impl HttpSettings {
    pub(crate) fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        Self {
            enable_grpc_gateway: fields.enable_grpc_gateway.take(errors, parse::boolean),
            cors: fields.cors.take(errors, |text| Allowed::parse(text, origin)),
            host_whitelist: fields.host_whitelist.take(errors, host_whitelist),
        }
    }

    /// Whether the operator allows the requests of this web page.
    pub fn allows(&self, page: Page<'_>) -> bool {
        match page {
            Page::Origin(origin) => self.cors.has(origin),
            // A name that occurs in either list is the operator's, so no stranger can rebind it.
            Page::Host(host) if self.cors != Allowed::Any => {
                let origins = self.cors.names().iter().filter_map(|it| it.split_once("://"));
                let of_origins = origins.map(|(_scheme, authority)| without_port(authority));
                let whitelisted = self.host_whitelist.names().iter().map(String::as_str);
                of_origins.chain(whitelisted).any(|name| name.eq_ignore_ascii_case(host))
            }
            Page::Host(_) | Page::Unknown => self.cors == Allowed::Any,
        }
    }
}

fn origin(text: &str) -> Parsed<String> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let is_bare = |url: &Url| url.path() == "/" && url.query().is_none() && !text.contains('*');
    url.filter(is_bare).map(|url| url.origin().ascii_serialization()).ok_or_else(|| {
        let remedy =
            "write * or origins without paths, as in https://ui.example,http://localhost:8080";
        refusal("not a list of origins", remedy)
    })
}

/// As in etcd, an empty list allows every host.
fn host_whitelist(text: &str) -> Parsed<Allowed> {
    let allowed = Allowed::parse(text, host)?;
    Ok(if allowed.names().is_empty() { Allowed::Any } else { allowed })
}

/// Removes the brackets of an IPv6 address. As in etcd, any text is accepted; an invalid host
/// simply matches no request.
fn host(text: &str) -> Parsed<String> {
    parse::text(text.trim_start_matches('[').trim_end_matches(']'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_is_kept_as_browsers_send_it() {
        let allowed = Allowed::parse("http://A.example:80, https://b.example:8443/", origin);
        let expected = ["http://a.example", "https://b.example:8443"].map(str::to_owned);
        assert_eq!(allowed, Ok(Allowed::Only(expected.into())));
        for none in ["", " , "] {
            assert_eq!(Allowed::parse(none, origin), Ok(Allowed::Only(Vec::new())), "{none}");
            assert_eq!(host_whitelist(none), Ok(Allowed::Any), "{none}");
        }
        for any in ["*", "http://a.example,*"] {
            assert_eq!(Allowed::parse(any, origin), Ok(Allowed::Any), "{any}");
        }
        for wrong in ["a.example", "a.example:80", "http://a.example/ui", "http://*.example"] {
            assert!(Allowed::parse(wrong, origin).is_err(), "{wrong}");
        }
    }
}
