use bytes::BytesMut;
use sinew_wire::encode_header;
use sinew_wire::entry::Entry;

pub(crate) use crate::exercise::Server;

/// A packet of less than 128 bytes.
pub(crate) fn packet(first: u8, body: &[u8]) -> Vec<u8> {
    [&[first, body.len() as u8], body].concat()
}

/// A CONNECT of MQTT 3.1.1 with a keep-alive of 10 s and a persistent session.
pub(crate) fn connect_v3() -> Vec<u8> {
    packet(0x10, b"\0\x04MQTT\x04\0\0\x0a\0\x01c")
}

pub(crate) fn connect_v5(properties: &[u8]) -> Vec<u8> {
    packet(0x10, &[b"\0\x04MQTT\x05\0\0\x0a", &[properties.len() as u8][..], properties, b"\0\x01c"].concat())
}

pub(crate) fn entry(headers: &[(&str, &[u8])], payload: &[u8]) -> BytesMut {
    let (mut encoded, mut entry) = (BytesMut::new(), BytesMut::new());
    headers.iter().for_each(|(key, value)| encode_header(key, value, &mut encoded).unwrap());
    Entry { id: &[], headers: &encoded, payload }.encode(&mut entry);
    entry
}

impl Server {
    pub(crate) fn connected(connect: &[u8]) -> Self {
        let (mut server, _) = Self::start(connect).unwrap();
        server.take();
        server
    }

    pub(crate) fn take(&mut self) -> Vec<u8> {
        self.output.split().to_vec()
    }

    /// Handles one packet, and returns the answer.
    pub(crate) fn send(&mut self, first: u8, body: &[u8]) -> Vec<u8> {
        assert_eq!(self.read(&packet(first, body)), Ok(body.len() + 2));
        self.take()
    }
}
