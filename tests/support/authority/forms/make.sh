#!/bin/sh
# Makes the certificates in this directory as people make theirs, with OpenSSL 3.0 and faketime. `rcgen` cannot write
# most of these forms. NAME.pem holds a chain and its key, NAME.ca.pem its authority. All are valid from 2020 to 2099.
set -eu
out=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"

ssl() { faketime 2020-01-01 openssl "$@" 2> log || { cat log >&2; exit 1; }; }

# request FILE KEY SUBJECT [OPTION...]: writes FILE.crt and FILE.key. KEY is a curve, or rsa:BITS.
request() {
    file=$1 key=$2 subject=$3
    shift 3
    case $key in
        rsa:*) set -- -newkey "$key" "$@" ;;
        *) set -- -newkey ec -pkeyopt "group:$key" "$@" ;;
    esac
    ssl req -noenc -subj "$subject" -keyout "$file.key" -out "$file.crt" "$@"
}
self_signed() { request "$@" -x509 -days 29000; }
signed() { self_signed "$@" -CA ca.crt -CAkey ca.key; }
leaf() { signed "$@" -addext basicConstraints=CA:FALSE; }
version_1() {
    request node "$1" "$2"
    mv node.crt request
    ssl x509 -req -in request -CA ca.crt -CAkey ca.key -days 29000 -out node.crt
}
keep() {
    cat node.crt node.key > "$out/$1.pem"
    cp "${2:-ca.crt}" "$out/$1.ca.pem"
}
host=subjectAltName=IP:127.0.0.1

self_signed node rsa:2048 /CN=node -addext $host && keep self-signed node.crt
self_signed node P-256 /CN=redis && keep self-signed-nameless node.crt

self_signed ca P-256 /CN=ca
leaf node P-256 /CN=node -addext $host && keep usual
leaf node P-256 /CN=node -addext $host -addext extendedKeyUsage=serverAuth && keep servers-only
leaf node P-256 /CN=node -addext $host -addext extendedKeyUsage=clientAuth && keep clients-only
signed node P-256 /CN=node -addext $host && keep marked-as-authority
version_1 rsa:2048 /CN=127.0.0.1 && keep version-1
leaf node P-256 /O=Example/CN=127.0.0.1 && keep common-name
leaf node P-256 '/CN=*.example.com' && keep common-name-wildcard
leaf node P-256 /CN=127.0.0.1 -addext subjectAltName=DNS:other.example && keep common-name-overruled
leaf node P-256 /CN=node -addext $host -sha512 && keep p256-sha512
leaf node P-256 /CN=node -addext $host -sha1 && keep sha1
leaf node rsa:1024 /CN=node -addext $host && keep rsa-1024
leaf node secp256k1 /CN=node -addext $host && keep secp256k1

leaf node P-256 /CN=node -addext $host -addext certificatePolicies=critical,1.2.3.4 && keep critical-policies
leaf node P-256 /CN=node -addext $host -addext 1.2.3.4=critical,ASN1:NULL && keep critical-unknown
leaf node P-256 /CN=node -addext $host -addext keyUsage=nonRepudiation && keep for-documents
signed node P-256 /CN=node -addext $host -addext 'nameConstraints=permitted;DNS:example.com' && keep constrained-authority
leaf node rsa:2560 /CN=node -addext $host && keep rsa-2560
# As Java's keytool writes keys: without the public point.
leaf node P-256 /CN=node -addext $host
ssl ec -in node.key -no_public -out bare.key && ssl pkcs8 -topk8 -nocrypt -in bare.key -out node.key && keep p256-bare
leaf node P-384 /CN=node -addext $host
ssl ec -in node.key -no_public -out bare.key && mv bare.key node.key && keep p384-bare
ssl ec -in node.key -conv_form compressed -out short.key && mv short.key node.key
ssl req -x509 -key node.key -subj /CN=node -addext $host -days 29000 -out node.crt && keep compressed node.crt
# Seven Chinese characters, whose bytes in UTF-16 spell a host.
printf '[req]\ndistinguished_name=name\nstring_mask=MASK:0x800\n[name]\n' > utf-16
leaf node P-256 "/CN=$(printf db.example.com | iconv -f UTF-16BE -t UTF-8)" -utf8 -config utf-16 && keep common-name-utf-16

# As public authorities issue them: through an intermediate one.
cp ca.crt root.crt
signed middle P-384 /CN=middle -addext extendedKeyUsage=serverAuth
mv middle.crt ca.crt && mv middle.key ca.key
leaf node P-256 /CN=node -addext $host -addext extendedKeyUsage=serverAuth -sha512
cat ca.crt >> node.crt && keep public-p384-sha512 root.crt

self_signed ca P-521 /CN=ca
leaf node P-521 /CN=node -addext $host && keep p521
leaf node P-521 /CN=node -addext $host -sha384 && keep p521-sha384
leaf node P-521 /CN=node -addext $host -sha512
ssl ec -in node.key -out sec1.key && mv sec1.key node.key && keep p521-sha512

self_signed ca P-256 /CN=ca -addext 'nameConstraints=permitted;DNS:example.com'
version_1 P-256 /CN=db.example.com && keep within-constraints
version_1 P-256 /CN=db.example.org && keep beyond-constraints

# Signed by certificates that may not sign. `-config /dev/null` leaves out CA:TRUE.
self_signed ca P-256 /CN=ca -addext basicConstraints=CA:FALSE
leaf node P-256 /CN=node -addext $host && keep signed-by-leaf
self_signed ca P-256 /CN=ca -config /dev/null -addext subjectAltName=DNS:other.example
leaf node P-256 /CN=node -addext $host && keep signed-by-unmarked
self_signed ca P-256 /CN=ca
version_1 P-256 /CN=middle && mv node.crt ca.crt && mv node.key ca.key
version_1 P-256 /CN=127.0.0.1 && keep signed-by-version-1
self_signed ca P-256 /CN=ca && cp ca.crt root.crt
signed middle P-256 /CN=middle -addext keyUsage=digitalSignature
mv middle.crt ca.crt && mv middle.key ca.key
leaf node P-256 /CN=node -addext $host
cat ca.crt >> node.crt && keep signed-against-usage root.crt

self_signed node P-256 /CN=node -addext $host -addext basicConstraints=CA:FALSE && keep self-signed-leaf node.crt
request ca P-256 /CN=ca && mv ca.crt request
ssl x509 -req -in request -signkey ca.key -days 29000 -out ca.crt
version_1 P-256 /CN=127.0.0.1 && keep version-1-authority
