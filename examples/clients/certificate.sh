#!/bin/sh
# certificate.sh DIR: makes key.pem and certificate.pem, by which a node knows a client. Needs openssl 3.
# The layout is explained in docs/reference/protocol.md.
set -eu
umask 077
cd "$1"
hex() { od -An -v -tx1 | tr -d ' \n'; }

openssl genpkey -algorithm ed25519 -out key.pem
openssl pkey -in key.pem -pubout -outform DER -out public.der
{ printf 'libp2p-tls-handshake:'; cat public.der; } > signed
signature=$(openssl pkeyutl -sign -rawin -inkey key.pem -in signed | hex)
proof=3068042408011220$(tail -c 32 public.der | hex)0440$signature
cat > config <<END
[req]
distinguished_name = name
x509_extensions = extensions
[name]
[extensions]
1.3.6.1.4.1.53594.1.1 = DER:$proof
END
openssl req -x509 -new -key key.pem -subj /CN=sinew -days 36500 -config config -out certificate.pem
rm public.der signed config
