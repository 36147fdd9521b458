//! Web pages cannot call core, and programs can. The headers are those that each client really
//! sends; `tests/e2e/page/foreign.mjs` tries a browser itself.

use http::Request;
use metastore_tests::client::gateway::Gateway;
use metastore_tests::member::{Core, free_port};
use tokio::net::TcpStream;

const RANGE: &str = "/v3/kv/range";
const GET_PATHS: [&str; 6] =
    ["/metrics", "/health", "/readyz", "/livez", "/version", "/debug/vars"];
const CHROMIUM: &str = "User-Agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36";
const NAME: &str = "Host: a.test:2379";
const ORIGIN: &str = "Origin: http://a.test:2379";
const HANDSHAKE: [&str; 4] = [
    "Connection: Upgrade",
    "Upgrade: websocket",
    "Sec-WebSocket-Version: 13",
    "Sec-WebSocket-Key: MDEyMzQ1Njc4OWFiY2RlZg==",
];

async fn status(address: &str, method: &str, path: &str, headers: &[&str]) -> u16 {
    Gateway::connect(address).await.with(headers).request(method, path, "").await.status
}

async fn status_of_handshake(core: &Core, headers: &[&str]) -> u16 {
    let mut gateway = Gateway::connect(&core.address()).await.with(&[&HANDSHAKE, headers].concat());
    gateway.send("GET", "/v3/watch", "").await;
    gateway.head().await.status
}

/// The status of a gRPC call with an empty request.
async fn status_of_grpc(core: &Core, agent: &str) -> u16 {
    let stream = TcpStream::connect(core.address()).await.unwrap();
    let (mut sender, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let request = Request::post("http://a.test/etcdserverpb.Maintenance/Status")
        .header("content-type", "application/grpc")
        .header("origin", "http://a.test:2379")
        .header("user-agent", agent);
    let (response, mut body) = sender.send_request(request.body(()).unwrap(), false).unwrap();
    // Core may refuse the call before it has the body.
    drop(body.send_data(vec![0; 5].into(), true));
    response.await.unwrap().status().as_u16()
}

#[tokio::test]
async fn a_page_is_refused_with_own_and_with_etcds_defaults() {
    let directory = tempfile::tempdir().unwrap();
    let yaml = directory.path().join("etcd.yaml");
    std::fs::write(&yaml, "name: default\ncors:\n").unwrap();
    for variables in [&[][..], &[("ETCD_CONFIG_FILE", yaml.to_str().unwrap())]] {
        let core = Core::start_with(variables).await;
        let address = core.address();
        for origin in [ORIGIN, "Origin: null", "Origin: http://localhost:8080"] {
            assert_eq!(status(&address, "POST", RANGE, &[origin]).await, 403, "{origin}");
            assert_eq!(status(&address, "GET", "/metrics", &[origin]).await, 403, "{origin}");
            assert_eq!(status_of_handshake(&core, &[origin, CHROMIUM]).await, 403, "{origin}");
        }
        assert_eq!(status_of_handshake(&core, &[ORIGIN]).await, 403);
        assert_eq!(status_of_grpc(&core, "Mozilla/5.0").await, 403);
        let mut page = Gateway::connect(&address).await.with(&[ORIGIN]);
        let preflight = page.request("OPTIONS", RANGE, "").await;
        assert_eq!(preflight.header("access-control-allow-origin"), None);
    }
}

#[tokio::test]
async fn a_page_whose_name_resolves_to_core_is_refused_on_every_path() {
    let metrics = format!("127.0.0.1:{}", free_port());
    let url = format!("http://{metrics}");
    let core = Core::start_with(&[("METASTORE_LISTEN_METRICS_URLS", &url)]).await;
    let address = core.address();
    assert_eq!(status(&address, "POST", RANGE, &[NAME, ORIGIN, CHROMIUM]).await, 403);
    assert_eq!(status_of_handshake(&core, &[NAME, ORIGIN, CHROMIUM]).await, 403);
    let disguised_firefox = [NAME, "User-Agent: node", "Accept-Language: *"];
    for headers in [&[NAME, CHROMIUM][..], &disguised_firefox] {
        for path in GET_PATHS {
            assert_eq!(status(&address, "GET", path, headers).await, 403, "{path} {headers:?}");
        }
        assert_eq!(status(&metrics, "GET", "/metrics", headers).await, 403);
    }
    for host in ["Host: localhost:2379", "Host: 127.0.0.1:2379", "Host: [::1]"] {
        assert_eq!(status(&address, "GET", "/metrics", &[host, CHROMIUM]).await, 200, "{host}");
    }
}

#[tokio::test]
async fn programs_call_under_any_name() {
    let node = [NAME, "User-Agent: node", "Accept-Language: *", "Sec-Fetch-Mode: cors"];
    for variables in [&[][..], &[("METASTORE_CORS", "https://ui.example")]] {
        let core = Core::start_with(variables).await;
        for headers in [&[NAME][..], &node] {
            assert_eq!(status(&core.address(), "GET", "/version", headers).await, 200);
            let path = "/v3/maintenance/status";
            assert_eq!(status(&core.address(), "POST", path, headers).await, 200);
        }
        let websocket_client = [NAME, ORIGIN];
        let go_net = [NAME, "Origin: http://localhost/"];
        for headers in [&websocket_client[..], &go_net, &node] {
            assert_eq!(status_of_handshake(&core, headers).await, 101, "{headers:?}");
        }
        assert_eq!(status_of_grpc(&core, "grpc-go/1.80").await, 200);
    }
}

#[tokio::test]
async fn a_listed_page_is_served_under_its_own_name() {
    for listed in ["http://a.test:2379", "*"] {
        let core = Core::start_with(&[("METASTORE_CORS", listed)]).await;
        assert_eq!(status(&core.address(), "GET", "/metrics", &[NAME, CHROMIUM]).await, 200);
        assert_eq!(status_of_handshake(&core, &[NAME, ORIGIN, CHROMIUM]).await, 101);
        assert_eq!(status_of_grpc(&core, "Mozilla/5.0").await, 200);
    }
}
