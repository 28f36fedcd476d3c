#!/bin/sh
# Makes certificates.pem and verdicts.txt, with OpenSSL 3.0 and faketime. All variants of a certificate (root-expired,
# root-servers, ...) have one name and key, so each can take the place of any other in a chain.
#
# A verdict is: the CA file | the chain that is sent | the purposes for which `openssl verify` accepts it.
# "stricter" marks what Sunstar refuses all the same.
set -eu
out=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"

printf '[req]\ndistinguished_name=name\n[name]\n[corp]\nO=CORP\n[other]\nO=Other\n' > config
since=2020 days=29000
ssl() { TZ=UTC faketime -f "$since-01-01 00:00:00" openssl "$@" 2> log || { cat log >&2; exit 1; }; }
keep() { echo "# $1" | cat - "$1" >> certificates.pem; }

# issue NAME KEY CN ISSUER [EXTENSION | OPTION]...: an empty ISSUER means self-signed.
issue() {
    file=$1 key=$2.key subject=/O=Corp/CN=$3 issuer=$4
    shift 4
    for word; do
        shift
        case $word in
            -*) set -- "$@" "$word" ;;
            *) set -- "$@" -addext "$word" ;;
        esac
    done
    [ -f "$key" ] || ssl genpkey -algorithm ec -pkeyopt group:P-256 -out "$key"
    [ -z "$issuer" ] || set -- "$@" -CA "$issuer" -CAkey "$issuer.key"
    ssl req -x509 -config config -key "$key" -subj "$subject" -days "$days" -out "$file" "$@"
    keep "$file"
}

# judge LISTED SENT [stricter]. A CA file that begins with `middle` has no root, which OpenSSL must be told to allow.
judge() {
    echo "$1" | xargs cat > listed
    echo "$2" | xargs cat > sent
    case $1 in middle*) mode=-partial_chain ;; *) mode=-trusted_first ;; esac
    verdict=
    for side in server client; do
        if openssl verify -auth_level 2 -attime 1900000000 -purpose "ssl$side" "$mode" \
            -trusted listed -untrusted sent sent > log 2>&1; then verdict="$verdict $side"; fi
    done
    echo "$1 | $2 |${verdict:- refused}${3:+${verdict:+, $3}}" >> verdicts.txt
}

# authority VARIANT EXTENSION...: as a root and as an intermediate, listed and sent. webpki refuses some extensions in
# the authority at which it ends ($at_end) or in one that is sent ($if_sent).
at_end='' if_sent=''
authority() {
    variant=$1
    shift
    issue "root-$variant" root root '' "$@"
    issue "middle-$variant" middle middle root "$@"
    judge "root-$variant middle" leaf
    judge "root-$variant" 'leaf middle' "$at_end"
    judge "root middle-$variant" leaf "$at_end"
    judge "middle-$variant" leaf "$at_end"
    judge root "leaf middle-$variant" "$at_end$if_sent"
}

# leaf VARIANT EXTENSION...: signed, and self-signed.
leaf() {
    variant=$1
    shift
    issue "leaf-$variant" leaf leaf middle "$host" "$@"
    issue "self-$variant" leaf self '' "$host" "$@"
    judge 'root middle' "leaf-$variant"
    judge "self-$variant" "self-$variant"
}

ca=basicConstraints=critical,CA:TRUE host=subjectAltName=DNS:db.corp.test,IP:127.0.0.1
issue root root root '' $ca
issue middle middle middle root $ca
issue lower lower lower middle $ca
issue leaf leaf leaf middle $host
issue deep leaf deep lower $host
issue self leaf self '' $host
cp leaf.key key && keep key

