//! Connection limiters with real sockets on loopback. Addresses from 127.0.0.2 on stand for other clients.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::sync::{Notify, mpsc};

use super::*;
use crate::overload::reads::Reads;

const LIMITS: Limits = Limits { unauthenticated: 8, authenticated: 4, authenticated_per_device: 2 };
const PATIENCE: Duration = Duration::from_secs(30);

/// A port that answers each client with the address it sees, and keeps the connection.
struct Port {
    address: SocketAddr,
    met: mpsc::Receiver<(TcpStream, ConnectionPermit)>,
    _stop: tokio_util::sync::DropGuard,
}

async fn port(proxies: &[&str]) -> Port {
    port_with(LIMITS, proxies).await
}

async fn port_with(limits: Limits, proxies: &[&str]) -> Port {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    let proxies = proxies.iter().map(|proxy| proxy.parse().expect("a network")).collect();
    let limiter = ConnectionLimiter::behind("test", limits, proxies);
    let (meeting, met) = mpsc::channel(64);
    let stop = CancellationToken::new();
    let stopped = stop.clone();
    tokio::spawn(async move {
        limiter
            .accept_each(&listener, &stopped, |arrival| {
                let meeting = meeting.clone();
                tokio::spawn(async move {
                    let greeting = arrival.handshake(PATIENCE, async |mut socket| {
                        socket.write_all(b"welcome").await?;
                        Ok(socket)
                    });
                    if let Ok(met) = greeting.await {
                        meeting.send(met).await.ok();
                    }
                });
            })
            .await;
    });
    Port { address, met, _stop: stop.drop_guard() }
}

async fn connect(port: &Port, from: u8) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::new(127, 0, 0, from), 0).into())?;
    socket.connect(port.address).await
}

/// Connects, sends something, and is accepted: a well-behaved client.
async fn be_met(
    port: &mut Port,
    from: u8,
    words: &[u8],
) -> io::Result<(TcpStream, ConnectionPermit)> {
    let mut client = connect(port, from).await?;
    client.write_all(words).await?;
    let mut welcome = [0; 7];
    timeout(PATIENCE, client.read_exact(&mut welcome)).await??;
    let (_, permit) = port.met.recv().await.expect("it was met");
    Ok((client, permit))
}

#[tokio::test]
async fn silent_connections_that_are_renewed_at_once_keep_nobody_out() -> io::Result<()> {
    let limits = Limits { unauthenticated: 128, ..LIMITS };
    let mut port = port_with(limits, &[]).await;
    let address = port.address;
    let strangers: Vec<_> = (0..limits.unauthenticated + 16)
        .map(|_| {
            tokio::spawn(async move {
                while let Ok(mut silent) = TcpStream::connect(address).await {
                    // Until the limiter closes it.
                    silent.read_to_end(&mut Vec::new()).await.ok();
                }
            })
        })
        .collect();
    for _ in 0..50 {
        // Also a client with the same address as the strangers.
        be_met(&mut port, 1, b"hello").await?;
        be_met(&mut port, 2, b"hello").await?;
    }
    strangers.iter().for_each(tokio::task::JoinHandle::abort);
    Ok(())
}

#[tokio::test]
async fn a_proxy_that_is_believed_names_its_client_and_nobody_else_can() -> io::Result<()> {
    const HEADER: &[u8] = b"PROXY TCP4 198.51.100.7 10.0.0.1 50000 8883\r\nhello";
    let mut port = port(&["127.0.0.2/32"]).await;
    let (_client, permit) = be_met(&mut port, 2, HEADER).await?;
    assert_eq!(permit.address().to_string(), "198.51.100.7");
    let (_client, permit) = be_met(&mut port, 3, HEADER).await?;
    assert_eq!(permit.address().to_string(), "127.0.0.3");
    assert!(be_met(&mut port, 2, b"hello without a header").await.is_err());
    Ok(())
}

