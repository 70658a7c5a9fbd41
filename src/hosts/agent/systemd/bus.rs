//! A D-Bus connection to systemd: through its private socket for root, and through the system bus for other users.
//!
//! zbus only encodes the values. Its connections refuse the messages on the private socket, whose
//! sender is not a unique name.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;

use nix::unistd::geteuid;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};
use zbus::wire::serialized::{Context, Data};
use zbus::wire::{Endian, to_bytes};
use zbus::{ObjectPath, Type, Variant};

/// The timeout for a response of systemd.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for `daemon-reload`, and for a query that may have to wait for one. It is as long as
/// systemd waits for its generators.
pub(super) const SLOW_TIMEOUT: Duration = Duration::from_secs(90);

const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(super) const MANAGER: Object<'_> = Object {
    service: "org.freedesktop.systemd1",
    path: "/org/freedesktop/systemd1",
    interface: "org.freedesktop.systemd1.Manager",
};

const BROKER: Object<'_> = Object {
    service: "org.freedesktop.DBus",
    path: "/org/freedesktop/DBus",
    interface: "org.freedesktop.DBus",
};

/// The signals that the system bus must forward: those of systemd, and the news that it has left the bus.
const MATCH_RULES: [&str; 2] = [
    "type='signal',sender='org.freedesktop.systemd1'",
    "type='signal',member='NameOwnerChanged',arg0='org.freedesktop.systemd1'",
];

/// The units that the package's timers start every 30 s. They are part of no service.
const PERIODIC_UNITS: [&str; 2] = ["etcd-report.service", "etcd-hooks-metrics.service"];

// The types of messages, and the codes of their header fields, in the D-Bus specification.
const METHOD_CALL: u8 = 1;
const METHOD_RETURN: u8 = 2;
const ERROR: u8 = 3;

const PATH: u8 = 1;
const INTERFACE: u8 = 2;
const MEMBER: u8 = 3;
const ERROR_NAME: u8 = 4;
const DESTINATION: u8 = 6;
const SIGNATURE: u8 = 8;

/// The byte order, type, flags, version, body length, serial number and fields of a message.
type Header<'a> = (u8, u8, u8, u8, u32, u32, Vec<(u8, Variant<'a>)>);

