//! Rate-limits the page and the metrics, so that a client in a loop cannot occupy the sidecar's one
//! thread. Probes are never limited: a refused probe could make kubelet restart a healthy core.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use axum::http::header::RETRY_AFTER;
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Response};
use governor::middleware::NoOpMiddleware;
use tokio::time::sleep;
use tonic::body::Body;
use tower::ServiceBuilder;
use tower_governor::governor::{GovernorConfig, GovernorConfigBuilder};
use tower_governor::key_extractor::KeyExtractor;
use tower_governor::{GovernorError, GovernorLayer};

/// The sustained rate that one client is allowed. An open page sends a request every two seconds,
/// so this serves a hundred pages behind one address. The thread can answer thousands.
const PER_SECOND: u32 = 50;
/// The requests that one client may send at once, such as when a browser restores all its tabs.
const BURST: u32 = 4 * PER_SECOND;
/// How often the guard forgets idle clients, which are those that may send a full burst again.
const TIDY_INTERVAL: Duration = Duration::from_secs(1);

/// The rate limiter, with the recent use of each client. Clones share their state.
#[derive(Clone)]
pub struct Guard {
    governor: Arc<GovernorConfig<ByNetwork, NoOpMiddleware>>,
}

impl Default for Guard {
    fn default() -> Self {
        let mut config = GovernorConfigBuilder::default().key_extractor(ByNetwork);
        config.period(Duration::from_secs(1) / PER_SECOND).burst_size(BURST);
        let governor = config.finish().expect("neither the rate nor the burst is 0");
        Self { governor: Arc::new(governor) }
    }
}

impl Guard {
    /// Limits the request rate of each client on these routes. Excess requests get status 429.
    pub fn protect<S>(&self, routes: Router<S>) -> Router<S>
    where
        S: Clone + Send + Sync + 'static,
    {
        let guard = GovernorLayer::new(Arc::clone(&self.governor)).error_handler(refusal_response);
        // The responses use tonic's body type. tower-governor's feature for axum's body would
        // indirectly enable tracing's feature `log`, which slows down each log line of both
        // programs.
        let with_tonic_body = |response: Response| response.map(Body::new);
        routes.layer(ServiceBuilder::new().layer(guard).map_response(with_tonic_body))
    }

    /// Periodically forgets idle clients, so that their table stays small. Runs until dropped.
    pub async fn tidy(self) {
        loop {
            sleep(TIDY_INTERVAL).await;
            self.governor.limiter().retain_recent();
            self.governor.limiter().shrink_to_fit();
        }
    }
}

fn refusal_response(error: GovernorError) -> Response<Body> {
    let response = match error {
        GovernorError::TooManyRequests { wait_time, .. } => {
            // `wait_time` is rounded down to seconds, so add 1.
            let again = [(RETRY_AFTER, wait_time.saturating_add(1).to_string())];
            (StatusCode::TOO_MANY_REQUESTS, again, "429 too many requests\n").into_response()
        }
        // The first call is governor's, and the second converts its result to axum's body type.
        other => other.into_response().into_response(),
    };
    response.map(Body::new)
}

/// Tells clients apart by their IPv4 address or their IPv6 /64 prefix: one host may use a whole
/// /64. Headers such as `X-Forwarded-For` are ignored.
#[derive(Clone, Copy, Debug)]
pub struct ByNetwork;

impl KeyExtractor for ByNetwork {
    type Key = IpAddr;

    /// `serve.rs` adds the address to each request.
    fn extract<T>(&self, request: &Request<T>) -> Result<IpAddr, GovernorError> {
        let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
        Ok(peer.map_or(Ipv4Addr::UNSPECIFIED.into(), |peer| network(peer.0.ip())))
    }
}

fn network(address: IpAddr) -> IpAddr {
    const PREFIX_64_MASK: u128 = u128::MAX << 64;
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & PREFIX_64_MASK).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use tower::ServiceExt;

    use super::*;

    async fn ask(router: &Router, client: &str) -> Response {
        let mut request = Request::new(axum::body::Body::empty());
        let address = SocketAddr::new(client.parse().unwrap(), 1);
        request.extensions_mut().insert(ConnectInfo(address));
        router.clone().oneshot(request).await.unwrap()
    }

    #[tokio::test]
    async fn a_client_that_asks_too_often_is_told_when_to_come_again() {
        let guard = Guard::default();
        let router = guard.protect(Router::new().route("/", get(async || "page")));
        let refused = loop {
            let response = ask(&router, "10.0.0.1").await;
            if response.status() != StatusCode::OK {
                break response;
            }
        };
        assert_eq!(refused.status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(refused.headers()[RETRY_AFTER], "1");
        assert_eq!(ask(&router, "10.0.0.2").await.status(), StatusCode::OK);
        assert_eq!(guard.governor.limiter().len(), 2);
    }

    #[test]
    fn a_client_is_an_ipv4_address_or_an_ipv6_network() {
        for (address, client) in [
            ("10.0.0.7", "10.0.0.7"),
            ("::ffff:10.0.0.7", "10.0.0.7"),
            ("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::"),
            ("::1", "::"),
        ] {
            assert_eq!(network(address.parse().unwrap()).to_string(), client);
        }
    }
}