#[tokio::test]
async fn identities_behind_one_address_have_shares_of_their_own() {
    let limiter = ConnectionLimiter::new("test", LIMITS);
    let connect = |name: &str| {
        let permit = limiter.admit(Ipv4Addr::LOCALHOST.into()).expect("there is room");
        permit.prove(&Holder::Policy(name.into())).map(|()| permit)
    };
    let held = ["a", "a", "a", "b", "c", "d"].map(connect);
    let refusals = held.each_ref().map(|permit| permit.as_ref().err().copied());
    assert_eq!(refusals, [None, None, Some(Refusal::Crowded), None, None, Some(Refusal::Full)]);
    let reuse = |permit: &ConnectionPermit, name: &str| permit.prove(&Holder::Policy(name.into()));
    assert_eq!(reuse(held[0].as_ref().unwrap(), "d"), Ok(()), "it has its slot of the full port");
    drop(held);
    let [reused, _kept] = ["a", "a"].map(|name| connect(name).expect("the others have left"));
    assert_eq!(reuse(&reused, "b"), Ok(()));
    let permit = Arc::new(connect("a").expect("the reused connection counts for the other"));
    assert_eq!(reuse(&reused, "a"), Err(Refusal::Crowded));
    let (near, _far) = tokio::io::duplex(16);
    let mut stream = RevocableStream::new(near, Arc::clone(&permit));
    permit.revoke();
    stream.read_u8().await.expect_err("it is revoked");
}

#[tokio::test]
async fn a_connection_whose_permit_is_given_away_breaks_off_unless_it_is_proven() -> io::Result<()>
{
    let mut port = port(&[]).await;
    let (_one, permit) = be_met(&mut port, 1, b"hello").await?;
    permit.prove(&Holder::Hub).expect("there is room");
    let (near, _far) = tokio::io::duplex(16);
    let mut authenticated = RevocableStream::new(near, Arc::new(permit));
    let (_two, permit) = be_met(&mut port, 1, b"hello").await?;
    let (near, _far) = tokio::io::duplex(16);
    let mut unauthenticated = RevocableStream::new(near, Arc::new(permit));

    let mut crowd = Vec::new();
    for _ in 2..=LIMITS.unauthenticated {
        crowd.push(be_met(&mut port, 1, b"hello").await?);
    }
    // A client from elsewhere takes the permit of the oldest one.
    let _newcomer = be_met(&mut port, 2, b"hello").await?;
    let read = timeout(PATIENCE, unauthenticated.read_u8()).await?;
    assert_eq!(read.expect_err("cut off").kind(), io::ErrorKind::ConnectionAborted);
    assert!(futures::poll!(std::pin::pin!(authenticated.read_u8())).is_pending(), "it goes on");
    Ok(())
}

#[derive(Debug, Default)]
struct TestLoad {
    is_busy: AtomicBool,
    noted: Notify,
}

impl Load for Arc<TestLoad> {
    fn queue_delay(&self) -> Duration {
        Duration::from_secs(if self.is_busy.load(Ordering::Relaxed) { 5 } else { 0 })
    }

    fn note_held(&self) {
        self.noted.notify_one();
    }

    fn reads(&self) -> Arc<Reads> {
        Arc::default()
    }
}

#[tokio::test]
async fn a_busy_node_holds_connections_lets_the_newest_in_and_drops_those_that_have_left()
-> io::Result<()> {
    let load = Arc::new(TestLoad { is_busy: true.into(), ..TestLoad::default() });
    // More connections wait than may be unauthenticated.
    let limits = Limits { authenticated: 200, ..LIMITS };
    let limiter = ConnectionLimiter::new("test", limits).shedding(Arc::clone(&load));
    let (listener, stop) = (TcpListener::bind("127.0.0.1:0").await?, CancellationToken::new());
    let mut clients = Vec::new();
    for _ in 0..100 {
        clients.push(TcpStream::connect(listener.local_addr()?).await?);
    }
    let addresses: Vec<_> = clients.iter().map(TcpStream::local_addr).collect::<io::Result<_>>()?;
    let (mut entered, mut leaving) = (Vec::new(), clients.drain(20..30).collect::<Vec<_>>());
    for client in &mut leaving {
        client.shutdown().await?;
    }
    let accepting = limiter.accept_each(&listener, &stop, |arrival| {
        let address = arrival.socket.peer_addr().ok();
        entered.extend(addresses.iter().position(|it| Some(*it) == address));
        if entered.len() == 90 {
            stop.cancel();
        }
    });
    let calming = async {
        load.noted.notified().await;
        load.is_busy.store(false, Ordering::Relaxed);
    };
    timeout(PATIENCE, async { tokio::join!(accepting, calming) }).await?;
    assert!(entered.iter().all(|number| !(20..30).contains(number)), "{entered:?}");
    let place = |number: usize| entered.iter().position(|it| *it == number);
    assert!(place(99) < place(50) && place(50) < place(19), "{entered:?}");
    Ok(())
}
