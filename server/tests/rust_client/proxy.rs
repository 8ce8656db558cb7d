//! A proxy in front of one node, which loses exactly the messages that a test names.
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    LoseRequest,
    LoseReply,
    /// Replaces the reply with a proxy's own error.
    BadGateway,
    /// Keeps the connection open, without a reply.
    StaySilent,
    /// Passes the reply on in eight parts, half a second apart.
    Trickle,
    /// Begins a reply, and adds a byte now and then for ever.
    NeverEnd,
    /// Breaks the connection right after this text in the reply.
    CutAfter(&'static str),
}

/// Each fault is used once, for the first request whose first line contains its text.
type Faults = Arc<Mutex<Vec<(&'static str, Fault)>>>;

pub struct Proxy {
    pub url: String,
    faults: Faults,
}

impl Proxy {
    pub async fn before(node: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy =
            Self { url: listener.local_addr().unwrap().to_string(), faults: Faults::default() };
        let (node, faults) = (node.trim_start_matches("http://").to_owned(), proxy.faults.clone());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(BufReader::new(client), node.clone(), faults.clone()));
            }
        });
        proxy
    }

    pub fn plan(&self, request: &'static str, fault: Fault) {
        self.faults.lock().unwrap().push((request, fault));
    }

    /// Removes the faults that have not happened, and returns their number.
    pub fn clear(&self) -> usize {
        self.faults.lock().unwrap().drain(..).count()
    }
}

async fn relay(mut client: BufReader<TcpStream>, node: String, faults: Faults) -> io::Result<()> {
    let mut head = String::new();
    while client.read_line(&mut head).await? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    client.read_exact(&mut body).await?;
    let fault = {
        let (mut faults, first) = (faults.lock().unwrap(), head.lines().next().unwrap_or_default());
        faults.iter().position(|(text, _)| first.contains(text)).map(|at| faults.remove(at).1)
    };
    if matches!(fault, Some(Fault::LoseRequest)) {
        return Ok(());
    }
    let mut node = TcpStream::connect(node).await?;
    node.write_all(format!("{}\r\nconnection: close\r\n\r\n", head.trim_end()).as_bytes()).await?;
    node.write_all(&body).await?;
    let mut reply = Vec::new();
    match fault {
        None => tokio::io::copy(&mut node, &mut client).await.map(drop),
        Some(Fault::CutAfter(text)) => {
            while !reply.ends_with(text.as_bytes()) {
                reply.push(node.read_u8().await?);
            }
            client.write_all(&reply).await
        }
        Some(fault) => {
            node.read_to_end(&mut reply).await?;
            match fault {
                Fault::BadGateway => {
                    client.write_all(b"HTTP/1.1 502 Bad Gateway\r\nconnection: close\r\n\r\n").await
                }
                Fault::Trickle => {
                    for part in reply.chunks(reply.len().div_ceil(8)) {
                        client.write_all(part).await?;
                        tokio::time::sleep(Duration::from_millis(500)).await;
                    }
                    Ok(())
                }
                Fault::NeverEnd => {
                    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
                    loop {
                        client.write_all(b" ").await?;
                        tokio::time::sleep(Duration::from_millis(200)).await;
                    }
                }
                Fault::StaySilent => client.read_u8().await.map(drop),
                _ => Ok(()),
            }
        }
    }
}
