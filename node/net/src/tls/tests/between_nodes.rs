//! Tests with our record layer at both ends, as between two nodes.

use rustls::client::UnbufferedClientConnection;

use super::*;

fn pass_flight<A: TlsRole, B: TlsRole>(from: &mut Handshake<A>, to: &mut Handshake<B>) -> bool {
    let is_done = from.advance().unwrap();
    let flight = from.take_outgoing();
    to.room()[..flight.len()].copy_from_slice(&flight);
    to.received(flight.len());
    is_done
}

/// Sends a record, and returns the number of bytes that it took.
fn pass_record(from: &mut Session, to: &mut Session, content: u8) -> usize {
    from.write(&[content]).unwrap();
    let length = from.outgoing().len();
    to.room()[..length].copy_from_slice(from.outgoing());
    to.received(length);
    from.sent(length);
    let mut room = [0; 64];
    assert_eq!((to.read(&mut room).unwrap(), room[0]), (1, content));
    length
}

#[test]
fn both_ends_replace_their_keys_when_they_are_used_up() {
    let (tls, _data) = tls();
    let config = client_config(CipherSuite::TLS13_AES_128_GCM_SHA256, true);
    let client = UnbufferedClientConnection::new(config, "localhost".try_into().unwrap());
    let mut client = Handshake::of(client.unwrap());
    // Like a node, this configuration sends no tickets.
    let mut server = Handshake::new(tls.ftp().unwrap().upload, b"").unwrap();
    assert!((0..4).any(|_| pass_flight(&mut client, &mut server) & pass_flight(&mut server, &mut client)));
    let (mut client, mut server) = (client.finish().unwrap(), server.finish().unwrap());
    client.limit_records(4);
    server.limit_records(4);
    for number in 0..200 {
        let has_update = number > 0 && number % 4 == 0;
        let expected = (5 + 1 + 17) + usize::from(has_update) * (5 + 5 + 17);
        assert_eq!(pass_record(&mut client, &mut server, number), expected);
        assert_eq!(pass_record(&mut server, &mut client, number), expected);
    }
}
