//! Fetches the pages that nodes serve without a login: metrics and health. Also reads the answers on a kept connection.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// Fetches a page. Fails if the status is not 200.
pub async fn get(address: SocketAddr, path: &str) -> anyhow::Result<String> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        let request =
            format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        anyhow::Ok(response)
    };
    let response = timeout(ANSWER_TIMEOUT, exchange).await.context("no answer")??;
    let (head, body) = response.split_once("\r\n\r\n").context("not HTTP")?;
    if !head.starts_with("HTTP/1.1 200") {
        bail!("{} {body}", head.lines().next().unwrap_or_default());
    }
    Ok(body.to_owned())
}

/// Reads the head and the body of the next answer. Fails if the status is not 200.
pub(crate) async fn answer(
    stream: &mut (impl AsyncBufRead + Unpin),
) -> anyhow::Result<(String, Vec<u8>)> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(stream.read_line(&mut head).await? > 0, "the hub has closed the connection");
    }
    ensure!(head.starts_with("HTTP/1.1 200 "), "the hub has answered {head:?}");
    let mut body = Vec::new();
    if let Some(length) = header(&head, "content-length") {
        body.resize(length.parse()?, 0);
        stream.read_exact(&mut body).await?;
        return Ok((head, body));
    }
    // Without a length, the body comes in chunks. The last one is empty.
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await?;
        let size = usize::from_str_radix(line.trim_end(), 16).context("a chunk has no size")?;
        let start = body.len();
        body.resize(start + size + "\r\n".len(), 0);
        stream.read_exact(&mut body[start..]).await?;
        body.truncate(start + size);
        if size == 0 {
            return Ok((head, body));
        }
    }
}

/// The value of a header in the head of an answer.
pub(crate) fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    let mut headers = head.lines().filter_map(|line| line.split_once(": "));
    headers.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

/// The value of a metric without labels; `None` if the page does not have it, because nothing was counted yet.
pub fn metric(page: &str, name: &str) -> Option<f64> {
    let line = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_answer_ends_after_its_last_chunk_or_at_its_length() {
        let chunked = "HTTP/1.1 200 OK\r\n\r\na\r\n0123456789\r\n1\r\n!\r\n0\r\n\r\n";
        let both = format!("{chunked}HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\non");
        let mut stream = both.as_bytes();
        assert_eq!(answer(&mut stream).await.unwrap().1, b"0123456789!");
        assert_eq!(answer(&mut stream).await.unwrap().1, b"on");
        assert!(answer(&mut stream).await.is_err());
    }

    #[test]
    fn a_metric_is_found_by_its_whole_name() {
        let page = "# TYPE sent counter\nsent_total 3\nsent 2.5\nsent{to=\"a\"} 1\n";
        assert_eq!(metric(page, "sent"), Some(2.5));
        assert_eq!(metric(page, "sent_total"), Some(3.0));
        assert_eq!(metric(page, "se"), None);
    }
}
