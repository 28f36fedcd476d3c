//! Fetches an RDB file by `SYNC`.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use sunstar_testbed::wait::TIMEOUT;

/// Sends `SYNC`, and reads no further than the length of the file.
pub(crate) fn begin_sync(gateway: SocketAddr) -> (BufReader<TcpStream>, usize) {
    let mut socket = BufReader::new(TcpStream::connect(gateway).expect("it listens"));
    socket.get_mut().set_read_timeout(Some(TIMEOUT)).expect("possible");
    socket.get_mut().write_all(b"REPLCONF rdb-only 1\r\nSYNC\r\n").expect("sent");
    let mut lines = (&mut socket).lines().map(Result::unwrap).filter(|line| !line.is_empty());
    assert_eq!(lines.next().as_deref(), Some("+OK"));
    let line = lines.next().expect("a length");
    let length = line.strip_prefix('$').and_then(|it| it.parse().ok()).expect(&line);
    (socket, length)
}

pub(crate) fn read_file((mut socket, length): (BufReader<TcpStream>, usize)) -> Vec<u8> {
    let mut file = vec![0; length];
    socket.read_exact(&mut file).expect("the whole file");
    file
}
