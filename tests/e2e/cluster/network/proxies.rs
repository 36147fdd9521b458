//! A member whose peer URL leads to a server of HTTP/1.1, such as a proxy.

use metastore_tests::cluster::{launch, list};
use metastore_tests::operator::logged;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

#[tokio::test]
async fn the_log_says_that_a_proxy_must_pass_tcp_or_grpc() {
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut list = list(2);
    list[1] = format!("m1=http://{}", proxy.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut stream, _address)) = proxy.accept().await {
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n").await.ok();
            stream.read_to_end(&mut Vec::new()).await.ok();
        }
    });
    logged(&launch(&list, 0, &[]), "a proxy between members must pass TCP or gRPC").await;
}
