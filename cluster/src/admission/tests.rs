//! Connection limiters with real sockets on loopback. Addresses from 127.0.0.2 on stand for other clients.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::sync::mpsc;

use super::*;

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
    shed: AtomicUsize,
}

impl Load for Arc<TestLoad> {
    fn is_busy(&self) -> bool {
        self.is_busy.load(Ordering::Relaxed)
    }

    fn note_shed(&self) {
        self.shed.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test(start_paused = true)]
async fn fifty_connections_a_second_pass_as_long_as_the_node_is_busy() {
    let load = Arc::new(TestLoad::default());
    let mut shedder = Shedder::new(&load);
    let mut admitted = || (0..200).filter(|_| !shedder.sheds()).count();
    assert_eq!(admitted(), 200);
    load.is_busy.store(true, Ordering::Relaxed);
    assert_eq!(admitted(), 50);
    sleep(Duration::from_millis(510)).await;
    assert_eq!(admitted(), 25);
    load.is_busy.store(false, Ordering::Relaxed);
    assert_eq!(admitted(), 200);
    assert_eq!(load.shed.load(Ordering::Relaxed), 150 + 175);
}

/// No timer runs, so the paused clock stands still.
#[tokio::test(start_paused = true)]
async fn each_listener_of_a_busy_node_closes_its_excess_connections_unread() -> io::Result<()> {
    let load = Arc::new(TestLoad { is_busy: true.into(), ..TestLoad::default() });
    let limiter = ConnectionLimiter::new("test", Limits::without_login(200)).shedding(load);
    for _ in 0..2 {
        let (listener, stop) = (TcpListener::bind("127.0.0.1:0").await?, CancellationToken::new());
        let mut admitted = Vec::new();
        let accepting = limiter.accept_each(&listener, &stop, |arrival| {
            admitted.push(arrival);
            assert!(admitted.len() <= 50);
        });
        let connecting = async {
            let _stop = stop.clone().drop_guard();
            for _ in 0..50 {
                TcpStream::connect(listener.local_addr()?).await?;
            }
            TcpStream::connect(listener.local_addr()?).await?.read(&mut [0]).await
        };
        assert_eq!(tokio::join!(accepting, connecting).1?, 0);
        assert_eq!(admitted.len(), 50);
    }
    Ok(())
}
