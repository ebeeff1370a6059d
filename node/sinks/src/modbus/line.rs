//! The one connection to a Modbus host. It dials only the allowed networks, and accepts only the response to its request.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use drover_base::config::Network;
use drover_core::definitions::{Framing, MappedValue, ModbusHost, RegisterTable, WriteFunction};
use drover_types::modbus::{Fault, Span};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_modbus::client::{Client as _, Context, rtu, tcp};
use tokio_modbus::slave::SlaveContext as _;
use tokio_modbus::{Request, Response, Slave};

/// More input than this is no late response.
const DISCARDED_BYTES_MAX: u64 = 4_096;

/// A request that fails or is dropped closes the connection. The next one opens another.
pub struct Line {
    address: String,
    framing: Framing,
    timeout: Duration,
    pause: Duration,
    connect_pause: Duration,
    networks: Arc<[Network]>,
    connection: Option<Connection>,
    /// A response to an earlier request may still arrive.
    is_doubtful: bool,
    free_at: Instant,
}

struct Connection {
    client: Context,
    /// The same socket. The client does not show whether input is waiting.
    socket: std::net::TcpStream,
}

impl Line {
    pub fn new(host: &ModbusHost, networks: Arc<[Network]>) -> Self {
        Self {
            address: host.address.clone(),
            framing: host.framing,
            timeout: Duration::from_millis(host.timeout_ms),
            pause: Duration::from_millis(host.pause_ms),
            connect_pause: Duration::from_millis(host.connect_pause_ms),
            networks,
            connection: None,
            is_doubtful: false,
            free_at: Instant::now(),
        }
    }

    /// Returns exactly the registers of the span. A coil or a discrete input is 0 or 1.
    pub async fn read(&mut self, unit: u8, span: Span) -> Result<Vec<u16>, Fault> {
        self.ready().await?;
        let (start, count) = (span.start as u16, (span.end - span.start) as u16);
        let request = match span.table {
            RegisterTable::Holding => Request::ReadHoldingRegisters(start, count),
            RegisterTable::Input => Request::ReadInputRegisters(start, count),
            RegisterTable::Coil => Request::ReadCoils(start, count),
            RegisterTable::Discrete => Request::ReadDiscreteInputs(start, count),
        };
        self.exchange(unit, request, |response| registers_of(response, count.into())).await
    }

    /// Sends at once, so call [`Self::ready`] first.
    pub(super) async fn write(
        &mut self,
        unit: u8,
        value: &MappedValue,
        registers: &[u16],
    ) -> Result<(), Fault> {
        let address = value.address as u16;
        let (request, echo) = match (value.write, registers) {
            (Some(WriteFunction::Coil), &[on]) => (
                Request::WriteSingleCoil(address, on == 1),
                Response::WriteSingleCoil(address, on == 1),
            ),
            (Some(WriteFunction::Register), &[it]) => (
                Request::WriteSingleRegister(address, it),
                Response::WriteSingleRegister(address, it),
            ),
            (Some(WriteFunction::Registers), _) => (
                Request::WriteMultipleRegisters(address, registers.to_vec().into()),
                Response::WriteMultipleRegisters(address, registers.len() as u16),
            ),
            // A value without `write` is never written.
            _ => return Err(Fault::Exception(1)),
        };
        self.exchange(unit, request, |response| (response == echo).then_some(())).await
    }

    pub(super) fn close(&mut self) {
        self.connection = None;
    }

    /// Connects if necessary, and waits for the host's pauses.
    pub(super) async fn ready(&mut self) -> Result<(), Fault> {
        self.wait_until_free().await;
        // Hosts close idle connections. And with RTU, input that was not asked for would pass for the next response.
        match self.connection.as_ref().map(|it| it.socket.peek(&mut [0])) {
            Some(Err(error)) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Some(Ok(1..)) => self.is_doubtful = true,
            Some(_) | None => {}
        }
        self.close();
        self.connection = Some(Box::pin(self.connect()).await.map_err(Fault::NoConnection)?);
        self.free_at = Instant::now() + self.connect_pause;
        self.wait_until_free().await;
        Ok(())
    }

    fn wait_until_free(&self) -> impl Future<Output = ()> + use<> {
        let free_at = self.free_at;
        // Even a timer that has expired waits for the next millisecond.
        async move {
            if free_at > Instant::now() {
                sleep_until(free_at).await;
            }
        }
    }

    async fn connect(&mut self) -> Result<Connection, String> {
        let dialed = timeout(self.timeout, dial(&self.address, &self.networks)).await;
        let mut stream = dialed.map_err(|_| "timeout".to_owned())??;
        if self.framing == Framing::Rtu && self.is_doubtful {
            let (mut input, mut nowhere) =
                ((&mut stream).take(DISCARDED_BYTES_MAX), tokio::io::sink());
            if timeout(self.timeout, tokio::io::copy(&mut input, &mut nowhere)).await.is_ok() {
                return Err("the host closes the connection, or sends without a request".to_owned());
            }
        }
        self.is_doubtful = false;
        attach(stream, self.framing).map_err(|error| error.kind().to_string())
    }

