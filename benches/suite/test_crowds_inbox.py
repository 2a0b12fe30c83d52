"""`benches/messages/crowds` counts each message once, and notices one that is missing."""

import socket
import unittest

from .crowds_inbox import Inbox, Inboxes
from .process import Failed

DELIVERY = b"MSG a 1 2\r\nhi\r\n"


class Counting(unittest.TestCase):
    def pair(self):
        server, client = socket.socketpair()
        client.settimeout(10)
        return self.enterContext(server), self.enterContext(client)

    def test_the_count_is_the_same_however_the_reads_are_cut(self):
        text = DELIVERY + b'INFO {"port":1}\r\n' + 2 * DELIVERY
        for size in range(1, len(text) + 1):
            server, client = self.pair()
            inbox = Inbox(client)
            for first in range(0, len(text), size):
                server.sendall(text[first:first + size])
                inbox.read()
            self.assertEqual(inbox.count, 3, size)

    def test_a_ping_is_answered(self):
        server, client = self.pair()
        server.sendall(b"PING\r\n")
        self.assertEqual(Inbox(client).read(), 0)
        self.assertEqual(server.recv(100), b"PONG\r\n")

    def test_a_refused_write_is_no_acknowledgement(self):
        server, client = self.pair()
        server.sendall(b'MSG a 1 30\r\n{"error":{"code":503},"seq":0}\r\n')
        self.assertRaisesRegex(Failed, "refused", Inbox(client, b'"seq"').read)

    def test_a_closed_connection_fails(self):
        server, client = self.pair()
        server.sendall(DELIVERY)
        server.close()
        self.assertRaisesRegex(Failed, "closed a connection after 1 ", Inbox(client).wait, 2)

    def test_a_missing_message_fails(self):
        server, client = self.pair()
        server.sendall(DELIVERY)
        with Inboxes([client], patience_secs=0.01) as inboxes:
            self.assertRaisesRegex(Failed, "only 1 of 2", inboxes.wait, 2)

    def test_a_duplicate_does_not_hide_a_loss(self):
        server, client = self.pair()
        _, other = self.pair()
        server.sendall(2 * DELIVERY)
        with Inboxes([client, other]) as inboxes:
            inboxes.wait(2)
            self.assertRaisesRegex(Failed, "2 messages instead of 1", inboxes.expect_each, 1)
