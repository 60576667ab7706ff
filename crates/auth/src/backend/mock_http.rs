//! A web server on loopback for the tests of the back ends.

use std::net::SocketAddr;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// Starts a server that runs until the test's runtime ends. `answer` gets the text of each
/// request, and returns the status and the body.
pub(super) async fn serve(
    answer: impl Fn(&str) -> (u16, String) + Send + Sync + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut stream = BufReader::new(stream);
            let request = read_request(&mut stream).await;
            let (status, body) = answer(&request);
            let response = format!(
                "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            let written = stream.write_all(response.as_bytes()).await;
            written.expect("the client waits");
        }
    });
    address
}

async fn read_request(stream: &mut BufReader<TcpStream>) -> String {
    let mut head = String::new();
    // The head ends with a line that has only its line break.
    while stream.read_line(&mut head).await.expect("a line") > 2 {}
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "))
        .map_or(0, |length| length.parse::<usize>().expect("a length"));
    let mut body = vec![0_u8; length];
    stream.read_exact(&mut body).await.expect("a body");
    format!("{head}{}", String::from_utf8_lossy(&body))
}