    /// The client checks the transaction id, the unit and the function. `accept` checks the rest.
    async fn exchange<T>(
        &mut self,
        unit: u8,
        request: Request<'static>,
        accept: impl FnOnce(Response) -> Option<T>,
    ) -> Result<T, Fault> {
        let mut connection = self.connection.take().ok_or(Fault::Closed)?;
        self.is_doubtful = true;
        connection.client.set_slave(Slave(unit));
        let called = timeout(self.timeout, connection.client.call(request)).await;
        self.free_at = Instant::now() + self.pause;
        let result = match called.map_err(|_| Fault::Timeout(self.timeout))?.map_err(fault_of)? {
            Ok(response) => Ok(accept(response).ok_or(Fault::WrongResponse)?),
            Err(exception) => Err(Fault::Exception(exception.into())),
        };
        (self.connection, self.is_doubtful) = (Some(connection), false);
        result
    }
}

/// The error never names the address, because scoped callers read the problems of units.
async fn dial(address: &str, networks: &[Network]) -> Result<TcpStream, String> {
    let mut problem = "the name was not found".to_owned();
    let found: Vec<_> = lookup_host(address).await.into_iter().flatten().collect();
    for target in found {
        problem = match refusal(target.ip(), networks) {
            Some(refusal) => refusal.to_owned(),
            None => match TcpStream::connect(target).await {
                Ok(stream) => return Ok(stream),
                Err(error) => error.kind().to_string(),
            },
        };
    }
    Err(problem)
}

/// Clouds serve their credentials at link-local addresses.
fn refusal(address: IpAddr, networks: &[Network]) -> Option<&'static str> {
    let address = address.to_canonical();
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    if is_link_local {
        return Some("link-local addresses are refused");
    }
    let is_listed = networks.iter().any(|it| it.network().contains(&address));
    (!is_listed).then_some("the address is not in the setting modbus.networks")
}

fn attach(stream: TcpStream, framing: Framing) -> io::Result<Connection> {
    stream.set_nodelay(true)?;
    let socket = stream.into_std()?;
    let stream = TcpStream::from_std(socket.try_clone()?)?;
    let client = match framing {
        Framing::Tcp => tcp::attach(stream),
        Framing::Rtu => rtu::attach(stream),
    };
    Ok(Connection { client, socket })
}

fn registers_of(response: Response, count: usize) -> Option<Vec<u16>> {
    if let Response::ReadCoils(bits) | Response::ReadDiscreteInputs(bits) = &response {
        let is_whole = bits.len() == count.next_multiple_of(8);
        return is_whole.then(|| bits[..count].iter().map(|bit| u16::from(*bit)).collect());
    }
    let (Response::ReadHoldingRegisters(all) | Response::ReadInputRegisters(all)) = response else {
        return None;
    };
    (all.len() == count).then_some(all)
}

/// Drops the error's text, which quotes the response.
fn fault_of(error: tokio_modbus::Error) -> Fault {
    let tokio_modbus::Error::Transport(error) = error else { return Fault::WrongResponse };
    let malformed = [ErrorKind::InvalidData, ErrorKind::InvalidInput, ErrorKind::UnexpectedEof];
    if error.raw_os_error().is_none() && malformed.contains(&error.kind()) {
        Fault::WrongResponse
    } else {
        Fault::Closed
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn only_listed_addresses_are_dialed_and_never_link_local_ones() {
        let networks = ["10.0.0.0/8", "169.254.0.0/16", "::/0"].map(|it| it.parse().unwrap());
        for (address, is_allowed) in [
            ("10.1.2.3", true),
            ("::ffff:10.1.2.3", true),
            ("fd00::1", true),
            ("127.0.0.1", false),
            ("::ffff:127.0.0.1", false),
            ("169.254.169.254", false),
            ("fe80::1", false),
        ] {
            assert_eq!(
                refusal(address.parse().unwrap(), &networks).is_none(),
                is_allowed,
                "{address}"
            );
        }
    }

    #[tokio::test]
    async fn a_response_must_match_its_request() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let host = ModbusHost {
            address: listener.local_addr().unwrap().to_string(),
            framing: Framing::Tcp,
            timeout_ms: 60_000,
            pause_ms: 0,
            connect_pause_ms: 0,
            units: BTreeMap::new(),
        };
        let span = Span { table: RegisterTable::Holding, start: 0, end: 1 };
        let rows: [(&[u8], _); 7] = [
            (b"\0\0\0\0\0\x05\x01\x03\x02\0\x07", Ok(vec![7])),
            (b"\0\0\0\0\0\x03\x01\x83\x02", Err(Fault::Exception(2))),
            (b"\0\x09\0\0\0\x05\x01\x03\x02\0\x07", Err(Fault::WrongResponse)),
            (b"\0\0\0\0\0\x05\x02\x03\x02\0\x07", Err(Fault::WrongResponse)),
            (b"\0\0\0\0\0\x05\x01\x04\x02\0\x07", Err(Fault::WrongResponse)),
            (b"\0\0\0\0\0\x03\x01\x03\0", Err(Fault::WrongResponse)),
            (b"\0\0\0\0\0\x05\x01\x03", Err(Fault::Closed)),
        ];
        for (response, expected) in rows {
            let mut line = Line::new(&host, Arc::new(["127.0.0.1".parse::<Network>().unwrap()]));
            let serve = async {
                let (mut socket, _) = listener.accept().await.unwrap();
                socket.read_exact(&mut [0; 12]).await.unwrap();
                socket.write_all(response).await.unwrap();
            };
            let (result, ()) = tokio::join!(line.read(1, span), serve);
            assert_eq!(line.connection.is_none(), result.as_ref().is_err_and(Fault::is_silence));
            assert_eq!(result, expected);
        }
    }
}