# Dates.
days=21900 && authority brief $ca
days=30 && authority expired $ca && leaf expired
issue stranger-expired stranger stranger '' $ca
issue namesake-expired namesake root '' $ca
since=2098 && authority future $ca && leaf future
since=2020 days=29000
ssl req -new -config config -key root.key -subj /O=Corp/CN=root -out request
: > index
printf '[ca]\ndatabase=index\nserial=serial\npolicy=any\n[any]\norganizationName=supplied\ncommonName=supplied\n' > ancient
ssl ca -batch -config ancient -name ca -selfsign -keyfile root.key -in request -md sha256 -rand_serial -notext \
    -outdir . -startdate 600101000000Z -enddate 99991231235959Z -out root-ancient
keep root-ancient && judge root-ancient 'leaf middle'

# Purposes and extensions.
authority servers $ca extendedKeyUsage=serverAuth
authority clients $ca extendedKeyUsage=critical,clientAuth
authority any-purpose $ca extendedKeyUsage=anyExtendedKeyUsage
authority no-signing $ca keyUsage=digitalSignature
authority no-authority basicConstraints=CA:FALSE
authority netscape-mail $ca nsCertType=emailCA
authority critical $ca 1.2.3.4=critical,ASN1:NULL
authority sha1 $ca -sha1
if_sent=stricter
authority policies $ca certificatePolicies=critical,1.2.3.4 policyConstraints=critical,requireExplicitPolicy:0 \
    inhibitAnyPolicy=critical,0
if_sent=
issue root-v1 root root ''
issue root-by-usage root root '' keyUsage=keyCertSign
issue root-by-netscape root root '' nsCertType=sslCA
issue root-unmarked root root '' nsCertType=emailCA
for variant in v1 by-usage by-netscape unmarked; do
    judge "root-$variant middle" leaf && judge "root-$variant" 'leaf middle'
done
leaf servers extendedKeyUsage=serverAuth
leaf clients extendedKeyUsage=clientAuth
leaf netscape-server nsCertType=server
leaf netscape-client nsCertType=client
leaf netscape-mail nsCertType=email
leaf enciphering keyUsage=keyEncipherment
leaf signing-only $ca keyUsage=keyCertSign
leaf marked $ca,pathlen:0
leaf critical 1.2.3.4=critical,ASN1:NULL
leaf proxy 1.3.6.1.5.5.7.1.14=DER:300c300a06082b06010505071501

# Path lengths. A new key under the old name is no further level.
authority length-negative $ca,pathlen:-1
for length in 0 1; do
    authority length-$length $ca,pathlen:$length
    for listed in "root-length-$length middle" "root middle-length-$length" "middle-length-$length"; do
        judge "$listed" 'deep lower' && judge "$listed" leaf-marked
    done
    judge "root middle-length-$length lower" deep && judge "root-length-$length lower middle" deep
done
issue rekeyed rekeyed root root $ca authorityKeyIdentifier=keyid:always
issue leaf-by-rekeyed leaf leaf rekeyed $host
for root in root-length-0 root-expired; do
    judge "$root rekeyed" leaf-by-rekeyed && judge $root 'leaf-by-rekeyed rekeyed'
done

