//! A minimal client for PostgreSQL's extended query protocol, with prepared statements and no password.
use crate::client::ClientError;
use bytes::{BufMut, Bytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

const PROTOCOL_3: u32 = 3 << 16;
const BINARY: u16 = 1;
/// The name and text of each statement. `tests/peers/cluster.sh` creates the table.
const STATEMENTS: [(&str, &str); 4] = [
    (
        "put",
        "INSERT INTO kv VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET value = excluded.value",
    ),
    (
        "add",
        "UPDATE kv SET value = (encode(value, 'escape')::int8 + $2)::text::bytea WHERE key = $1",
    ),
    ("get", "SELECT value FROM kv WHERE key = $1"),
    ("scan", "SELECT key, value FROM kv WHERE key >= $1 AND key < $2 ORDER BY key LIMIT $3"),
];

/// A connection, and the messages that have not been sent yet.
pub struct Postgres {
    socket: BufReader<TcpStream>,
    out: Vec<u8>,
}

impl Postgres {
    /// Connects to `address`, and prepares the statements.
    pub async fn open(address: &str) -> Result<Self, ClientError> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let mut client = Self { socket: BufReader::new(socket), out: Vec::new() };
        client.add(b"", &[&PROTOCOL_3.to_be_bytes(), b"user\0postgres\0\0"]);
        client.exchange().await?;
        for (name, text) in STATEMENTS {
            // The server infers the types of the parameters.
            client
                .add(b"P", &[name.as_bytes(), b"\0", text.as_bytes(), b"\0", &0_u16.to_be_bytes()]);
        }
        client.commit().await?;
        Ok(client)
    }

    /// Writes all pairs in one transaction.
    pub async fn put(&mut self, pairs: &[(Bytes, Vec<u8>)]) -> Result<(), ClientError> {
        pairs.iter().for_each(|(key, value)| self.execute("put", &[key, value]));
        self.commit().await.map(drop)
    }

    /// Adds each amount to its key's decimal value, in one transaction.
    pub async fn add_to(&mut self, mut amounts: [(&Bytes, i64); 2]) -> Result<(), ClientError> {
        // Locking in key order avoids deadlocks.
        amounts.sort_unstable();
        amounts.iter().for_each(|(key, by)| self.execute("add", &[key, &by.to_be_bytes()]));
        self.commit().await.map(drop)
    }

    /// Returns `None` if `key` does not exist.
    pub async fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>, ClientError> {
        /// The number of columns, and the length of the only one.
        const ROW_HEAD_BYTES: usize = 6;
        self.execute("get", &[key]);
        Ok(self.commit().await?.pop().map(|row| row.slice(ROW_HEAD_BYTES..)))
    }

    /// Reads up to `limit` rows, and returns their number.
    pub async fn scan(
        &mut self,
        (start, end): (&[u8], &[u8]),
        limit: usize,
    ) -> Result<usize, ClientError> {
        self.execute("scan", &[start, end, &(limit as u64).to_be_bytes()]);
        Ok(self.commit().await?.len())
    }

    /// Queues a message. Only the first one on a connection has no `tag`.
    fn add(&mut self, tag: &[u8], parts: &[&[u8]]) {
        self.out.put_slice(tag);
        self.out.put_u32(4 + parts.iter().map(|part| part.len() as u32).sum::<u32>());
        parts.iter().for_each(|part| self.out.put_slice(part));
    }

    fn execute(&mut self, statement: &str, parameters: &[&[u8]]) {
        let all_binary = [1_u16.to_be_bytes(), BINARY.to_be_bytes()].concat();
        let mut values = (parameters.len() as u16).to_be_bytes().to_vec();
        for parameter in parameters {
            values.put_u32(parameter.len() as u32);
            values.put_slice(parameter);
        }
        // Binds the unnamed portal, and fetches all its rows.
        self.add(b"B", &[b"\0", statement.as_bytes(), b"\0", &all_binary, &values, &all_binary]);
        self.add(b"E", &[b"\0", &0_u32.to_be_bytes()]);
    }

    async fn commit(&mut self) -> Result<Vec<Bytes>, ClientError> {
        self.add(b"S", &[]);
        self.exchange().await
    }

    /// Sends the queued messages, and returns the rows that arrive until the server is ready again.
    async fn exchange(&mut self) -> Result<Vec<Bytes>, ClientError> {
        self.socket.write_all(&self.out).await?;
        self.out.clear();
        let (mut rows, mut error) = (Vec::new(), None);
        loop {
            match self.receive().await {
                Ok((b'D', row)) => rows.push(row),
                Ok((b'E', fields)) => error = Some(describe(&fields)),
                Ok((b'Z', _)) => return error.map_or(Ok(rows), Err),
                Ok(_) => {}
                // The server says why before it closes a connection.
                Err(closed) => return Err(error.unwrap_or(closed.into())),
            }
        }
    }

    async fn receive(&mut self) -> std::io::Result<(u8, Bytes)> {
        let (tag, length) = (self.socket.read_u8().await?, self.socket.read_u32().await?);
        let mut body = vec![0; (length as usize).saturating_sub(4)];
        self.socket.read_exact(&mut body).await?;
        Ok((tag, body.into()))
    }
}

fn describe(fields: &[u8]) -> ClientError {
    let message = fields.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(b"M"));
    ClientError::Failed(format!(
        "PostgreSQL: {}",
        String::from_utf8_lossy(message.unwrap_or_default())
    ))
}
