//! A connection to a RESP server, which buffers what it reads and parses it into replies.

use super::codec::{Malformed, Reply, parse};
use std::io;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

const READ_CHUNK: usize = 16 * 1024;

pub struct Conn {
    pub stream: TcpStream,
    buf: Vec<u8>,
    pos: usize,
}

impl Conn {
    pub async fn open(addr: &str) -> io::Result<Conn> {
        let stream = TcpStream::connect(addr).await?;
        stream.set_nodelay(true)?;
        Ok(Conn {
            stream,
            buf: Vec::with_capacity(READ_CHUNK),
            pos: 0,
        })
    }

    async fn more(&mut self) -> io::Result<()> {
        if self.pos == self.buf.len() {
            self.buf.clear();
            self.pos = 0;
        } else if self.pos > READ_CHUNK {
            self.buf.drain(..self.pos);
            self.pos = 0;
        }
        if self.buf.capacity() - self.buf.len() < READ_CHUNK / 4 {
            self.buf.reserve(READ_CHUNK);
        }
        if self.stream.read_buf(&mut self.buf).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(())
    }

    pub async fn replies(&mut self, n: usize, mut each: impl FnMut(Reply)) -> io::Result<()> {
        for _ in 0..n {
            loop {
                match parse(&self.buf, self.pos) {
                    Ok(Some((reply, next))) => {
                        each(reply);
                        self.pos = next;
                        break;
                    }
                    Ok(None) => self.more().await?,
                    Err(Malformed) => return Err(io::ErrorKind::InvalidData.into()),
                }
            }
        }
        Ok(())
    }
}

pub fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "client-side op timeout")
}