# Name constraints.
only='nameConstraints=critical,permitted;' but='nameConstraints=excluded;'
authority hosts $ca "${only}DNS:CORP.test,permitted;DNS:.more.test"
authority other-hosts $ca "${only}DNS:.other.test"
authority not-host $ca "${but}DNS:db.corp.test"
authority addresses $ca "${only}IP:127.0.0.0/255.0.0.0"
authority other-addresses $ca "${only}IP:10.0.0.0/255.0.0.0"
authority mail $ca "${only}email:corp.test,permitted;email:boss@other.test"
authority uri $ca "${only}URI:.corp.test"
at_end=stricter
authority directory $ca "${only}dirName:corp"
authority other-directory $ca "${only}dirName:other"
authority not-directory $ca "${but}dirName:corp"
at_end=
# named ROOT VARIANT CN [EXTENSION]
named() {
    issue "leaf-$2" leaf "$3" middle ${4:+"subjectAltName=$4"}
    judge "root-$1 middle" "leaf-$2"
}
named hosts suffix leaf DNS:notcorp.test
named hosts domain leaf DNS:corp.test
named hosts bare-domain leaf DNS:more.test
named hosts one-beyond leaf DNS:a.more.test,DNS:a.other.test
named hosts wildcard leaf 'DNS:*.corp.test'
judge 'root-not-host middle' leaf-wildcard stricter
named hosts cn-within db.corp.test
named hosts cn-beyond db.other.test
named hosts cn-beside-address db.other.test IP:127.0.0.1
named hosts cn-overruled db.other.test DNS:db.corp.test
named hosts cn-person 'J. Doe'
named addresses cn-address 127.0.0.1
named addresses ipv6 leaf IP:::1
named mail mail-within leaf email:a@corp.test,email:boss@other.test
named mail mail-beyond leaf email:a@other.test
named mail mail-utf-8 leaf 'otherName:1.3.6.1.5.5.7.8.9;UTF8:a@other.test'
named mail mail-in-subject leaf/emailAddress=a@other.test IP:127.0.0.1
named uri uri-within leaf URI:spiffe://prod.corp.test/app
named uri uri-beyond leaf URI:spiffe://other.test/a.corp.test
named directory directory-beyond leaf dirName:other
judge root-hosts 'leaf-cn-beyond middle' && judge root 'leaf-cn-beside-address middle-hosts'
judge root-mail 'leaf-mail-in-subject middle'
issue middle-named middle middle root $ca subjectAltName=DNS:ca.other.test
judge 'root-hosts middle-named' leaf && judge 'root-other-hosts middle lower' deep

# Keys and digests above a listed intermediate.
ssl genrsa -out rsa-1024.key 1024
ssl genrsa -out rsa-2048.key 2048
ssl genpkey -algorithm ed448 -out ed448.key
ssl ecparam -genkey -name prime192v1 -out p192.key
ssl ec -in root.key -param_enc explicit -out explicit.key
ssl ec -in root.key -conv_form compressed -out compressed.key
for kind in rsa-1024 rsa-2048 ed448 p192 explicit compressed; do
    issue $kind $kind $kind '' $ca extendedKeyUsage=serverAuth
    issue middle-by-$kind middle middle $kind $ca
    judge "$kind middle-by-$kind" leaf
done
judge rsa-1024 'leaf middle-by-rsa-1024'
issue middle-md5 middle middle rsa-2048 $ca -md5
issue middle-pss middle middle rsa-2048 $ca -sigopt=rsa_padding_mode:pss
issue middle-pss-sha1 middle middle rsa-2048 $ca -sigopt=rsa_padding_mode:pss -sha1
for variant in md5 pss pss-sha1; do judge "rsa-2048 middle-$variant" leaf; done

# Bundles: strangers, twins, namesakes with another key, cross-signed roots, and a listed leaf.
issue stranger stranger stranger '' $ca
issue namesake namesake root '' $ca
issue root-crossed root root stranger $ca
issue stranger-crossed stranger stranger root $ca
issue root-capitals root ROOT '' $ca extendedKeyUsage=serverAuth
for roots in 'root root' 'stranger-expired root' 'root-expired root' 'root root-expired' 'root-future root' \
    'root-expired root-future' 'root-expired root-servers' 'namesake-expired root' 'namesake-expired root-sha1' \
    'namesake root-expired' 'stranger root-crossed' 'stranger-expired root-crossed' 'root root-crossed stranger-expired' \
    'root-expired root-crossed stranger-crossed'; do
    judge "$roots middle" leaf && judge "$roots" 'leaf middle'
done
judge 'root middle-expired middle' leaf && judge 'middle namesake-expired' leaf && judge 'root-capitals middle' leaf
judge root-expired 'leaf middle root' && judge root 'leaf middle root-expired'
for root in root root-expired root-hosts root-other-hosts; do judge "$root middle leaf" leaf; done

mv certificates.pem verdicts.txt "$out"