#[derive(Clone, Copy)]
pub(super) struct Object<'a> {
    pub(super) service: &'a str,
    pub(super) path: &'a str,
    pub(super) interface: &'a str,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum BusError {
    #[error("this host was not booted with systemd")]
    NoSystemd,
    #[error("cannot reach systemd: {0} (users other than root need a D-Bus daemon)")]
    Io(#[from] io::Error),
    #[error("systemd has not responded within {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("systemd has refused the query with {0}")]
    Refused(String),
    #[error("invalid D-Bus message: {0}")]
    Format(#[from] zbus::Error),
}

pub(super) struct Bus {
    stream: BufReader<UnixStream>,
    has_broker: bool,
    serial: u32,
}

/// A signal about one object, with that object's path.
pub(super) enum Change {
    Properties(String),
    /// systemd has loaded a unit. This is the only signal of a mount or a device that appears without a job.
    Loaded(String),
    Unloaded(String),
}

struct Message {
    kind: u8,
    /// The name of a signal or of an error.
    name: String,
    path: String,
    body: Data<'static, 'static>,
}

impl Message {
    /// Returns the path in a signal that has the name and the path of a unit.
    fn read_unit_path(&self) -> Option<String> {
        let ((_, path), _) = self.body.deserialize::<(&str, ObjectPath<'_>)>().ok()?;
        Some(path.as_str().to_owned())
    }

    fn is_periodic_job(&self) -> bool {
        // A signal about a job begins with the job's ID, path and unit.
        let job = self.body.deserialize::<(u32, ObjectPath<'_>, &str)>();
        job.is_ok_and(|((_, _, unit), _)| PERIODIC_UNITS.contains(&unit))
    }
}

impl BusError {
    /// Returns whether `daemon-reexec` can cause this error for as long as it lasts.
    fn is_transient(&self) -> bool {
        match self {
            Self::Io(error) => !matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::PermissionDenied
            ),
            Self::Refused(name) => name.ends_with(".NoReply") || name.ends_with(".ServiceUnknown"),
            Self::NoSystemd | Self::Timeout(_) | Self::Format(_) => false,
        }
    }
}

impl Bus {
    /// Runs `exchange` on a new connection, and repeats it while systemd is executing itself again.
    pub(super) async fn run<T, F: Future<Output = Result<T, BusError>>>(
        limit: Duration,
        exchange: impl Fn(Self) -> F,
    ) -> Result<T, BusError> {
        if !Path::new("/run/systemd/system").exists() {
            return Err(BusError::NoSystemd);
        }

        let attempts = async {
            // Repeat the first attempt after any error, because systemd briefly removes its socket.
            let mut is_first = true;
            loop {
                match async { exchange(Self::open().await?).await }.await {
                    Err(error) if is_first || error.is_transient() => sleep(RETRY_PAUSE).await,
                    result => return result,
                }
                is_first = false;
            }
        };
        let result = timeout(limit, Box::pin(attempts)).await;
        result.unwrap_or(Err(BusError::Timeout(limit)))
    }

    async fn open() -> Result<Self, BusError> {
        let private = Path::new("/run/systemd/private");
        let has_broker = !geteuid().is_root() || !private.exists();
        let socket = if has_broker {
            Path::new("/run/dbus/system_bus_socket")
        } else {
            private
        };
        let mut stream = BufReader::new(UnixStream::connect(socket).await?);

        // Send BEGIN at once, and the first call only after the response. systemd does not process a
        // call that it has read together with BEGIN.
        stream
            .write_all(b"\0AUTH EXTERNAL\r\nDATA\r\nBEGIN\r\n")
            .await?;
        let mut response = String::new();
        while !response.contains("OK ") {
            if stream.read_line(&mut response).await? == 0 {
                return Err(io::Error::from(ErrorKind::UnexpectedEof).into());
            }
        }

        let mut bus = Self {
            stream,
            has_broker,
            serial: 0,
        };
        if has_broker {
            bus.request(BROKER, "Hello", &()).await?;
        }
        Ok(bus)
    }

    pub(super) async fn subscribe(mut self) -> Result<Self, BusError> {
        if self.has_broker {
            for rule in MATCH_RULES {
                self.request(BROKER, "AddMatch", &rule).await?;
            }
        }
        self.request(MANAGER, "Subscribe", &()).await?;
        Ok(self)
    }

    /// Waits until an object changes. Returns `None` if any unit may have changed.
    pub(super) async fn receive_change(&mut self) -> Option<Change> {
        loop {
            let signal = self.receive().await.ok()?;
            match signal.name.as_str() {
                "PropertiesChanged" => return Some(Change::Properties(signal.path)),
                "UnitNew" => return signal.read_unit_path().map(Change::Loaded),
                "UnitRemoved" => return signal.read_unit_path().map(Change::Unloaded),
                "JobNew" | "JobRemoved" if signal.is_periodic_job() => {}
                // A job or a reload can give a unit a new part, for which that unit sends no signal.
                _ => return None,
            }
        }
    }

    pub(super) async fn call<R: DeserializeOwned + Type>(
        mut self,
        object: Object<'_>,
        method: &str,
        arguments: &(impl Serialize + Type),
    ) -> Result<R, BusError> {
        let response = self.request(object, method, arguments).await?;
        Ok(response.body.deserialize()?.0)
    }

    async fn request<A: Serialize + Type>(
        &mut self,
        object: Object<'_>,
        method: &str,
        arguments: &A,
    ) -> Result<Message, BusError> {
        self.serial += 1;
        let call = encode_call(self.serial, object, method, arguments)?;
        self.stream.write_all(&call).await?;

        // Skip the signals, which every private connection gets.
        loop {
            let message = self.receive().await?;
            match message.kind {
                METHOD_RETURN => return Ok(message),
                ERROR => return Err(BusError::Refused(message.name)),
                _ => {}
            }
        }
    }

    async fn receive(&mut self) -> Result<Message, BusError> {
        // The first 16 bytes have the lengths of the body and of the header's fields.
        let mut bytes = vec![0; 16];
        self.stream.read_exact(&mut bytes).await?;
        let endian = if bytes[0] == b'B' {
            Endian::Big
        } else {
            Endian::Little
        };
        let body_length = endian.read_u32(&bytes[4..]) as usize;
        let body_start = 16 + (endian.read_u32(&bytes[12..]) as usize).next_multiple_of(8);

        bytes.resize(body_start + body_length, 0);
        self.stream.read_exact(&mut bytes[16..]).await?;
        let data = Data::new(bytes, Context::new(endian, 0));

        let (_, kind, .., fields): Header<'_> = data.deserialize()?.0;
        let (mut name, mut path) = (String::new(), String::new());
        for field in fields {
            match field {
                (MEMBER | ERROR_NAME, Variant::Str(text)) => name = text.to_string(),
                (PATH, Variant::ObjectPath(text)) => path = text.as_str().to_owned(),
                _ => {}
            }
        }
        Ok(Message {
            kind,
            name,
            path,
            body: data.slice(body_start..),
        })
    }
}

fn encode_call<A: Serialize + Type>(
    serial: u32,
    object: Object<'_>,
    method: &str,
    arguments: &A,
) -> zbus::Result<Vec<u8>> {
    let context = Context::new(Endian::Little, 0);
    let body = to_bytes(context, arguments)?;
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX);

    let fields = vec![
        (PATH, ObjectPath::try_from(object.path)?.into()),
        (INTERFACE, object.interface.into()),
        (MEMBER, method.into()),
        (DESTINATION, object.service.into()),
    ];
    let header: Header<'_> = (b'l', METHOD_CALL, 0, 1, length, serial, fields);
    let mut bytes = to_bytes(context, &header)?.to_vec();

    // Append the last field by hand, because zbus would put the types of several arguments in parentheses.
    let types = A::SIGNATURE.to_string_no_parens();
    bytes.resize(bytes.len().next_multiple_of(8), 0);
    bytes.extend([SIGNATURE, 1, b'g', 0, types.len().to_le_bytes()[0]]);
    bytes.extend(types.bytes().chain([0]));
    let fields_length = (bytes.len() - 16).to_le_bytes();
    bytes[12..16].copy_from_slice(&fields_length[..4]);

    bytes.resize(bytes.len().next_multiple_of(8), 0);
    bytes.extend_from_slice(&body);
    Ok(bytes)
}
