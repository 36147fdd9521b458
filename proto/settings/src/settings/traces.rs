//! Where traces go, and how many calls are traced. Names and values are those of etcd 3.7.

use crate::finding::{ConfigError, Warning};
use crate::table::Fields;
use crate::value::parse::{self, Parsed, refusal};

/// Collector ports that do not accept OTLP over gRPC: the port for OTLP over HTTP, and Jaeger's
/// legacy port.
const NON_GRPC_PORTS: [&str; 2] = ["4318", "14268"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceSettings {
    pub enable_distributed_tracing: bool,
    /// The collector's URL: `http://HOST:PORT`, or with `https`.
    pub address: String,
    pub service_name: String,
    /// Empty: the member's name.
    pub instance_id: String,
    /// The calls per million that are traced if the client has made no sampling decision.
    pub sampling_rate: u32,
}

impl TraceSettings {
    pub(crate) fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        Self {
            enable_distributed_tracing: fields
                .enable_distributed_tracing
                .take(errors, parse::boolean),
            address: fields.distributed_tracing_address.take(errors, address),
            service_name: fields.distributed_tracing_service_name.take(errors, parse::text),
            instance_id: fields.distributed_tracing_instance_id.take(errors, parse::text),
            sampling_rate: fields.distributed_tracing_sampling_rate.take(errors, parse::millionths),
        }
    }
}

/// The collector's URL. `HOST:PORT` without a scheme means no TLS, as in etcd.
fn address(text: &str) -> Parsed<String> {
    let refused = || {
        let remedy = "write the collector's host and port, as in collector:4317, or with https://";
        refusal("not a host and a port", remedy)
    };
    // gRPC writes `HOST:PORT` as `dns:///HOST:PORT`, too.
    let text = text.strip_prefix("dns:///").unwrap_or(text);
    let (scheme, authority) = text.split_once("://").unwrap_or(("http", text));
    let (host, port) = authority.trim_end_matches('/').rsplit_once(':').ok_or_else(refused)?;
    let is_host = !host.is_empty() && !host.contains(['/', '@', ' ', '?', '#']);
    let is_port = port.parse::<u16>().is_ok_and(|port| port > 0);
    match scheme {
        "http" | "https" if is_host && is_port => Ok(format!("{scheme}://{host}:{port}")),
        _ => Err(refused()),
    }
}

/// Warns of the ports 4318 and 14268: a collector listens there, but not for OTLP over gRPC.
pub(crate) fn wrong_port(fields: &Fields, settings: &TraceSettings) -> Option<Warning> {
    let port = settings.address.rsplit(':').next().filter(|port| NON_GRPC_PORTS.contains(port))?;
    settings.enable_distributed_tracing.then(|| {
        let reason = format!("port {port} does not take OTLP over gRPC");
        let remedy = "write port 4317, which collectors and Jaeger have for that";
        fields.distributed_tracing_address.finding(reason, remedy)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Review, review};

    #[test]
    fn an_address_is_a_host_and_a_port() {
        for (text, url) in [
            ("localhost:4317", "http://localhost:4317"),
            ("http://a.example:4317/", "http://a.example:4317"),
            ("https://a.example:443", "https://a.example:443"),
            ("[::1]:4317", "http://[::1]:4317"),
        ] {
            assert_eq!(address(text).as_deref(), Ok(url));
        }
        for text in ["", "localhost", "a:0", "a:b", ":4317", "ftp://a:1", "u@a:1", "a/b:1"] {
            assert!(address(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_port_without_grpc_is_named() {
        let read = |port: &str| {
            let address = ("METASTORE_DISTRIBUTED_TRACING_ADDRESS", format!("a:{port}"));
            let on = ("METASTORE_ENABLE_DISTRIBUTED_TRACING", "true".to_owned());
            let vars = [address, on].map(|(name, text)| (name.into(), text.into()));
            let Review { warnings, .. } = review(vars, |_| Ok(String::new()));
            warnings.iter().map(ToString::to_string).collect::<String>()
        };
        assert!(read("14268").contains("write port 4317") && read("4318").contains("4317"));
        assert_eq!(read("4317"), "");
    }

    #[test]
    fn a_sampling_rate_is_written_in_three_ways() {
        for (text, rate) in [("0", 0), ("10000", 10_000), ("1%", 10_000), ("0.01", 10_000)] {
            assert_eq!(parse::millionths(text), Ok(rate), "{text}");
        }
        for (text, rate) in
            [("1.0", 1_000_000), ("100%", 1_000_000), ("0.000001", 1), ("5e-05", 50)]
        {
            assert_eq!(parse::millionths(text), Ok(rate), "{text}");
        }
        for text in ["100.1%", "1.1", "-1", "all", "%", "", "nan", "1e3"] {
            assert!(parse::millionths(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_address_may_be_a_target_of_grpc() {
        assert_eq!(address("dns:///collector:4317").as_deref(), Ok("http://collector:4317"));
    }
}
