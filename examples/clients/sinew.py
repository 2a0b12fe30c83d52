#!/usr/bin/env python3
"""Usage: sinew.py (sub PATTERN | pub TOPIC TEXT) [HOST [PORT]]. See docs/reference/protocol.md. Needs Python 3.8 and openssl 3."""
import os, socket, ssl, subprocess, sys, tempfile
from struct import pack, unpack, unpack_from

RUN, HELLO, WELCOME, GOODBYE, PING, PONG, SUBSCRIBE = range(-1, 6)
UNSUBSCRIBED, DELIVER_CREDIT, DELIVER_ACK, PUBLISH_RESULT, LAGGED = 8, 10, 11, 12, 13
text = lambda value: pack("<Q", len(value.encode())) + value.encode()
control = lambda message, body: pack("<IBI", 4 + len(body), 1, message) + body

def frames(first, host="127.0.0.1", port=4400):
    """Connects, sends `first` after the greeting, and yields the link with each frame received."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE  # accepts any node
    tls.set_alpn_protocols(["sinew/1"])
    with tempfile.TemporaryDirectory() as made:
        subprocess.run(["sh", os.path.join(os.path.dirname(__file__), "certificate.sh"), made], check=True)
        tls.load_cert_chain(made + "/certificate.pem", made + "/key.pem")
    link = tls.wrap_socket(socket.create_connection((host, port)))
    link.sendall(control(HELLO, pack("<HI", 1, 0) + text("default") + os.urandom(8) + text("python") + pack("<Q", 0)))
    stream = link.makefile("rb")
    while header := stream.read(5):
        length, kind = unpack("<IB", header)
        body = stream.read(length)
        message, body = (RUN, body) if kind == 3 else (unpack_from("<I", body)[0], body[4:])
        if message in (WELCOME, PING):
            link.sendall(first if message == WELCOME else control(PONG, body))
        elif message in (GOODBYE, UNSUBSCRIBED):
            sys.exit(f"ended or refused by the node: {body}")
        yield link, message, body
    sys.exit("the node closed the connection")

def pub(topic, payload, *address):
    topic, entry = topic.encode(), pack("<IHBB", len(payload.encode()), 0, 0, 0) + payload.encode()
    run = pack("<BBHIQIII", 2, 0, len(topic), 1, 0, 0, 0, len(entry)) + topic + entry
    for _, message, body in frames(pack("<IB", len(run), 2) + run, *address):
        if message == PUBLISH_RESULT:
            print(unpack_from("<QIQQ", body)[3], "subscribers")
            return

def sub(pattern, *address):
    subscribe = control(SUBSCRIBE, pack("<I", 1) + text(pattern) + pack("<BIIBQ", 0, 0, 0, 0, 1 << 20))
    for link, message, body in frames(subscribe, *address):
        if message == LAGGED:
            print("missed", unpack_from("<IQ", body)[1], "messages", file=sys.stderr)
        elif message == RUN:
            _, _, name, _, _, subscription, size, ack = unpack_from("<BBHIQIIQ", body)
            topic, at = body[72:72 + name].decode(), 72 + name
            while at < len(body):
                payload, headers, id_ = unpack_from("<IHB", body, at)
                at += 8 + id_ + headers + payload
                print(topic, body[at - payload:at].decode(errors="replace"), flush=True)
            link.sendall(control(DELIVER_CREDIT, pack("<IQ", subscription, size)))
            if ack:
                link.sendall(control(DELIVER_ACK, pack("<Q", ack)))

if __name__ == "__main__":
    command = len(sys.argv) >= 3 and {"pub": pub, "sub": sub}.get(sys.argv[1])
    sys.exit(command(*sys.argv[2:]) if command else __doc__)
